"""Grow each of etcd's five structures and a range response, and free each again.

This is the table of `miniet demo`. Copy the file, change a load, and run it.
Each load yields a label when its structure has grown, and another when it is freed.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from miniet import MemoryTrace, Server
from miniet.client import SlowClient
from miniet.pb import rpc_pb2

PUTS = 50
VALUE_KB = 100
KEYS = 1_000
LEASES = 300

PUTS_PER_TXN = 100
VALUE = bytes(1000 * VALUE_KB)
CATCHUP_ENTRIES = PUTS  # the log keeps this many entries when it is truncated


def overwrite(etcd: Server) -> str:
    for _ in range(PUTS):
        etcd.client().put("key", VALUE)
    return f"{PUTS:,} puts of {VALUE_KB} kB"


def raft_log(etcd: Server) -> Iterator[str]:
    yield overwrite(etcd)
    count = CATCHUP_ENTRIES + 100  # etcd 3.6 truncates its log every 100 entries
    for _ in range(count):
        etcd.client().put("key", "")
    yield f"{count:,} puts: truncation"


def backend(etcd: Server) -> Iterator[str]:
    yield overwrite(etcd)
    etcd.compact()
    etcd.client().defragment()
    yield "compact, defragment"


def key_index(etcd: Server) -> Iterator[str]:
    pairs = [(b"/keys/%d" % n, b"") for n in range(KEYS)]
    for first in range(0, KEYS, PUTS_PER_TXN):
        etcd.client().put_together(pairs[first : first + PUTS_PER_TXN])
    yield f"{KEYS:,} keys"
    etcd.delete("/keys/", prefix=True)
    etcd.client().put("key", "")  # a compaction keeps the deletes of its own revision
    etcd.compact()
    yield "delete, compact"


def lease_heap(etcd: Server) -> Iterator[str]:
    ttl_s = 60
    etcd.client().grant_all(ttl_s, range(1, LEASES + 1))
    yield f"{LEASES:,} leases"
    etcd.advance(ttl_s)
    yield "expiry"


def watchers(etcd: Server) -> Iterator[str]:
    with SlowClient(etcd.endpoint) as slow:
        with slow.watch("key"):
            overwrite(etcd)
            # The first events have left the server, and a stream queues about 128.
            yield f"{etcd.statistics().watch.held_event_count:,} unread events"
        slow.status()  # the server has seen the stream's end when this returns
        yield "closing the stream"


def range_response(etcd: Server) -> Iterator[str]:
    etcd.load({f"a{n}": VALUE for n in range(PUTS)})
    with SlowClient(etcd.endpoint) as slow:
        read = slow.send_range(rpc_pb2.RangeRequest(key=b"a", range_end=b"b"))
        slow.wait_for_range()
        yield f"a range of {PUTS:,} values"
        read()
        yield "reading it"


# Each structure's name, its load, and the row of the trace that shows it.
STRUCTURES = [
    ("raft log", raft_log, "raft log"),
    ("backend", backend, "backend size"),
    ("keyIndex", key_index, "keyIndex"),
    ("lease heap", lease_heap, "leases"),
    ("watchers", watchers, "watchers"),
    ("range", range_response, "connections, requests"),
]


@dataclass
class Result:
    name: str
    changes: list[tuple[str, int]]  # each label, and the change in bytes before it
    trace: MemoryTrace


def measure() -> list[Result]:
    """Trace each load on an empty server."""
    results = []
    with Server(
        process=True, clock="frozen", snapshot_catchup_entries=CATCHUP_ENTRIES
    ) as etcd:
        for name, load, row in STRUCTURES:
            etcd.reset()
            with etcd.trace_memory() as trace:
                stages = [(label, trace.mark(label)[row]) for label in load(etcd)]
            changes, before = [], trace.timeline[row][0]
            for label, size in stages:
                changes.append((label, size - before))
                before = size
            results.append(Result(name, changes, trace))
    return results


def table(results: list[Result]) -> str:
    lines = [
        f"{'Structure':10}  {'Grows with':23}{'KiB':>9}  {'Freed by':23}{'KiB':>9}"
    ]
    for result in results:
        cells = (f"{label:23}{size / 1024:+9,.0f}" for label, size in result.changes)
        lines.append(f"{result.name:10}  {'  '.join(cells)}")
    lines.append(
        f"This server has --snapshot-catchup-entries={CATCHUP_ENTRIES}; "
        "etcd's default is 5,000."
    )
    return "\n".join(lines)


if __name__ == "__main__":
    print(table(measure()))  # noqa: T201
