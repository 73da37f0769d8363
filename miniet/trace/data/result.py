"""`Result`: everything that a trace has recorded."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from miniet.memory.compare import Growth, compare
from miniet.memory.components import Component
from miniet.releases import Truncation
from miniet.trace.data.end import TraceEnd
from miniet.trace.data.key_table import KeyRow, key_table
from miniet.trace.data.marks import CLOSE, EXIT_S, Mark
from miniet.trace.data.peak import Peak
from miniet.trace.data.samples import BACKEND_ROWS, HEAP, Samples
from miniet.trace.data.usage import Usage


@dataclass(frozen=True, kw_only=True)
class Result:
    """A finished trace's data, without any reference to the server."""

    start: TraceEnd
    end: TraceEnd
    samples: Samples
    peak: Peak
    marks: Sequence[Mark]
    lagged_at: Sequence[str]
    """Names of the measurements that were taken before the member had finished its
    pending work. The report warns about them."""
    first: Mapping[str, int]
    highest: Mapping[str, int]
    """The maximum during the trace of each gauge that `Counters` reads, such as
    "watchers". The field `first` has the gauges' values at the start."""
    usage: Usage
    truncation: Truncation
    had_clients: bool = True
    """Whether any client had connected to the server by the end of the trace."""
    log_bytes_max: int = 0
    kept_tombstone_count: int = 0
    """Number of tombstones that the last compaction kept, because they are at its
    revision."""
    late_close_count: int = 0
    """Number of watchers that closed after the last request, as their client left."""

    @cached_property
    def key_rows(self) -> list[KeyRow]:
        """The table of keys."""
        return key_table(self.usage, self.samples.all[-1].time_s)

    @cached_property
    def rises(self) -> dict[str, int]:
        """For each size in the table, its maximum minus its start value, in bytes."""
        return {row: self.samples.rise_bytes(row) for row in self.peak.least}

    @cached_property
    def growth(self) -> Growth:
        """The difference between the captures at the start and the end."""
        return compare(self.start.sizes, self.end.sizes)

    @property
    def by_component(self) -> dict[Component, int]:
        """Growth in bytes of each component that changed, largest change first."""
        return {each.component: each.growth_bytes for each in self.growth.components}

    @property
    def estimated(self) -> frozenset[Component]:
        """Components whose growth is partly estimated.

        They freed memory from before the trace, and tracemalloc cannot see such frees.
        """
        return frozenset(c.component for c in self.growth.components if c.is_estimated)

    def without_exit_marks(self) -> Result:
        """Remove the marks of watchers that closed because the traced program exited.

        Those watchers closed after the last request, just before the trace ended.
        This changes the samples in place.
        """
        count, later_s = self.late_close_count, self.samples.all[-1].time_s
        for sample in reversed(self.samples.all):
            if later_s - sample.time_s > EXIT_S:
                break
            for mark in [m for m in sample.marks if m.name == CLOSE and not m.is_own]:
                removed = min(count, sample.marks[mark])
                sample.marks -= Counter({mark: removed})
                mark.count -= removed
                count, later_s = count - removed, sample.time_s
        marks = [mark for mark in self.marks if mark.count]
        return replace(self, marks=marks, late_close_count=0)

    def is_estimated_maximum(self, row: str) -> bool:
        """Return whether a row's maximum is an estimate, which is printed with `~`."""
        return self.peak.is_estimate(row) or self.has_estimate(row, self.rises[row])

    def has_estimate(self, row: str, size_bytes: int) -> bool:
        """Return whether more than 2% of a row's `size_bytes` is an estimate.

        The estimated part is the memory from before the trace that was freed during it.
        tracemalloc cannot see such frees.
        """
        parts = (c for c in self.growth.components if row in (HEAP, c.component.label))
        return sum(each.untraced_freed_bytes for each in parts) > abs(size_bytes) // 50

    def backend_growth(self) -> dict[str, int | None]:
        """Return the growth of each of `BACKEND_ROWS`; None if it is unavailable."""
        before, after = (
            end.sizes.process.mapped_bytes if end.sizes.process else None
            for end in (self.start, self.end)
        )
        sizes = (
            self.count_growth("backend_size_bytes"),
            self.count_growth("backend_in_use_bytes"),
            None if before is None or after is None else after - before,
        )
        return dict(zip(BACKEND_ROWS, sizes, strict=True))

    def old_revisions(self) -> tuple[int, int]:
        """Return the number of old revisions at the start and at the end."""
        before, after = (end.sizes.counts for end in (self.start, self.end))
        return (
            before.index_revision_count - before.key_count,
            after.index_revision_count - after.key_count,
        )

    def deleted_key_counts(self) -> tuple[int, int]:
        """Return how many deleted keys the keyIndex held at the start and the end."""
        before, after = (end.sizes.counts for end in (self.start, self.end))
        return (
            before.index_key_count - before.key_count,
            after.index_key_count - after.key_count,
        )

    def event_count(self, event: str) -> int:
        """Return how often an event of the server occurred, such as a compaction."""
        return sum(m.count for m in self.marks if m.name == event and not m.is_own)

    def level_rise(self, level: str) -> int:
        """Return how far a gauge of `Counters` rose above its starting value."""
        return self.highest[level] - self.first[level]

    def count_growth(self, count: str) -> int:
        """Return the change of a field of `Counts`."""
        before, after = (end.sizes.counts for end in (self.start, self.end))
        return int(getattr(after, count) - getattr(before, count))
