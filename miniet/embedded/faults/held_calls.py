"""Keeps selected calls from running, so that a test can act first."""

import asyncio
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from miniet.clock import to_seconds
from miniet.embedded.faults.holds import Holds
from miniet.embedded.faults.methods import (
    LISTED_CALLS_MAX,
    Selector,
    describe,
    list_calls,
)
from miniet.embedded.faults.results import HOLD_ENDED, WAIT_S
from miniet.embedded.faults.waiting import Changes
from miniet.embedded.setup.arguments import check_count

_RELEASE_S = 10.0
"""Total time for running released calls one by one. When it is up, the current call is
assumed to be stuck, and the remaining calls start concurrently."""


@dataclass(slots=True)
class Arrival:
    """A received call, kept so that a timeout error from `wait` can list it."""

    description: str
    state: str = ": held by an earlier hold"


class Turn:
    """One call's place in the order in which held calls run after their release.

    The next call starts when this one finishes or has to wait again.
    """

    def __init__(self, caller: Any) -> None:
        self.caller = caller
        self._done = asyncio.Event()

    def step_aside(self) -> asyncio.Event:
        """Let the next released call start, because this call is about to wait.

        Return a new event, which is set when this call finishes or waits again.
        """
        # While this call waits, cancel it if its client disconnects. Only JSON gateway
        # calls need to be told so. Detect them with `hasattr`, because `isinstance`
        # would need the gateway's module, which is imported lazily.
        if hasattr(self.caller, "cancel_if_client_leaves"):
            self.caller.cancel_if_client_leaves()
        self.close()
        self._done = asyncio.Event()
        return self._done

    def close(self) -> None:
        """Let the next released call run."""
        self._done.set()


class AsyncHeldCalls:
    """The value of `async with etcd.holding_calls(...)`."""

    def __init__(self, selector: Selector, times: int | None, holds: Holds) -> None:
        self._selector = selector
        self._times = times
        self._held_count = self._seen_count = 0
        self._latest: deque[Arrival] = deque(maxlen=LISTED_CALLS_MAX)
        self._holds = holds
        self._is_released = False
        # For each held call: the event that starts it, and the event that it sets when
        # the next call may start.
        self._waiting: deque[tuple[asyncio.Event, asyncio.Event]] = deque()
        self._changes = Changes()

    async def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> None:
        """Wait until `count` calls have been held; see `HeldCalls.wait`."""
        check_count("count", count, 1)
        timeout_s = to_seconds(timeout_s)
        if self._is_released:
            raise RuntimeError(HOLD_ENDED)
        await self._changes.wait_until(
            lambda: self._held_count >= count or self._is_released, timeout_s
        )
        if self._held_count >= count:
            return
        if self._is_released:
            raise RuntimeError(HOLD_ENDED)
        latest = [each.description + each.state for each in self._latest]
        raise TimeoutError(
            f"{self._held_count} of {count} calls were held within {timeout_s:g} s. "
            + list_calls(latest, self._seen_count)
        )

    async def release(self) -> None:
        """End the hold now; see `HeldCalls.release`."""
        self._is_released = True
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_RELEASE_S):
                    while len(self._waiting) > 1 and not self._holds.stop_writes:
                        start, done = self._waiting.popleft()
                        start.set()
                        await done.wait()
        finally:
            self.end()

    def end(self) -> None:
        """End the hold, and start all held calls concurrently."""
        self._is_released = True
        while self._waiting:
            self._waiting.popleft()[0].set()
        self._changes.notify()

    def note(self, method: str, request: Any) -> Arrival:
        """Record a new call for timeout errors, whether or not it will be held."""
        self._seen_count += 1
        self._latest.append(arrival := Arrival(describe(method, request)))
        return arrival

    async def admit(
        self, arrival: Arrival, method: str, request: Any, turn: Turn
    ) -> None:
        """Block a call until the release, if this hold selects it."""
        is_due = self._held_count != self._times and not self._is_released
        is_held = is_due and self._selector.selects(method, request, turn.caller)
        arrival.state = ": held" if is_held else ""
        if is_held:
            self._held_count += 1
            self._changes.notify()
            self._waiting.append((start := asyncio.Event(), turn.step_aside()))
            await start.wait()
