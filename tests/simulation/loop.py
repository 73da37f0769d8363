"""An event loop whose time is an argument: nothing waits, everything is ordered.

It is asyncio's own loop with another clock. Where that one would sleep until the
next timer, this one moves its time there. What a thread would do beside the loop
happens in it, at the moments that a scheduler says.
"""

import asyncio
from asyncio.events import Handle, TimerHandle
from collections import deque
from collections.abc import Callable
from contextvars import Context, ContextVar
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Any

Delay = Callable[[object], tuple[float, float]]
"""Owner -> seconds until the work of its thread begins, and until it is known."""

OWNER: ContextVar[object] = ContextVar("owner", default=None)
"""The machine that a task runs on: its threads end when that machine does."""

_IDLE_ROUNDS_MAX = 1_000_000
_POLL_S = 0.02


class StuckError(Exception):
    """Nothing is left that could ever happen, or time does not go on."""


class VirtualLoop(asyncio.BaseEventLoop):
    """Runs callbacks in the order of their times.

    delay: for what is handed to a thread from now on.
    """

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 0.0
        self._idle_rounds = 0
        # (time, number, timer): the number keeps timers of one time in their order.
        self._timers: list[tuple[float, int, TimerHandle]] = []
        self._numbers = count()
        self.delay: Delay = lambda owner: (0.0, 0.0)
        # When the one thread of a machine's executor is free again.
        self._free_at_s: dict[tuple[object, object], float] = {}
        # Work of threads that has not begun: its machine, and who waits for it.
        self._work: dict[asyncio.TimerHandle, tuple[object, asyncio.Future[Any]]] = {}

    def time(self) -> float:
        """Return the seconds since the loop was made."""
        return self._now_s

    def stall(self, seconds: float) -> None:
        """Let time pass in which nothing runs, as when a machine is suspended."""
        self._now_s += seconds

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> TimerHandle:
        """Call something at a time; asyncio's own keeps timers in a slower heap."""
        timer = TimerHandle(when, callback, args, self, context)
        heappush(self._timers, (when, next(self._numbers), timer))
        return timer

    def _run_once(self) -> None:
        """Run what is ready; if nothing is, let time go on to the next timer."""
        ready: deque[Handle] = self._ready  # type: ignore[attr-defined]
        timers = self._timers
        self._idle_rounds += 1
        while not ready:
            if not timers:
                raise StuckError("nothing is left to happen")
            when = timers[0][0]
            if when > self._now_s:
                self._now_s, self._idle_rounds = when, 0
            self._take_due(ready)
        if self._idle_rounds > _IDLE_ROUNDS_MAX:
            raise StuckError(f"time stands still at {self._now_s}")
        self._take_due(ready)
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle.cancelled():
                handle._run()

    def _take_due(self, ready: deque[Handle]) -> None:
        timers = self._timers
        while timers and timers[0][0] <= self._now_s:
            timer = heappop(timers)[2]
            if not timer.cancelled():
                ready.append(timer)

    def _write_to_self(self) -> None:
        """Nobody has to be woken: there is only one thread."""

    def run_in_executor[Result](  # type: ignore[override]
        self, executor: Any, work: Callable[..., Result], *arguments: Any
    ) -> asyncio.Future[Result]:
        """Do what a thread would: at one moment in a while, known a while later.

        Work of one executor does not overtake; its own threads are left alone.
        """
        future: asyncio.Future[Result] = self.create_future()
        owner = OWNER.get()
        until_begin_s, until_known_s = self.delay(owner)
        thread = (owner, executor)
        begin_s = max(self._now_s, self._free_at_s.get(thread, 0.0)) + until_begin_s
        self._free_at_s[thread] = begin_s + until_known_s

        def begin() -> None:
            del self._work[handle]
            try:
                outcome = work(*arguments)
            except BaseException as error:
                settle: Callable[..., None] = _set_exception
                argument: Any = error
            else:
                settle, argument = _set_result, outcome
            self.call_later(until_known_s, settle, future, argument)

        # A caller that is cancelled meanwhile does not stop the thread.
        handle = self.call_at(begin_s, begin)
        self._work[handle] = (owner, future)
        return future

    def drop_work(self, owner: object) -> None:
        """End all threads of a machine where they are, as the end of a process does."""
        for handle, (its_owner, future) in list(self._work.items()):
            if its_owner is owner:
                handle.cancel()
                future.cancel()
                del self._work[handle]
        for thread in list(self._free_at_s):
            if thread[0] is owner:
                del self._free_at_s[thread]


async def wait_until(claim: Callable[[], bool], seconds_max: float = inf) -> bool:
    """Wait until `claim` holds or so much time is over; tell whether it holds."""
    until_s = asyncio.get_running_loop().time() + seconds_max
    while not claim():
        if asyncio.get_running_loop().time() >= until_s:
            return False
        await asyncio.sleep(_POLL_S)
    return True


def _set_result(future: asyncio.Future[Any], outcome: Any) -> None:
    if not future.done():
        future.set_result(outcome)


def _set_exception(future: asyncio.Future[Any], error: BaseException) -> None:
    if not future.done():
        future.set_exception(error)
