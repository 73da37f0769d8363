"""Build the tables of an experiment.

The heading of each numeric column ends with its source: `RSS, measured`, `RSS,
predicted`.
"""

from collections.abc import Iterable, Mapping

from miniet.common.units import MIB
from miniet.tools.lab.run import Table

Cell = str | int | float

TOO_SMALL = "too small to measure"
NOT_MEASURED = "not measured"


def table(
    title: str, columns: Mapping[str, Iterable[Cell | None]], note: str = ""
) -> Table:
    """Return a table with these headings and cells; None is a missing value."""
    filled = []
    for heading, cells in columns.items():
        missing = NOT_MEASURED if heading.endswith("measured") else "-"
        filled.append([missing if cell is None else cell for cell in cells])
    rows = tuple(zip(*filled, strict=True))
    return Table(title=title, columns=tuple(columns), rows=rows, note=note)


def in_mib(sizes: Iterable[int | None]) -> list[float | None]:
    """Convert bytes to MiB."""
    return [None if size is None else round(size / MIB, 2) for size in sizes]
