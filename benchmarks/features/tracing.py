"""Measuring memory from Python: traces, `memory()`, captures and `compare_memory`."""

import tracemalloc
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import miniet
from features.interfaces import (
    SERVERS,
    Start,
    client_of,
    etcd_binary,
    node,
    process,
    real_etcd,
    thread,
)
from features.row import PREFIX, Alternative, Row, Run, key_count, put_in_txns
from miniet.client import EtcdClient

type Tracer = Callable[[Any], AbstractContextManager[None]]
type Block = Callable[[Any, dict[str, bytes]], None]

LISTING_CLIENTS = 16


@contextmanager
def trace(etcd: Any) -> Iterator[None]:
    with etcd.trace_memory() as result:
        yield
    assert result["raft log"] > 0  # reading the result is part of the cost


@contextmanager
def plain_tracemalloc(_: Any, frame_count: int = 4) -> Iterator[None]:
    tracemalloc.start(frame_count)
    yield
    assert tracemalloc.get_traced_memory()[0] > 0
    tracemalloc.stop()


def puts(client: Any, pairs: dict[str, bytes]) -> None:
    for key, value in pairs.items():
        client.put(key, value)


def large_puts(client: Any, pairs: dict[str, bytes]) -> None:
    for key in pairs:
        client.put(key, Random(key).randbytes(100_000))


def txns(client: Any, pairs: dict[str, bytes]) -> None:
    put_in_txns(client, pairs.items())


def lists(client: Any, pairs: dict[str, bytes]) -> None:
    def list_all(_: int) -> int:
        with EtcdClient(client.endpoint.address) as own:
            return len(own.range(PREFIX, prefix=True).kvs)

    large_puts(client, pairs)
    with ThreadPoolExecutor(LISTING_CLIENTS) as pool:
        assert set(pool.map(list_all, range(LISTING_CLIENTS))) == {len(pairs)}


def traced(
    tracer: Tracer, start: Start, block: Block, run: Run, *, is_first: bool = False
) -> None:
    """Time a traced block. Only the first trace of a process imports the tracer."""
    pairs = run.pairs()
    with start() as etcd:
        client = client_of(etcd)
        if not is_first:
            with tracer(etcd):
                client.put("warm-up", bytes(1000))
        with run.timed(), tracer(etcd):
            block(client, pairs)
        assert key_count(client) == run.size


def trace_of_a_full_store(run: Run) -> None:
    with thread() as etcd:
        client = client_of(etcd)
        txns(client, run.pairs())
        with trace(etcd):
            client.put("warm-up", bytes(1000))
        with run.timed(), trace(etcd):
            client.put("key", bytes(100_000))


def report(run: Run) -> None:
    with thread() as etcd:
        client = client_of(etcd)
        with etcd.trace_memory() as result:
            txns(client, run.pairs())
    with run.timed():
        text = str(result)
        result.save_report("trace.html")
    assert "raft log" in text
    assert "raft log" in Path("trace.html").read_text()


def sizes(start: Start, run: Run) -> None:
    """Time puts under tracemalloc, and `memory()` after them."""
    pairs = run.pairs()
    with start() as member:
        client = client_of(member)
        member.set_tracing(True) if start is process else tracemalloc.start()
        with run.timed():
            puts(client, pairs)
            found = member.memory()
    assert found["raft log"] > sum(map(len, pairs.values()))


def capture(start: Start, run: Run) -> None:
    with start() as etcd:
        client = client_of(etcd)
        etcd.capture()  # imports the modules
        etcd.set_tracing(True)
        txns(client, run.pairs())
        with run.timed():
            found = etcd.capture()
    assert found.traced


def comparison(run: Run) -> None:
    def experiment(etcd: Any) -> Iterator[str]:
        txns(etcd, pairs)
        yield "keys"
        assert len(etcd.range(PREFIX, prefix=True).kvs) == run.size
        yield "one list"

    pairs = run.pairs()
    with run.timed():
        result = miniet.compare_memory(experiment, etcd_binary())
        text = str(result)
    assert len(result.stages) == 2
    assert f"{run.size:,}" in text


def uncompared(run: Run) -> None:
    """Run the experiment of `comparison` on a new etcd, and measure nothing."""
    pairs = run.pairs()
    with run.timed(), real_etcd() as etcd:
        txns(etcd.client(), pairs)
        assert len(etcd.client().range(PREFIX, prefix=True).kvs) == run.size


def _row(name: str, block: Block, size: int, unit: str, **options: Any) -> Row:
    """Return a row that compares a trace of `block` with plain tracemalloc."""
    plain = partial(traced, plain_tracemalloc, thread, block, **options)
    return Row(
        f"`trace_memory`: {name}",
        partial(traced, trace, thread, block, **options),
        size,
        unit,
        Alternative("tracemalloc", plain, size=1 if size == 1 else None),
    )


ROWS = [
    _row("one put", puts, 1, "puts"),
    _row("one put, as the first trace", puts, 1, "puts", is_first=True),
    _row("many puts", puts, 200, "puts"),
    Row(
        "`trace_memory`: the same puts, beside tracemalloc's default",
        partial(traced, trace, thread, puts),
        200,
        "puts",
        Alternative(
            "tracemalloc with one frame",
            partial(traced, partial(plain_tracemalloc, frame_count=1), thread, puts),
        ),
        note="Attributing a library's allocations to their structure needs four frames",
    ),
    *(
        Row(
            f"`trace_memory`: {block.__name__}, beside no tracing",
            partial(traced, trace, thread, block),
            size,
            "keys",
            Alternative("untraced", partial(traced, nullcontext, thread, block)),
        )
        for block, size in ((puts, 200), (txns, 300))
    ),
    _row("puts of 100 kB", large_puts, 10, "puts"),
    _row("txns", txns, 300, "keys"),
    _row(f"{LISTING_CLIENTS} clients list values of 100 kB", lists, 5, "keys"),
    *(
        Row(f"`trace_memory`: {kind}", partial(traced, trace, start, puts), 30, "puts")
        for kind, start in SERVERS.items()
        if start is not thread
    ),
    Row("`trace_memory`: a put to a full store", trace_of_a_full_store, 5000, "keys"),
    Row("`trace_memory`: print and `save_report`", report, 300, "keys"),
    *(
        Row(f"`memory()` and traced puts: {kind}", partial(sizes, start), 50, "puts")
        for kind, start in {"ToyNode": node, **SERVERS}.items()
    ),
    *(
        Row(f"`capture()` while tracing: {kind}", partial(capture, start), 300, "keys")
        for kind, start in SERVERS.items()
    ),
    Row(
        "`compare_memory`: txns and a list",
        comparison,
        1000,
        "keys",
        Alternative("etcd, unmeasured", uncompared),
    ),
]
