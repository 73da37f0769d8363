"""`KeyCount`: the number of live keys over time, and whether it was still rising."""

from collections.abc import Callable
from itertools import groupby
from operator import itemgetter

from miniet.trace.key_tally import Name

_RISE_SHARE, _RISE_KEYS = 0.1, 2
_POINTS_MAX, _INTERVAL_COUNT = 600, 100
_CENSUS_STEP = 1.05
"""A census is due when the count is this multiple of the last one's."""
_CENSUS_GAP = 1 / 16
"""Censuses that are closer than this share of the elapsed time replace each other."""

Census = tuple[int, list[tuple[Name, int]]]
"""A revision, and the live keys by name at that revision."""


def is_clearly_above(count: int, earlier: int) -> bool:
    """Return whether a count is more than 10% and two keys above an earlier one."""
    return count - earlier > max(_RISE_SHARE * earlier, _RISE_KEYS)


class KeyCount:
    """Follows the growth of the live keys since the trace began, in bounded memory.

    The *last quarter* is that of the time from the first write to the last, so an idle
    start or end changes nothing.

    points: the time of each change and the new count, oldest first.
    writing_s: the time from the first write to the last.
    """

    def __init__(self) -> None:
        self.points = [(0.0, 0)]
        self._first_write_s: float | None = None
        self.last_write_s = self.writing_s = 0.0
        self._censuses: list[tuple[float, Census]] = [(0.0, (0, []))]
        self._census_count = 0

    @property
    def final(self) -> int:
        """The latest count."""
        return self.points[-1][1]

    @property
    def earlier_maximum(self) -> int:
        """The highest count before the last quarter."""
        return max(n for time_s, n in self.points if time_s <= self._last_quarter_s)

    @property
    def earlier_census(self) -> Census:
        """The keys at about the time of `earlier_maximum`."""
        return self._censuses[0][1]

    @property
    def is_rising(self) -> bool:
        """Whether the count was still rising in the last quarter."""
        return self.writing_s > 0 and is_clearly_above(self.final, self.earlier_maximum)

    def add(self, time_s: float, count: int) -> None:
        """Note the count after any change, such as the expiry of a lease."""
        if count != self.final:
            self.points.append((time_s, count))
            if len(self.points) > _POINTS_MAX:
                self._thin()

    def add_write(
        self, time_s: float, count: int, take_census: Callable[[], Census]
    ) -> None:
        """Note the count after a client's put, delete or txn."""
        self.add(time_s, count)
        if self._first_write_s is None:
            self._first_write_s = time_s
        self.last_write_s, self.writing_s = time_s, time_s - self._first_write_s
        censuses = self._censuses
        if count > _CENSUS_STEP * self._census_count:
            gap_s = _CENSUS_GAP * self.writing_s
            if len(censuses) > 1 and time_s - censuses[-2][0] <= gap_s:
                censuses.pop()
            censuses.append((time_s, take_census()))
            self._census_count = count
        while len(censuses) > 1 and censuses[1][0] <= self._last_quarter_s:
            del censuses[0]

    @property
    def _last_quarter_s(self) -> float:
        return self.last_write_s - self.writing_s / 4

    def _thin(self) -> None:
        """Keep the lowest, the highest and the last count of each interval."""
        start, *points = self.points
        interval_s = (points[-1][0] - points[0][0]) / _INTERVAL_COUNT or 1.0
        self.points = [start]
        for _, group in groupby(points, lambda point: point[0] // interval_s):
            *others, last = group
            by_count = sorted(others, key=itemgetter(1))
            self.points += [*sorted({*by_count[:1], *by_count[-1:]}), last]
