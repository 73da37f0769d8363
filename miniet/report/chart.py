"""`Chart`: named values, which are drawn as bars or as lines."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import cycle

from miniet.common.units import number, rough_size, size
from miniet.report.palette import COLOURS

BYTES = "bytes"
_SERIES_COLOURS = ("#0072B2", "#E69F00", "#009E73", "#CC79A7", "#56B4E9")


@dataclass(frozen=True, slots=True)
class Series:
    """Named values of a chart: the points of a line, or one bar per category."""

    name: str
    values: tuple[int | None, ...]
    """None if a bar's value is unknown."""
    positions: tuple[int, ...] = ()
    """For a line, the position of each value on the horizontal axis."""
    is_predicted: bool = False
    part: str = ""
    """The `Part` whose colour the series uses, such as `raft-log`."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A labelled position on the horizontal axis of a line chart."""

    position: int
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Chart:
    """A chart: bars if it has categories, otherwise lines."""

    title: str
    series: tuple[Series, ...]
    unit: str = BYTES
    categories: tuple[str, ...] = ()
    axis: str = ""
    """The label of a line chart's horizontal axis."""
    marks: tuple[Mark, ...] = ()
    note: str = ""

    @property
    def highest(self) -> int:
        """The largest value of all series."""
        values = (value for series in self.series for value in series.values)
        return max(filter(None, values), default=0)

    def value_text(self, series: Series, value: int) -> str:
        """Return a value with its unit; a predicted size is rounded."""
        if self.unit != BYTES:
            return f"{number(value)} {self.unit}"
        return rough_size(value) if series.is_predicted else size(value)


def series_colours(series: Sequence[Series]) -> list[str]:
    """Return the colour of each series of a chart."""
    by_part = {part.value: colour for part, colour in COLOURS.items()}
    others = cycle(_SERIES_COLOURS)
    return [by_part.get(each.part) or next(others) for each in series]
