"""`Changes`: lets a test wait, on the server's event loop, for calls to arrive."""

import asyncio
from collections.abc import Callable
from contextlib import suppress


class Changes:
    """Wakes the tasks that wait for a condition.

    Unlike `asyncio.Condition`, it can be notified outside a task.
    """

    def __init__(self) -> None:
        self._waiters: set[asyncio.Event] = set()

    def notify(self) -> None:
        """Make each waiting task check its condition again."""
        for waiter in self._waiters:
            waiter.set()

    async def wait_until(self, is_met: Callable[[], bool], timeout_s: float) -> None:
        """Return when the condition is met, or after the timeout."""
        self._waiters.add(changed := asyncio.Event())
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while not is_met():
                        changed.clear()
                        await changed.wait()
        finally:
            self._waiters.remove(changed)
