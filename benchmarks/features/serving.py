"""`miniet serve` beside a real etcd, both with a data directory and fsync."""

import json
import shutil
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Any

from workloads.http2 import Connection
from workloads.servers import first_answer, running
from workloads.watchers import VALUE, watching

from features.interfaces import etcd_binary
from features.row import PREFIX, Alternative, Row, Run, key_count, put_in_txns
from miniet.client import EtcdClient
from miniet.pb import rpc_pb2

MINIET, ETCD = "miniet", "etcd_3_6"
WATCHERS, STREAMS = 100, 10


@contextmanager
def serving(target: str, directory: Path) -> Iterator[str]:
    """Start a server, and yield its endpoint once it has served a linearizable read."""
    if target == ETCD:
        etcd_binary()
    with running(target, directory) as server:
        first_answer(server.endpoint, "KV/Range", rpc_pb2.RangeRequest(key=b"ready"))
        yield server.endpoint


def stored(target: str, run: Run) -> Path:
    """Return a new copy of a stopped server's data directory with `run.pairs()`.

    The original is written once for each server and size. Its snapshot is beside it,
    with the suffix `.db`.
    """
    original = run.shared / f"{target}-{run.size}"
    if not original.exists():
        written = run.directory / "written"
        with serving(target, written) as endpoint, EtcdClient(endpoint) as client:
            put_in_txns(client, run.pairs().items())
            with original.with_suffix(".db").open("wb") as file:
                file.writelines(part.blob for part in client.snapshot())
        written.rename(original)
    shutil.copy(original.with_suffix(".db"), run.directory / "data.db")
    return shutil.copytree(original, run.directory / "data")


def restart(target: str, run: Run) -> None:
    """Time a startup on existing data, until the first response."""
    directory = stored(target, run)
    with ExitStack() as stack:
        with run.timed():
            endpoint = stack.enter_context(serving(target, directory))
        assert key_count(stack.enter_context(EtcdClient(endpoint))) == run.size


def watched_puts(target: str, run: Run) -> None:
    """Put one key in batches of 128, until its last event has reached each watcher."""
    key = Random(run.seed).randbytes(16)
    put = rpc_pb2.PutRequest(key=key, value=VALUE).SerializeToString()
    with (
        serving(target, run.directory / "data") as endpoint,
        watching(endpoint, STREAMS, 1) as watchers,
        closing(Connection(endpoint)) as writer,
        ThreadPoolExecutor(1) as pool,
    ):
        watchers.create([rpc_pb2.WatchCreateRequest(key=key)] * WATCHERS)
        watchers.wait_created(WATCHERS)
        with run.timed():
            writing = pool.submit(writer.pipeline, [("KV/Put", put)] * run.size)
            watchers.wait_events(run.size * WATCHERS)
            writing.result()


def _post(connection: HTTPConnection, path: str, **fields: bytes) -> Any:
    body = {name: b64encode(value).decode() for name, value in fields.items()}
    connection.request("POST", f"/v3/{path}", json.dumps(body).encode())
    return json.load(connection.getresponse())


def gateway_calls(target: str, run: Run) -> None:
    pairs = {key.encode(): value for key, value in run.pairs().items()}
    with (
        serving(target, run.directory / "data") as endpoint,
        closing(HTTPConnection(endpoint)) as connection,
    ):
        _post(connection, "kv/range", key=b"warm-up")
        with run.timed():
            for key, value in pairs.items():
                _post(connection, "kv/put", key=key, value=value)
                found = _post(connection, "kv/range", key=key)
                assert b64decode(found["kvs"][0]["value"]) == value


def gateway_list(target: str, run: Run) -> None:
    with (
        serving(target, stored(target, run)) as endpoint,
        closing(HTTPConnection(endpoint)) as connection,
    ):
        _post(connection, "kv/range", key=b"warm-up")
        with run.timed():
            found = _post(connection, "kv/range", key=PREFIX.encode(), range_end=b"\0")
    assert len(found["kvs"]) == run.size


def _row(name: str, work: Callable[[str, Run], None], size: int, unit: str) -> Row:
    etcd = Alternative("etcd", partial(work, ETCD))
    return Row(name, partial(work, MINIET), size, unit, etcd)


ROWS = [
    _row("`miniet serve`: restart", restart, 10_000, "keys"),
    _row(f"`miniet serve`: puts with {WATCHERS} watchers", watched_puts, 1000, "puts"),
    _row("Gateway: put and get", gateway_calls, 50, "keys"),
    _row("Gateway: list", gateway_list, 10_000, "keys"),
]
