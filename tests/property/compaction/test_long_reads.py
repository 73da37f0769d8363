"""Reads that take several steps while a compaction runs."""

import asyncio
from contextlib import aclosing, suppress
from itertools import chain
from types import SimpleNamespace

import pytest
from hypothesis import given

import miniet
from miniet.mvcc import CompactedError
from miniet.pb import rpc_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.testing import wire
from miniet.testing.api import (
    Compact,
    HashKV,
    Put,
    Range,
    Txn,
    Watch,
    WatchAnswer,
)
from miniet.testing.hashes import expected_hash
from miniet.testing.responses import describe
from tests.property import server_views as views
from tests.property.compaction.cases import (
    CASES,
)
from tests.property.compaction.rigs import (
    PATIENCE_S,
    model_after,
)
from tests.property.machines import effort
from tests.property.reports import TRACE
from tests.support.retained import retained_names
from tests.support.small_steps import small_steps
from tests.support.stores import (
    decoded,
    everything,
    stored_revisions,
)


@effort(10)
@given(CASES)
def test_compaction_waits_only_for_reads_that_began_before_it(case):
    run = case.written()
    run.compact(0)
    run.finished()
    with run.store.pin() as before:
        run.compact(run.model.revision)
        with run.store.pin():  # a newer read must not hide the older one
            for _ in range(3):
                assert run.store.step_compaction()
        assert len(stored_revisions(run.store)) == len(run.model.changes())
        assert before.range(everything(1)).kvs == []
    with run.store.pin():
        assert stored_revisions(run.finished().store) == retained_names(*run.rule)


@pytest.mark.parametrize("turns", [0, 3, 30])
@pytest.mark.parametrize("kind", ["Range", "Txn", "HashKV", "Watch"])
def test_long_read_during_a_compaction_returns_everything_or_fails(kind, turns):
    """The read takes one step per key. Compact after `turns` event loop iterations."""
    keys, everything = [b"%03d" % n for n in range(120)], Range(b"0", b"\0", revision=2)
    read = {
        "Range": everything,
        "Txn": Txn(success=(everything, everything)),
        "HashKV": HashKV(2),
        "Watch": Watch(b"0", b"\0", 2),
    }[kind]
    writes = [Txn(success=tuple(Put(k, v) for k in keys)) for v in (b"old", b"new")]
    model = model_after(writes)

    async def ask(server, request):
        client = LocalClient(each.method for each in server._calls.values())
        caller = SimpleNamespace(metadata={}, certificate_name="")
        if isinstance(request, Watch):
            create = rpc_pb2.WatchRequest(create_request=wire.message(request))
            events = []
            stream = client.stream(caller, "/etcdserverpb.Watch/Watch", create)
            async with aclosing(stream):
                async for response in stream:
                    events += map(wire.event, response.events)
                    if response.canceled or len(events) >= 2 * len(keys):
                        return WatchAnswer(events, response.compact_revision)
        path = f"/etcdserverpb.{wire.METHODS[type(request)][0]}"
        return wire.outcome(await client.call(caller, path, wire.message(request)))

    async def main():
        async with miniet.AsyncServer(compaction_sleep_interval_s=0.0001) as server:
            for request in writes:
                await ask(server, request)
            with small_steps(1):
                reading = asyncio.create_task(ask(server, read))
                for _ in range(turns + 1):
                    await asyncio.sleep(0)
                await ask(server, Compact(3, physical=True))
                return (await asyncio.gather(reading, return_exceptions=True))[0]

    TRACE.begin(f"120 keys, written twice, and compacted {turns} turns into {read}")
    found = asyncio.run(asyncio.wait_for(main(), PATIENCE_S))
    if isinstance(found, Exception):
        assert views.COMPACTED in str(found)
        return
    expected = expected_hash(model, 2, found) if kind == "HashKV" else model.apply(read)
    assert describe(found) in (describe(expected), describe(WatchAnswer([], 3)))


@pytest.mark.parametrize("parts_before", [1, 2, 3])
def test_range_stream_never_mixes_revisions(parts_before):
    keys = [b"%03d" % number for number in range(100)]

    async def read(server):
        async def call(path, request):
            await server._calls[f"/etcdserverpb.KV/{path}"].method.handler(
                caller, wire.message(request)
            )

        async def write(value):
            await call("Txn", Txn(success=tuple(Put(key, value) for key in keys)))

        async def receive():
            return wire.message(Range(b"\0", b"\0"))

        async def send(part):
            parts.append(decoded(part.kvs))
            if len(parts) == parts_before:
                await write(b"new")
                await call("Compact", Compact(3, physical=True))

        caller = SimpleNamespace(
            metadata={}, certificate_name="", receive=receive, send=send
        )
        await write(b"old")
        await server._calls["/etcdserverpb.KV/RangeStream"].method.handler(caller)

    async def main():
        async with miniet.AsyncServer(emulate="3.7") as server:
            with suppress(CompactedError):
                await read(server)

    parts = []
    TRACE.begin(f"100 keys, overwritten and compacted after {parts_before} parts")
    asyncio.run(main())
    assert len(parts) >= parts_before
    assert {pair.value for pair in chain(*parts)} == {b"old"}
