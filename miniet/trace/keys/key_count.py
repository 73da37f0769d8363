"""`KeyCount`: the number of all live keys over time."""

from itertools import groupby
from operator import itemgetter

_POINTS_MAX, _INTERVAL_COUNT = 600, 100


class KeyCount:
    """Tracks the net change in live keys since the trace began, in bounded memory.

    points: (time in seconds, net change) after each change, oldest first.
    """

    def __init__(self) -> None:
        self.points = [(0.0, 0)]

    @property
    def final(self) -> int:
        """The latest net change in live keys."""
        return self.points[-1][1]

    def add(self, time_s: float, count: int) -> None:
        """Record the net change in live keys at `time_s`, if it has a new value."""
        if count != self.final:
            self.points.append((time_s, count))
            if len(self.points) > _POINTS_MAX:
                self._thin()

    def _thin(self) -> None:
        """Drop all points but the lowest, highest and last of each time interval."""
        start, *points = self.points
        interval_s = (points[-1][0] - points[0][0]) / _INTERVAL_COUNT or 1.0
        self.points = [start]
        for _, group in groupby(points, lambda point: point[0] // interval_s):
            *others, last = group
            by_count = sorted(others, key=itemgetter(1))
            self.points += [*sorted({*by_count[:1], *by_count[-1:]}), last]
