"""Keeps selected calls from running, so that a test can act first."""

import asyncio
from collections import deque
from dataclasses import dataclass
from typing import Any

from miniet.embedded.arguments import check_count, to_seconds
from miniet.embedded.methods import LISTED_CALLS_MAX, Selector, describe, list_calls
from miniet.embedded.results import HOLD_ENDED, WAIT_S
from miniet.embedded.waiting import Changes


@dataclass(slots=True)
class Arrival:
    """A received call, for the list in the error message of a timeout."""

    description: str
    state: str = ": held by an earlier hold"


class AsyncHeldCalls:
    """The value of `async with etcd.holding_calls(...)`."""

    def __init__(self, selector: Selector, times: int | None) -> None:
        self._selector = selector
        self._times = times
        self._held_count = self._seen_count = 0
        self._latest: deque[Arrival] = deque(maxlen=LISTED_CALLS_MAX)
        self._released = asyncio.Event()
        self._changes = Changes()

    async def wait(self, count: int = 1, *, timeout_s: float = WAIT_S) -> None:
        """Wait until `count` calls have been held; see `HeldCalls.wait`."""
        check_count("count", count, 1)
        timeout_s, is_released = to_seconds(timeout_s), self._released.is_set
        if is_released():
            raise RuntimeError(HOLD_ENDED)
        await self._changes.wait_until(
            lambda: self._held_count >= count or is_released(), timeout_s
        )
        if self._held_count >= count:
            return
        if is_released():
            raise RuntimeError(HOLD_ENDED)
        latest = [each.description + each.state for each in self._latest]
        raise TimeoutError(
            f"{self._held_count} of {count} calls were held within {timeout_s:g} s. "
            + list_calls(latest, self._seen_count)
        )

    async def release(self) -> None:
        """End the hold now; see `HeldCalls.release`."""
        self._released.set()
        self._changes.notify()

    def note(self, method: str, request: Any) -> Arrival:
        """Note a call that has just arrived, before any hold takes it."""
        self._seen_count += 1
        self._latest.append(arrival := Arrival(describe(method, request)))
        return arrival

    async def admit(self, arrival: Arrival, method: str, request: Any) -> None:
        """Return when a call that has passed the earlier holds may go on."""
        is_due = self._held_count != self._times
        is_held = is_due and self._selector.selects(method, request)
        arrival.state = ": held" if is_held else ""
        if is_held:
            self._held_count += 1
            self._changes.notify()
            await self._released.wait()
