"""The methods that control an embedded server: its lifecycle, data and faults."""

from contextlib import suppress
from functools import partial

import miniet
from features.interfaces import SERVERS, Start, client_of, process, real_etcd, thread
from features.row import PREFIX, Alternative, Row, Run, key_count, put_in_txns
from miniet.client import ClientError


def start_and_stop(start: Start, run: Run) -> None:
    with start():  # imports the modules
        pass
    with run.timed():
        for _ in range(run.size):
            with start() as etcd:
                assert etcd.is_running


def data(start: Start, run: Run) -> None:
    pairs = run.pairs()
    with start() as etcd, run.timed():
        etcd.load(pairs)
        dumped = etcd.dump(PREFIX.encode())
        deleted = etcd.delete(PREFIX, prefix=True)
        etcd.compact()
    assert dumped == {key.encode(): value for key, value in pairs.items()}
    assert deleted == run.size


def reset(start: Start, run: Run) -> None:
    with start() as etcd:
        etcd.reset()  # imports the modules
        etcd.load(run.pairs(), lease=client_of(etcd).lease(3600))
        with run.timed():
            etcd.reset()
        assert key_count(client_of(etcd)) == 0


def backup(start: Start, run: Run) -> None:
    with start() as etcd:
        put_in_txns(client_of(etcd), run.pairs().items())
        with run.timed():
            etcd.save("backup.db")
            with start(snapshot="backup.db") as restored:
                assert key_count(client_of(restored)) == run.size


def inspections(start: Start, run: Run) -> None:
    with start() as etcd:
        etcd.inspect()  # imports the modules
        put_in_txns(client_of(etcd), run.pairs().items())
        with run.timed():
            text = str(etcd.inspect(PREFIX, prefix=True))
            assert etcd.statistics().store.key_count == run.size
    assert f"{run.size:,} keys" in text


def faults(start: Start, run: Run) -> None:
    """Record puts, each of which fails once and then loses its response."""
    with start() as etcd:
        client = client_of(etcd)
        with run.timed(), etcd.recording("Put") as calls:
            for key, value in run.pairs().items():
                for fault in (etcd.failing, etcd.losing_responses):
                    with fault("Put", key=key), suppress(ClientError):
                        client.put(key, value)
        assert len(calls) == 2 * run.size
        assert client.revision() == 1 + run.size


def outages(start: Start, run: Run) -> None:
    with start() as etcd:
        client = client_of(etcd)
        with run.timed():
            for key, value in run.pairs().items():
                with etcd.unreachable():
                    etcd.load({key: value})
                assert client.get(key) == value


def budget(start: Start, run: Run) -> None:
    pairs, message = run.pairs(), ""
    with start() as etcd, run.timed():
        try:
            with etcd.memory_budget(0):
                etcd.load(pairs)
        except AssertionError as error:
            message = str(error)
    assert "over the budget" in message


def diagnose(run: Run) -> None:
    with miniet.Server() as etcd:
        put_in_txns(client_of(etcd), run.pairs().items())
        with etcd.no_space(), run.timed():
            findings = miniet.diagnose(etcd.endpoint).findings
    assert findings[0].kind == "no-space"


_JOBS = (
    ("load, dump, delete, compact", data, 500, "keys"),
    ("reset", reset, 1000, "leased keys"),
    ("save, and start from the snapshot", backup, 2000, "keys"),
    ("inspect a prefix, and statistics", inspections, 2000, "keys"),
    ("recorded puts under faults", faults, 20, "keys"),
    ("unreachable, then a get", outages, 2, "outages"),
    ("memory_budget around a load", budget, 500, "keys"),
)
_NOTES = {inspections: "Finds up to 20,000 records in the file without mapping them"}

ROWS = [
    *(
        Row(
            f"{kind}: start and stop",
            partial(start_and_stop, start),
            1 if start is process else 5,
            "servers",
            Alternative("etcd", partial(start_and_stop, real_etcd), size=5)
            if start is thread
            else None,
        )
        for kind, start in SERVERS.items()
    ),
    *(
        Row(f"{kind}: {name}", partial(work, start), n, unit, note=_NOTES.get(work, ""))
        for name, work, n, unit in _JOBS
        for kind, start in SERVERS.items()
    ),
    Row("Server: `diagnose()`", diagnose, 2000, "keys"),
]
