"""`KeyShape`: the new keys of one row of the table over time, to be drawn."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from miniet.trace.key_rows import KeyRow, RowPart, divide, key_rows
from miniet.trace.key_table import OTHER, labelled
from miniet.trace.key_tally import Name
from miniet.trace.new_keys import NewKeys, Points

_KEYS_MIN = 5
"""A shape needs this many new keys at the end."""
FREEING = "Compaction frees a key only after it is deleted or its lease has ended."


@dataclass(frozen=True, slots=True)
class KeyShape:
    """The live keys of a row that were created during the trace."""

    label: str
    points: Points
    is_estimate: bool = False
    """Whether merged keys may have counted for the wrong row."""
    has_all_keys: bool = False
    """Whether the store had no other keys; `points` then include the maximum."""

    @property
    def count(self) -> int:
        """The number of keys at the end."""
        return self.points[-1][1]

    @property
    def growth(self) -> str:
        """That number as it is printed."""
        maximum = max(count for _, count in self.points)
        if self.has_all_keys and maximum > self.count:
            return f"{self.count:+,} (maximum {maximum:+,})"
        return "~ " * self.is_estimate + f"{self.count:+,}"


def key_shapes(
    rows: Mapping[str, KeyRow],
    new_keys: NewKeys,
    end_s: float,
    total: Points | None = None,
) -> list[KeyShape]:
    """Return the shapes in the order of the rows; rows with few keys share the last.

    Args:
        total: the count of all live keys, if all are new. It has finer points, so a
            row that has every key uses it.
    """
    shapes, small, counts = [], [], new_keys.counts()

    def add_shape(label: str, parts: list[RowPart]) -> None:
        names = [name for part in parts for name, _ in part.amounts]
        is_estimate = any(part.is_uncertain for part in parts)
        if total and len(names) == len(counts) and not is_estimate:
            shapes.append(KeyShape(label, total, has_all_keys=True))
        else:
            shapes.append(KeyShape(label, new_keys.points(names, end_s), is_estimate))

    for label, part in _parts(rows, counts):
        if part.total >= _KEYS_MIN:
            add_shape(label, [part])
        elif part.total:
            small.append(part)
    if sum(part.total for part in small) >= _KEYS_MIN:
        add_shape(f"{len(small)} rows with few keys each", small)
    return shapes


def _parts(
    rows: Mapping[str, KeyRow], counts: list[tuple[Name, int]]
) -> Iterator[tuple[str, RowPart]]:
    """Divide `other` again, so that a bulk load does not hide the name of a leak."""
    for label, part in zip(rows, divide([*rows.values()], counts), strict=True):
        if label != OTHER:
            yield label, part
            continue
        inner = key_rows([part.amounts], stored=(0,), counts=(0,))
        rest = f"{OTHER} (rest)" if len(inner) > 1 else OTHER
        pieces = divide(inner, part.amounts)
        for (name, row), piece in zip(labelled(inner).items(), pieces, strict=True):
            piece.is_uncertain |= part.is_uncertain
            yield f"{name} (in {OTHER})" if row.name else rest, piece
