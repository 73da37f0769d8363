"""`Pacer`: interleaves the steps of long requests with the rest of the event loop."""

import asyncio
from asyncio.tasks import sleep

from miniet.common.steps import Steps, Work

# Duration of `pause`. Simulation tests increase it, because their clock does not
# advance while work runs.
_PAUSE_S = 0.0


async def pause() -> None:
    """Let the event loop poll its sockets and run everything that is ready."""
    await sleep(_PAUSE_S)


class Pacer:
    """Lets long requests take turns, with at most one step per event loop iteration.

    The latency of heartbeats and small requests therefore does not depend on how many
    long requests are running.
    """

    def __init__(self) -> None:
        self._turn = asyncio.Lock()

    async def wait_turn(self) -> None:
        """Wait until the caller may run its next step."""
        async with self._turn:
            await pause()

    async def run[T](self, steps: Steps[T]) -> T:
        """Run `steps` to completion; the first step runs immediately."""
        work = Work(steps)
        while not work.step():
            await self.wait_turn()
        return work.result
