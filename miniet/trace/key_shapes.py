"""`KeyShape`: the new keys of one row of the table over time, to be drawn."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from miniet.trace.key_rows import KeyRow, RowPart, divide, key_rows
from miniet.trace.key_table import OTHER, labelled
from miniet.trace.new_keys import NewKeys, Points

_KEYS_MIN = 5
"""A shape needs this many new keys at the end."""
_NET = "Net subtracts the row's deleted older keys: at 0, new keys only replaced them."
_FREEING = "Compaction frees a key only after it is deleted or its lease has ended."


@dataclass(frozen=True, slots=True)
class KeyShape:
    """The live keys of a row that were created during the trace."""

    label: str
    points: Points
    is_estimate: bool = False
    """Whether merged keys may have counted for the wrong row."""
    has_all_keys: bool = False
    """Whether the store had no other keys; `points` then include the maximum."""
    older_deleted: int = 0
    """The row's keys from before the trace that were deleted."""
    is_net_estimate: bool = False

    @property
    def count(self) -> int:
        """The number of keys at the end."""
        return self.points[-1][1]

    @property
    def net_count(self) -> int:
        """The growth of all live keys of the row."""
        return self.count - self.older_deleted

    @property
    def net_remark(self) -> str:
        """The net count as it is printed, if it differs from the count."""
        net = "~ " * self.is_net_estimate + signed_count(self.net_count)
        return f" (net {net})" if self.older_deleted else ""

    @property
    def growth(self) -> str:
        """The number of keys at the end, as it is printed."""
        maximum = max(count for _, count in self.points)
        if self.has_all_keys and maximum > self.count:
            return f"{self.count:+,} (maximum {maximum:+,})"
        return "~ " * self.is_estimate + f"{self.count:+,}{self.net_remark}"


@dataclass(frozen=True, slots=True)
class _RowKeys:
    new: RowPart
    older_deleted: RowPart


def signed_count(count: int) -> str:
    """Return a change of the number of keys: `+1,000`, `0`."""
    return f"{count:+,}" if count else "0"


def shape_notes(shapes: Sequence[KeyShape]) -> list[str]:
    """Return the lines below the shapes."""
    if any(shape.older_deleted for shape in shapes):
        return [_NET, _FREEING]
    return [_FREEING] if shapes else []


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
    whole = _RowKeys(
        RowPart(new_keys.counts()), RowPart(new_keys.older_deleted.amounts())
    )

    def shape(label: str, parts: list[_RowKeys]) -> KeyShape:
        names = [name for part in parts for name, _ in part.new.amounts]
        is_estimate = any(part.new.is_uncertain for part in parts)
        if total and len(names) == len(whole.new.amounts) and not is_estimate:
            return KeyShape(label, total, has_all_keys=True)
        deleted = [part.older_deleted for part in parts]
        return KeyShape(
            label,
            new_keys.points(names, end_s),
            is_estimate,
            older_deleted=sum(each.total for each in deleted),
            is_net_estimate=is_estimate or any(each.is_uncertain for each in deleted),
        )

    parts = dict(_divided(rows, whole))
    if other := parts.pop(OTHER, None):
        parts.update(_divided(_rows_in_other(other.new), other))
    shapes = [shape(name, [p]) for name, p in parts.items() if p.new.total >= _KEYS_MIN]
    small = [part for part in parts.values() if 0 < part.new.total < _KEYS_MIN]
    if sum(part.new.total for part in small) >= _KEYS_MIN:
        shapes.append(shape(f"{len(small)} rows with few keys each", small))
    return shapes


def _divided(
    rows: Mapping[str, KeyRow], whole: _RowKeys
) -> Iterator[tuple[str, _RowKeys]]:
    def parts(of: RowPart) -> Iterator[RowPart]:
        for part in divide([*rows.values()], of.amounts):
            yield replace(part, is_uncertain=part.is_uncertain or of.is_uncertain)

    divided = map(_RowKeys, parts(whole.new), parts(whole.older_deleted))
    return zip(rows, divided, strict=True)


def _rows_in_other(other: RowPart) -> dict[str, KeyRow]:
    """Choose rows again, so that a bulk load does not hide the name of a leak."""
    rows = labelled(key_rows([other.amounts], stored=(0,), counts=(0,)))
    rest = f"{OTHER} (rest)" if len(rows) > 1 else OTHER
    return {
        f"{label} (in {OTHER})" if row.name else rest: row
        for label, row in rows.items()
    }
