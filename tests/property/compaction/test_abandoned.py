"""A long operation that its client abandons must not block later compactions."""

import asyncio
import gc
from contextlib import aclosing, suppress
from itertools import count
from types import SimpleNamespace

import grpc
import pytest

import miniet
from miniet.pb import rpc_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import StreamMethod
from miniet.testing import wire
from miniet.testing.api import (
    Compact,
    Compare,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    Put,
    Range,
    Revoke,
    Txn,
    Watch,
)
from tests.property.compaction.footprint import POOLS, handles
from tests.property.compaction.rigs import PATIENCE_S
from tests.property.reports import TRACE
from tests.support.proc import HAS_PROC
from tests.support.small_steps import small_steps

ALL = b"0", b"\0"
SETTINGS = {"emulate": "3.7", "compaction_sleep_interval_s": 0.0001}
CALLER = SimpleNamespace(metadata={}, certificate_name="", peer="", deadline_s=None)


def call(request):
    return wire.METHODS[type(request)][0], wire.message(request)


def watch(**fields):
    return "Watch/Watch", rpc_pb2.WatchRequest(
        create_request=wire.message(Watch(*ALL, **fields))
    )


OPERATIONS = {
    "Range": lambda at: call(Range(*ALL, revision=at - 1)),
    "sorted Range": lambda at: call(Range(*ALL, sort_order=2, sort_target=4)),
    "RangeStream": lambda at: ("KV/RangeStream", wire.message(Range(*ALL))),
    "reading Txn": lambda at: call(Txn((Compare(*ALL, result=1),), (Range(*ALL),))),
    "writing Txn": lambda at: call(Txn(success=(Put(b"0"), Range(*ALL)))),
    "DeleteRange": lambda at: call(DeleteRange(*ALL, prev_kv=True)),
    "Compact": lambda at: call(Compact(at, physical=True)),
    "Watch": lambda at: watch(start_revision=at - 1, prev_kv=True),
    "LeaseRevoke": lambda at: call(Revoke(1)),
    "LeaseTimeToLive": lambda at: (
        "Lease/LeaseTimeToLive",
        rpc_pb2.LeaseTimeToLiveRequest(ID=1, keys=True),
    ),
    "HashKV": lambda at: call(HashKV()),
    "Hash": lambda at: ("Maintenance/Hash", rpc_pb2.HashRequest()),
    "Snapshot": lambda at: ("Maintenance/Snapshot", rpc_pb2.SnapshotRequest()),
    "Defragment": lambda at: call(Defragment()),
}
"""For each operation, a function from the current revision to (method, request)."""


@pytest.fixture(autouse=True)
def _without_garbage_collection():
    """Disable the garbage collector, which would close leaked resources."""
    gc.disable()
    yield
    gc.enable()


class Rig:
    """A server whose keys are written twice before each operation."""

    def __init__(self, server, key_count):
        self.server = server
        self.methods = {path: each.method for path, each in server._calls.items()}
        self.client = LocalClient(self.methods.values())
        self.keys = [b"%03d" % number for number in range(key_count)]
        self.first_files = self.files()

    def files(self):
        directory = self.server._member.backend.path.parent
        found = handles(directory) if HAS_PROC else {}
        return {name: found[name] for name in found if name not in POOLS}

    async def ask(self, method, request):
        """Make a call and wait until it ends, or until a watch has all its events."""
        path, event_count = f"/etcdserverpb.{method}", 0
        if not isinstance(self.methods[path], StreamMethod):
            return await self.client.call(CALLER, path, request)
        async with aclosing(self.client.stream(CALLER, path, request)) as responses:
            async for response in responses:
                event_count += len(getattr(response, "events", ()))
                if event_count == 2 * len(self.keys):
                    return None
                await asyncio.sleep(0)

    async def write(self):
        with suppress(Exception):  # the lease may still exist from an earlier call
            await self.ask(*call(Grant(1)))
        puts = tuple(Put(key, bytes(2000), lease=1) for key in self.keys)
        for _ in range(2):
            response = await self.ask(*call(Txn(success=puts)))
        return response.header.revision

    async def check_compaction(self):
        """Delete all keys, compact and defragment, and check that nothing leaks."""
        async with asyncio.timeout(PATIENCE_S):
            await self.ask(*call(DeleteRange(*ALL)))
            revision = (await self.ask(*call(Put(b"0")))).header.revision
            await self.ask(*call(Compact(revision, physical=True)))
            while (left := self.leftovers()) != (0, 0):
                TRACE.note(f"Watchers and open reads of the backend: {left}")
                await asyncio.sleep(0.002)
            await self.ask(*call(Defragment()))
        assert self.server.statistics().store.index_revision_count == 1
        assert self.files() == self.first_files

    def leftovers(self):
        found = self.server.statistics()
        return found.watch.watcher_count, found.backend.open_read_tx_count


@pytest.mark.parametrize("name", OPERATIONS)
def test_operation_canceled_at_any_step_does_not_block_a_compaction(name):
    async def main():
        async with miniet.AsyncServer(**SETTINGS) as server:
            rig = Rig(server, 6)
            # Cancel after more and more event loop iterations. Operations that wait for
            # a thread take many iterations, so the larger counts are only sampled.
            for turns in (n + n**3 // 2000 for n in count()):
                TRACE.begin(f"a server around it; {name} is canceled in turn {turns}")
                request = OPERATIONS[name](await rig.write())
                with small_steps(1):
                    task = asyncio.create_task(rig.ask(*request))
                    for _ in range(turns):
                        await asyncio.sleep(0)
                    if not task.cancel():
                        task.result()
                        return turns
                    await asyncio.wait([task])
                await rig.check_compaction()

    assert asyncio.run(main()) > 1


@pytest.mark.extended
@pytest.mark.parametrize("name", OPERATIONS)
@pytest.mark.parametrize("ending", ["cancel", "deadline", "disconnect"])
def test_operation_abandoned_by_a_grpc_client_does_not_block_a_compaction(name, ending):
    async def give_up(server, method, request, after_s):
        async with grpc.aio.insecure_channel(server.endpoint) as channel:
            await channel.channel_ready()
            start = channel.unary_stream(f"/etcdserverpb.{method}")
            timeout_s = after_s if ending == "deadline" else None
            running = start(request.SerializeToString(), timeout=timeout_s)
            await asyncio.sleep(after_s)
            if ending == "disconnect":
                await server.drop_connections()
            elif ending == "cancel":
                running.cancel()
            else:
                await asyncio.sleep(after_s)

    async def main():
        async with miniet.AsyncServer(**SETTINGS) as server:
            rig = Rig(server, 60)
            for after_s in (0.005, 0.03):
                TRACE.begin(f"a server around it; {ending} {after_s} s into {name}")
                request = OPERATIONS[name](await rig.write())
                with small_steps(1, pause_s=0.002):
                    await give_up(server, *request, after_s)
                await rig.check_compaction()

    asyncio.run(main())
