"""How a defragmentation is ordered after a compaction that nobody waited for."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from miniet import AsyncServer
from miniet.engine.errors import StoppedError
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.server.rpc.recorders import Durations
from miniet.server.services.maintenance import MaintenanceService
from tests.support.raft_member import wait_until
from tests.support.small_steps import small_steps

PUTS = 40


class Rig:
    def __init__(self, server):
        self.server, self.driver = server, server._driver
        self.store = self.driver.engine.store
        self.service = MaintenanceService(
            self.driver, self.store.backend, Durations(), is_durable=False
        )

    def put(self):
        request = rpc_pb2.PutRequest(key=b"k", value=bytes(20_000))
        return self.driver.propose(RequestKind.PUT, request.SerializeToString())

    def compact(self, revision=PUTS + 1):
        request = rpc_pb2.CompactionRequest(revision=revision)
        return self.driver.propose(RequestKind.COMPACTION, request.SerializeToString())

    async def defragment(self):
        """Return the number of records that were deleted before it."""
        await self.service.defragment(None, rpc_pb2.DefragmentRequest())
        return self.store.compaction_deleted_total


@asynccontextmanager
async def overwritten(**settings):
    """A step of a compaction takes three values, and a pause outlasts the test."""
    server = AsyncServer(compaction_sleep_interval_s=3600, **settings)
    with small_steps(6):
        async with server, asyncio.timeout(30):
            rig = Rig(server)
            for _ in range(PUTS):
                await rig.put()
            yield rig


@pytest.mark.parametrize("release", ["3.4", "3.6"])
@pytest.mark.parametrize(
    ("limit", "deleted"), [(1, 1), (20, 20), (PUTS, PUTS - 1), (1000, PUTS - 1)]
)
def test_defragmentation_waits_for_one_compaction_batch_not_for_later_batches(
    release, limit, deleted
):
    async def main():
        async with overwritten(emulate=release, compaction_batch_limit=limit) as rig:
            await rig.compact()
            assert await rig.defragment() == deleted
            assert await rig.defragment() == deleted

    asyncio.run(main())


def test_consecutive_compactions_run_without_a_pause():
    async def main():
        async with overwritten() as rig:
            await asyncio.gather(rig.compact(20), rig.compact())
            assert await rig.defragment() == PUTS - 1

    asyncio.run(main())


def test_defragmentation_waits_for_a_committed_compaction():
    async def main():
        async with overwritten() as rig:
            engine = rig.driver.engine
            engine.hold(wal=False, apply=True, commit=False)
            rig.compact()
            while engine.committed_index == engine.applied_index:
                await rig.defragment()
            assert await rig.defragment() == 0
            engine.hold(wal=False, apply=False, commit=False)
            rig.driver.wake()
            assert await rig.defragment() == PUTS - 1

    asyncio.run(main())


@pytest.mark.parametrize("stage", ["wal", "apply", "commit"])
def test_request_paused_by_a_test_does_not_block_a_defragmentation(stage):
    async def main():
        async with overwritten() as rig:
            await rig.compact()
            async with rig.server.hold(stage) as hold:
                await hold.put("held")
                assert await rig.defragment() == PUTS - 1

    asyncio.run(main())


def test_later_compactions_do_not_starve_a_defragmentation():
    async def main():
        async with overwritten() as rig:
            await rig.compact()
            defragmenting = asyncio.create_task(rig.defragment())
            with rig.store.pin():  # the next compaction cannot end
                await rig.compact((await rig.put()).revision)
                assert await defragmenting == PUTS - 1

    asyncio.run(main())


@pytest.mark.parametrize("end", ["read", "stop"])
def test_defragmentation_waits_for_a_long_read_and_fails_if_the_server_stops_first(end):
    async def main():
        async with overwritten() as rig:
            with rig.store.pin():
                await rig.compact((await rig.put()).revision)
                defragmenting = asyncio.create_task(rig.defragment())
                await rig.put()
                assert not defragmenting.done()
                if end == "stop":
                    await rig.server.stop()
            if end == "stop":
                with pytest.raises(StoppedError):
                    await defragmenting
            else:
                assert await defragmenting == PUTS

    asyncio.run(main())


def test_defragmentation_continues_after_its_client_cancels():
    async def main():
        async with overwritten() as rig:
            with rig.store.pin():
                await rig.compact((await rig.put()).revision)
                defragmenting = asyncio.create_task(rig.defragment())
                await rig.put()
                assert defragmenting.cancel()
            await wait_until(lambda: rig.store.backend.size_bytes < 200_000)

    asyncio.run(main())


def test_defragmentation_waiting_for_a_backup_still_runs_if_its_client_cancels():
    async def main():
        async with overwritten() as rig:
            await rig.compact()
            with await rig.service._read_tx(None):
                defragmenting = asyncio.create_task(rig.defragment())
                await rig.put()
                assert defragmenting.cancel()
                await rig.put()
                assert rig.store.backend.size_bytes > 200_000
            await wait_until(lambda: rig.store.backend.size_bytes < 200_000)

    asyncio.run(main())


def test_backup_waits_for_a_compaction_batch():
    async def main():
        async with overwritten() as rig:
            await rig.compact()
            with await rig.service._read_tx(None):
                assert rig.store.compaction_deleted_total == PUTS - 1

    asyncio.run(main())
