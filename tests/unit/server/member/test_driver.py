"""The driver's turns over a real engine; the log is at the test's mercy."""

import asyncio
import errno
import logging
import os
import random
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import pytest

from miniet.clock import Clock, ManualClock, SystemClock
from miniet.common.steps import step_items
from miniet.engine.errors import EmptyKeyError, RequestTimeoutError, StoppedError
from miniet.engine.requests import RequestKind
from miniet.engine.results import DoneResult
from miniet.errors import DataError
from miniet.pb import rpc_pb2
from miniet.raft import (
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
    Snapshot,
)
from miniet.server.member.bootstrap import build_member
from miniet.server.member.driver import Driver, settle
from miniet.server.member.log_store import MemoryLog
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config

WAIT_S = 10


class Log(MemoryLog):
    """A log at the edge: it counts, and on request it waits or fails."""

    is_durable = True

    def __init__(self, last_sync_s: float = 1.0) -> None:
        self.last_sync_s = last_sync_s
        self.flushed: list[int] = []
        """Entries of each flush."""
        self.begun_count = 0
        self.threads: list[str] = []
        self.may_go_on = threading.Event()
        self.may_go_on.set()
        self.error: Exception | None = None
        self._taken = 0

    def append(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        self._taken += len(entries)

    def flush(self, sync: bool) -> None:
        assert sync
        self.begun_count += 1
        self.threads.append(threading.current_thread().name)
        assert self.may_go_on.wait(WAIT_S)
        if self.error is not None:
            raise self.error
        self.flushed.append(self._taken)
        self._taken = 0


class Rig:
    """A driver, its log, and what it told of failures."""

    def __init__(self, driver: Driver, log: Log, failures: list[BaseException]) -> None:
        self.driver = driver
        self.log = log
        self.failures = failures

    async def put(self, key: bytes = b"k") -> int:
        body = rpc_pb2.PutRequest(key=key).SerializeToString()
        return (await self.driver.propose(RequestKind.PUT, body)).revision


@asynccontextmanager
async def running(log: Log, clock: Clock | None = None) -> AsyncIterator[Rig]:
    """Start a driver over a fresh memory-only member; serving is not waited for."""
    config, durations = Config(), Durations()
    clock = clock or SystemClock()
    member = build_member(
        config, None, config.client_urls, clock, random.Random(1), durations
    )
    failures: list[BaseException] = []
    driver = Driver(
        member.engine,
        log,
        durations,
        tick_s=0.1,
        commit_interval_s=0.1,
        compaction_pause_s=0,
        on_failure=failures.append,
    )
    driver.start()
    member.engine.campaign_soon()
    try:
        yield Rig(driver, log, failures)
    finally:
        log.may_go_on.set()
        await driver.stop()
        member.close(commit=not driver.failed)


def run(
    claim: Callable[[Rig], Awaitable[None]],
    log: Log | None = None,
    clock: Clock | None = None,
) -> None:
    """Run a claim on a driver that serves."""

    async def main() -> None:
        async with running(log or Log(), clock) as rig:
            await rig.driver.wait_serving()
            await claim(rig)

    asyncio.run(asyncio.wait_for(main(), WAIT_S))


# ---- turns


def test_concurrent_requests_share_a_flush() -> None:
    async def claim(rig: Rig) -> None:
        flushes = len(rig.log.flushed)
        revisions = await asyncio.gather(*(rig.put() for _ in range(100)))
        assert revisions == list(range(2, 102))
        assert 100 in rig.log.flushed[flushes:]

    run(claim)


@pytest.mark.parametrize("last_sync_s", [0.0005, 0.005])
def test_log_is_flushed_on_the_event_loop_only_when_the_disk_is_fast(
    last_sync_s: float,
) -> None:
    log = Log(last_sync_s)

    async def claim(rig: Rig) -> None:
        await rig.put()

    run(claim, log)
    # The last flush is that of the stop.
    is_here = log.threads[-2] == threading.current_thread().name
    assert is_here == (last_sync_s < 0.001)


def test_batched_requests_are_flushed_off_the_event_loop() -> None:
    log = Log(last_sync_s=0.0005)

    async def claim(rig: Rig) -> None:
        await asyncio.gather(*(rig.put() for _ in range(10)))

    run(claim, log)
    assert log.threads[-2] != threading.current_thread().name


def test_single_request_after_a_batch_is_flushed_on_the_event_loop() -> None:
    log = Log(last_sync_s=0.0005)

    async def claim(rig: Rig) -> None:
        for _ in range(3):
            await asyncio.gather(*(rig.put() for _ in range(10)))
        await asyncio.sleep(0)
        await rig.put()

    run(claim, log)
    assert log.threads[-2] == threading.current_thread().name


def test_driver_stops_waiting_for_more_puts_once_every_client_has_sent_one() -> None:
    log = Log()
    log.is_durable = False  # so that all happens on the event loop

    async def claim(rig: Rig) -> None:
        puts = [asyncio.ensure_future(rig.put()) for _ in range(2)]
        rounds = 0
        while not all(put.done() for put in puts):
            await asyncio.sleep(0)
            rounds += 1
        # One wait of ten rounds for further requests, not another for the answers.
        assert rounds < 20

    run(claim, log)


def test_put_is_not_acknowledged_before_it_is_durable() -> None:
    async def claim(rig: Rig) -> None:
        rig.log.may_go_on.clear()
        put = asyncio.ensure_future(rig.put())
        await asyncio.wait([put], timeout=0.05)
        assert not put.done()
        assert rig.driver.engine.store.current_revision == 1
        rig.log.may_go_on.set()
        assert await put == 2

    run(claim)


def test_request_timeout_fires_while_the_disk_is_stalled() -> None:
    clock = ManualClock()

    async def claim(rig: Rig) -> None:
        rig.log.may_go_on.clear()
        put = asyncio.ensure_future(rig.put())
        await asyncio.sleep(0)
        clock.advance(60)
        with pytest.raises(RequestTimeoutError):  # found by a tick
            await put

    run(claim, clock=clock)


def test_a_compaction_runs_although_a_put_arrives_during_every_sync():
    async def claim(rig):
        driver, append = rig.driver, rig.log.append
        revision = await rig.put()

        def append_and_put(hard_state, entries):
            append(hard_state, entries)
            driver.engine.propose(RequestKind.PUT, b"\n\1k", lambda _: None)

        rig.log.append = append_and_put
        request = rpc_pb2.CompactionRequest(revision=revision, physical=True)
        await driver.propose(RequestKind.COMPACTION, request.SerializeToString())
        assert driver.engine.store.finished_compact_revision == revision

    run(claim)


def test_continuous_maintenance_work_does_not_starve_a_put():
    async def claim(rig):
        async def maintain():
            while not put.done():
                await rig.driver.run_exclusive(step_items() for _ in range(3))

        put = asyncio.create_task(rig.put())
        await asyncio.gather(maintain(), maintain(), maintain())
        assert put.result() == 2

    run(claim)


def test_maintenance_continues_while_the_wal_syncs():
    async def claim(rig):
        def maintenance():
            while rig.log.begun_count == flushes:
                yield step_items()
            yield from [step_items()] * 10

        flushes = rig.log.begun_count
        rig.log.may_go_on.clear()
        put = asyncio.create_task(rig.put())
        await rig.driver.run_exclusive(maintenance())
        assert not put.done()
        rig.log.may_go_on.set()
        assert await put == 2

    run(claim)


def test_cancelled_request_does_not_affect_other_requests() -> None:
    async def claim(rig: Rig) -> None:
        rig.log.may_go_on.clear()
        gone = asyncio.ensure_future(rig.put(b"gone"))
        there = asyncio.ensure_future(rig.put(b"there"))
        await asyncio.sleep(0)
        gone.cancel()
        rig.log.may_go_on.set()
        assert await there == 3
        assert rig.failures == []

    run(claim)


# ---- the end


def test_stop_completes_pending_requests_and_flushes_the_log() -> None:
    async def main() -> None:
        log = Log()
        async with running(log) as rig:
            await rig.driver.wait_serving()
            log.may_go_on.clear()
            put = asyncio.ensure_future(rig.put())
            # Until the thread is at the put's flush, which waits.
            while log.begun_count == len(log.flushed):  # noqa: ASYNC110
                await asyncio.sleep(0)
        with pytest.raises(StoppedError):
            await put
        # The put's flush, and the last one, which makes sure.
        assert log.flushed[-2:] == [1, 0]
        names = {thread.name for thread in set(threading.enumerate()) - earlier}
        assert not {name for name in names if name.startswith("miniet-log")}

    earlier = set(threading.enumerate())  # the session's `etcd_server` may be running
    asyncio.run(asyncio.wait_for(main(), WAIT_S))


def test_wal_write_failure_stops_the_member(caplog: pytest.LogCaptureFixture) -> None:
    async def claim(rig: Rig) -> None:
        rig.log.error = error = OSError("No space left on device")
        with pytest.raises(StoppedError):
            await rig.put()
        assert rig.failures == [error]
        assert rig.driver.failed
        with pytest.raises(StoppedError):
            await rig.put()
        with pytest.raises(StoppedError):
            await rig.driver.read_point()
        assert rig.failures == [error]

    with caplog.at_level(logging.CRITICAL):
        run(claim)
    (record,) = caplog.records
    assert record.message.startswith("stopping after a fatal error")


def test_removed_member_reports_a_log_failure_only_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def claim(rig: Rig) -> None:
        error = OSError("No space left on device")
        rig.driver.removed()
        rig.driver.fail(error)
        loop = asyncio.get_running_loop()
        now_s = loop.time
        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", lambda: now_s() + 2)  # the grace is over
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        assert rig.failures == [error]

    run(claim)


class FullLog(Log):
    """Has no room for a snapshot."""

    def save_snapshot(self, snapshot: Snapshot) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class NobodyElse:
    """Implements `ports.Link` for a member whose messages reach nobody."""

    def send(self, messages: Sequence[Message]) -> None: ...

    async def install(self, snapshot: Snapshot) -> None: ...

    def end_turn(self) -> None: ...


def test_full_disk_during_snapshot_install_is_reported() -> None:
    async def claim(rig: Rig) -> None:
        rig.driver.link = NobodyElse()
        own_id = rig.driver.engine.config.member.member_id
        snapshot = Snapshot(100, 9, ConfState((2, own_id)))
        message = Message(MessageType.SNAP, own_id, 2, 9, snapshot=snapshot)
        rig.driver.engine.peers.step(message)
        rig.driver.wake()
        with pytest.raises(StoppedError):
            await rig.put()
        [error] = rig.failures
        assert isinstance(error, DataError)
        assert "No space left on device; free up space" in str(error)

    run(claim, FullLog())


def test_wal_is_not_flushed_again_after_a_write_failure() -> None:
    """What a failed write left in the file is for the next start to judge."""
    log = Log()

    async def main() -> None:
        async with running(log) as rig:
            await rig.driver.wait_serving()
            log.error = OSError("I/O error")
            with pytest.raises(StoppedError):
                await rig.put()
            log.error = None
            log.flushed.clear()

    asyncio.run(asyncio.wait_for(main(), WAIT_S))
    assert log.flushed == []


def test_log_failure_during_startup_is_raised_by_wait_serving() -> None:
    async def main() -> None:
        log = Log()
        log.error = OSError("Read-only file system")
        async with running(log) as rig:
            with pytest.raises(OSError, match="Read-only"):
                await rig.driver.wait_serving()
            assert rig.failures == []

    asyncio.run(asyncio.wait_for(main(), WAIT_S))


def test_failed_periodic_commit_stops_the_member() -> None:
    async def claim(rig: Rig) -> None:
        def fail() -> None:
            raise OSError("commit failed")

        rig.driver.engine.backend.before_commit = fail
        await rig.put()
        while not rig.failures:  # noqa: ASYNC110 (the driver's clock, not ours)
            await asyncio.sleep(0.01)
        assert str(rig.failures[0]) == "commit failed"
        with pytest.raises(StoppedError):
            await rig.put()

    run(claim)


# ---- settle


def test_settle_sets_a_result_or_an_exception_on_the_future() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        good, bad = loop.create_future(), loop.create_future()
        result = DoneResult()
        settle(good, result)
        settle(bad, EmptyKeyError())
        assert await good is result
        with pytest.raises(EmptyKeyError):
            await bad

    asyncio.run(main())


def test_settle_ignores_done_and_cancelled_futures() -> None:
    async def main() -> None:
        loop = asyncio.get_running_loop()
        done, cancelled = loop.create_future(), loop.create_future()
        done.set_result(1)
        cancelled.cancel()
        settle(done, 2)
        settle(cancelled, EmptyKeyError())
        assert await done == 1
        assert cancelled.cancelled()

    asyncio.run(main())
