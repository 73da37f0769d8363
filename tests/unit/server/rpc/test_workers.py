"""Long work on threads, and who waits for it."""

import asyncio
import gc
import threading
from contextlib import closing

import pytest

from miniet.server.rpc.workers import Workers, in_thread
from tests.simulation.loop import VirtualLoop


def test_work_is_queued_while_the_concurrency_limit_is_reached() -> None:
    handed_over_s: list[float] = []

    def take_a_second(owner: object) -> tuple[float, float]:
        handed_over_s.append(loop.time())
        return 0.0, 1.0

    async def scene() -> None:
        workers = Workers(2)
        await asyncio.gather(*(workers.do(int) for _ in range(5)))

    with closing(VirtualLoop()) as loop:
        loop.delay = take_a_second
        loop.run_until_complete(scene())
    assert handed_over_s == [0, 0, 1, 2, 3]


def test_cancelled_caller_waits_for_its_thread_and_drops_its_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    begun, may_end = threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        may_end.wait(10)
        raise OSError("No space left on device")

    async def scene() -> None:
        call = asyncio.ensure_future(in_thread(work))
        await asyncio.to_thread(begun.wait, 10)
        for _ in range(5):
            call.cancel()
            await asyncio.sleep(0)
        assert not call.done()
        may_end.set()
        await asyncio.wait([call])
        assert call.cancelled()

    asyncio.run(scene())
    gc.collect()  # asyncio logs an unread error when its future is freed
    assert "No space left" not in caplog.text
