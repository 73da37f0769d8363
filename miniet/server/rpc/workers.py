"""Long work on threads: `in_thread`, and `Workers`, which limit that of clients."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

Result = TypeVar("Result")


async def in_thread(work: Callable[[], Result]) -> Result:
    """Run long work on a thread; of the member's data it may only use a `read_tx`.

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
            running.exception()  # read it, or asyncio logs that nobody did
            raise asyncio.CancelledError
        return running.result()
    finally:
        # If `work` raised, `running` holds the exception, whose traceback holds this
        # frame. Break that reference cycle, or it keeps `work` and its request body
        # in memory until the next garbage collection.
        del running


class Workers:
    """Does long work for clients on threads, and lets the rest wait.

    Without a limit, many clients at once could take all threads, which snapshots and
    hashes need too, and the memory for the work of each.

    Args:
        count_max: how much work is done at the same time.
    """

    def __init__(self, count_max: int) -> None:
        self._free = asyncio.Semaphore(count_max)

    async def do(self, work: Callable[[], Result]) -> Result:
        """Do `work` as soon as it is its turn; return its result."""
        async with self._free:
            return await in_thread(work)
