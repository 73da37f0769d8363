"""Run long work on threads: `in_thread`, and `Workers` to limit clients' work."""

import asyncio
from collections.abc import Callable
from typing import Any


def retrieve_error(future: asyncio.Future[Any]) -> None:
    """Stop asyncio from logging an error, such as a shutdown, that nobody awaits."""
    if not future.cancelled():
        future.exception()


async def in_thread[Result](work: Callable[[], Result]) -> Result:
    """Run long work on a thread, which may access member data only via a `read_tx`.

    A cancelled caller still waits until the work ends, because the files that the
    thread uses must stay open.
    """
    running = asyncio.get_running_loop().run_in_executor(None, work)
    is_cancelled = False
    while not running.done():
        try:
            await asyncio.wait([running])
        except asyncio.CancelledError:
            is_cancelled = True
    try:
        if is_cancelled:
            running.exception()  # or asyncio logs "exception was never retrieved"
            raise asyncio.CancelledError
        return running.result()
    finally:
        # If `work` raised, `running` holds the exception, whose traceback holds this
        # frame. Break that reference cycle, or it keeps `work` and its request body
        # in memory until the next garbage collection.
        del running


class Workers:
    """Runs clients' long work on a limited number of threads; further work waits.

    Without a limit, concurrent clients could occupy all threads, which snapshots and
    hashes also need, and each would use memory for its work.

    Args:
        count_max: most jobs that run concurrently.
    """

    def __init__(self, count_max: int) -> None:
        self._free = asyncio.Semaphore(count_max)

    async def do[Result](self, work: Callable[[], Result]) -> Result:
        """Run `work` on a thread once a slot is free, and return its result."""
        async with self._free:
            return await in_thread(work)
