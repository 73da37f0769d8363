"""`Timeline`: take captures at regular intervals, in bounded memory."""

from collections.abc import Callable
from math import inf

from miniet.clock import Clock
from miniet.memory.capture import Capture


class Timeline:
    """Up to `points_max` captures of a server, which cover its whole run.

    When the timeline is full, it drops every second point and doubles the time between
    points, so that the points stay evenly spread.

        while working:
            sleep(timeline.step())

    Args:
        read: a function that takes a capture.
        period_s: initial interval between two points, in seconds.
        points_max: 4 or more.

    Memory: `points_max` captures, a few KiB each without tracing.
    """

    def __init__(
        self,
        read: Callable[[], Capture],
        clock: Clock,
        *,
        period_s: float = 1.0,
        points_max: int = 512,
    ) -> None:
        self._read = read
        self._clock = clock
        self._points_max = points_max
        self._due_s = -inf
        self.period_s = period_s
        """Current interval between two points, in seconds."""
        self.points: list[Capture] = []
        """The points in time order. The first and the newest capture are always
        kept."""

    def step(self) -> float:
        """Take a capture if it is time for one.

        Returns:
            Seconds until the next capture.
        """
        now_s = self._clock.monotonic_s()
        if now_s >= self._due_s:
            self.take()
        return max(self._due_s - self._clock.monotonic_s(), 0.0)

    def take(self) -> None:
        """Take a capture now, for example at the end of a stage."""
        capture = self._read()
        if len(self.points) >= self._points_max:
            del self.points[1:-1:2]
            self.period_s *= 2
        self.points.append(capture)
        # Schedule from the end of this capture, so that a slow capture is not followed
        # immediately by the next.
        self._due_s = self._clock.monotonic_s() + self.period_s
