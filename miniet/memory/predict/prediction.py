"""`Prediction`: the memory that etcd would use for given counts."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Band:
    """A range for a predicted size, in bytes: low <= likely <= high."""

    low: int
    likely: int
    high: int

    def __add__(self, other: Band) -> Band:
        return Band(
            self.low + other.low, self.likely + other.likely, self.high + other.high
        )

    def within(self, low: int, high: int) -> Band:
        """Return the part of this range from `low` to `high`, or its nearest end."""
        low, high = (min(max(end, self.low), self.high) for end in (low, high))
        return Band(low, min(max(self.likely, low), high), high)


NOTHING = Band(0, 0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Prediction:
    """The predicted memory of a process at one moment."""

    profile: str
    """The etcd release, such as `3.5.14`."""
    components: Mapping[str, Band]
    """Live heap by component; the keys are those of `GoComponent`."""
    live_heap: Band
    """Sum of all components. It corresponds to HeapAlloc right after a garbage
    collection."""
    heap_in_use: Band
    """Size of the heap spans in use between garbage collections."""
    mapped: Band
    """Resident pages of the backend's file."""
    resident: Band
    """RSS."""
    unknown: tuple[str, ...] = ()
    """Components whose counts are unknown. Their values and all totals are lower
    bounds."""
    notes: tuple[str, ...] = ()
    """Caveats for the user, about what was unknown or not measured."""
