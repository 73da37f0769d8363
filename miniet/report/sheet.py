"""`Sheet`: a table of formatted strings, for text and HTML output."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from miniet.common.units import KIB, MIB, percent
from miniet.memory.predict.prediction import Band

_NOTHING = {"", "-", "0", "0.0"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Column:
    """Heading and alignment of a column."""

    name: str
    group: str = ""
    """Common heading above the names of neighbouring columns with the same group."""
    is_text: bool = False
    """True for text, which is left-aligned and wrapped; False for numbers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sheet:
    """A table; the first column names the rows."""

    title: str
    columns: Sequence[Column]
    rows: Sequence[Sequence[str]]
    has_total: bool = False
    """Whether the last row is the sum of the rows above it."""
    note: str = ""
    """One or two sentences below the table."""

    def without_empty_columns(self) -> Sheet:
        """Return the table without columns that are empty or 0 in all rows."""
        return self.with_columns(
            position
            for position in range(len(self.columns))
            if not position or any(row[position] not in _NOTHING for row in self.rows)
        )

    def with_columns(self, positions: Iterable[int]) -> Sheet:
        """Return the table with only the columns at `positions`."""
        kept = list(positions)
        return replace(
            self,
            columns=[self.columns[position] for position in kept],
            rows=[[row[position] for position in kept] for row in self.rows],
        )


@dataclass(frozen=True, slots=True)
class Scale:
    """The unit for all sizes in a table, so that readers can compare them."""

    unit: str
    bytes: int
    digits: int = 1
    """Digits after the decimal point."""
    separator: str = ","
    """The thousands separator."""

    @classmethod
    def of(cls, sizes: Iterable[int | None]) -> Scale:
        """Choose MiB, or KiB if the largest size is below 1 MiB."""
        largest = max((abs(size) for size in sizes if size is not None), default=0)
        return cls("MiB", MIB) if largest >= MIB else cls("KiB", KIB)

    def whole(self) -> Scale:
        """Return the same unit without digits after the decimal point."""
        return replace(self, digits=0)

    def cell(self, size: int | None) -> str:
        """Return a size without its unit; `0` for 0 bytes, `-` if not known."""
        if size is None:
            return "-"
        return f"{size / self.bytes:{self.separator}.{self.digits}f}" if size else "0"

    def estimate(self, size: int | None) -> str:
        """Return a predicted size like `cell`, with at most 3 significant digits."""
        if size is None or abs(size) < 99.95 * self.bytes:
            return self.cell(size)
        return f"{float(f'{size / self.bytes:.3g}'):{self.separator}.0f}"


def error_text(measured: int | None, band: Band | None) -> str:
    """Return how far the predicted `band.likely` is from `measured`, such as `+3 %`.

    The result is `-` if either is unknown, or if `measured` is below 1 MiB, where a
    percentage is meaningless.
    """
    if measured is None or measured < MIB or band is None:
        return "-"
    return percent(band.likely / measured - 1)
