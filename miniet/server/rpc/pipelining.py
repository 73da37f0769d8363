"""`respond_concurrently`: overlaps the requests of a stream, and keeps their order."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from miniet.server.rpc.method import Stream


async def respond_concurrently[Request, Result](
    stream: Stream[Request, Result],
    handle: Callable[[Request], Coroutine[Any, Any, Result]],
    count_max: int,
) -> None:
    """Send the result of `handle` for each request, in the order of the requests.

    The first error ends the stream, after the responses to all earlier requests.

    Args:
        count_max: most requests in flight; reading pauses at this limit.
    """
    # The handler tasks in request order; None marks the end of the requests.
    started: asyncio.Queue[asyncio.Task[Result] | None] = asyncio.Queue()
    room = asyncio.Semaphore(count_max)

    async def read() -> None:
        try:
            while (request := await stream.receive()) is not None:
                await room.acquire()
                started.put_nowait(asyncio.create_task(handle(request)))
        finally:
            started.put_nowait(None)

    reading = asyncio.create_task(read())
    try:
        while (task := await started.get()) is not None:
            await stream.send(await task)
            room.release()
        await reading
    finally:
        abandon(reading)
        while not started.empty():
            abandon(started.get_nowait())


def abandon(task: asyncio.Task[Any] | None) -> None:
    """Cancel a task whose result is no longer needed."""
    if task is not None and not task.cancel() and not task.cancelled():
        task.exception()  # or asyncio logs "exception was never retrieved"
