"""`Sampler`: follow the size of each component of a server while it is traced.

A *measurement* attributes every traced block, at about a microsecond each. The counts
are much cheaper, so most samples continue a measurement by the estimate of `estimate`.
The server is sampled at each tick, and at a checkpoint if the process's traced size has
moved. It is measured when the counts fail to explain that movement, and at a tick if
time is left. `PeakFinder` contributes its measurements.
"""

import time
import tracemalloc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from threading import get_ident
from typing import Any, Protocol

from miniet.clock import monotonic
from miniet.memory.capture import Capture
from miniet.memory.compare import untraced_bytes, untraced_frees
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.peak import PeakFinder
from miniet.memory.samples import FILE, HEAP, HEAP_ROWS, IN_USE, MAPPED, Sample, Samples
from miniet.memory.turns import Turns
from miniet.units import KIB, MIB

TICK_S = 0.04
_STEP_BYTES = 64 * KIB
"""The movement that deserves a sample: 6% of the smallest size that must be right."""
_STEP_SHARE, _STEP_BYTES_MAX = 0.04, 512 * KIB
"""While only large components change, the step grows with them."""

# Shares of the elapsed time in each budget: for routine work, and in all.
_ROUTINE_SHARE, _URGENT_SHARE = 0.015, 0.05
_URGENT_S = 0.05

# Iterating over an enum allocates, which is slow under tracing.
_COMPONENTS = tuple(Component)
_NOTHING = dict.fromkeys(_COMPONENTS, 0)

Sizes = Mapping[Component, int]


class Sampled(Protocol):
    """The server of a `Sampler`."""

    def statistics(self) -> Any:
        """Return its `ServerStatistics`; None once it has stopped."""
        ...

    def pulse(self) -> object:
        """Return a very cheap value that changes when a sample is due."""
        ...

    def mapped_bytes(self) -> int | None:
        """Return the resident size of its backend."""
        ...


class Budget:
    """Limits the CPU time of a trace's own work to a share of the elapsed time."""

    def __init__(self) -> None:
        self._began_s, self._spent_s = monotonic(), 0.0

    def allows(self, *, is_urgent: bool) -> bool:
        """Return whether time is left; urgent work has a reserve."""
        elapsed_s = monotonic() - self._began_s
        if is_urgent:
            return self._spent_s < _URGENT_S + _URGENT_SHARE * elapsed_s
        return self._spent_s < _ROUTINE_SHARE * elapsed_s

    @contextmanager
    def spending(self) -> Iterator[None]:
        """Charge the time of a block."""
        began_s = time.thread_time()
        try:
            yield
        finally:
            self._spent_s += time.thread_time() - began_s


@dataclass(frozen=True, slots=True)
class _Measurement:
    offsets: Sizes
    """By how much each component exceeded its estimate."""
    unexplained_bytes: int
    """By how much the traced process, with the caller, exceeded all estimates."""


class Sampler:
    """Create and use it on the server's thread; calls from others are ignored.

    Args:
        start: a traced capture of this moment.
    """

    def __init__(self, server: Sampled, start: Capture) -> None:
        self.samples, self.turns = Samples(), Turns(server.statistics())
        self._measuring, self._mapping = Budget(), Budget()
        self._step_bytes = _STEP_BYTES
        self._server, self._start = server, start
        self._thread, self._began_s = get_ident(), monotonic()
        self._pulse = server.pulse()
        self._older = untraced_bytes(start)
        self._is_sampling = False
        self._mapped_bytes = start.process.mapped_bytes if start.process else None
        self._mapped_at: tuple[object, ...] = ()
        # A large request is measured at its height. Afterwards, `_usual` fits again.
        self._latest = self._usual = _Measurement({}, 0)
        self._measured_counts = start.counts
        # The traced sizes that were sampled since the last tick.
        self._low_bytes = self._high_bytes = 0
        self.peak = PeakFinder(self._add_measurement)
        self.add_capture(start)

    @property
    def is_own_thread(self) -> bool:
        """Whether the caller is on the server's thread."""
        return get_ident() == self._thread

    @property
    def is_running(self) -> bool:
        """Whether the server still runs."""
        return self._server.statistics() is not None

    def check(self) -> None:
        """Take a sample if one is due; this observes the checkpoints."""
        if not self.is_own_thread or self._is_sampling:
            return
        traced_bytes, step = tracemalloc.get_traced_memory()[0], self._step_bytes
        if (pulse := self._server.pulse()) != self._pulse:
            self._pulse = pulse
            self._low_bytes = self._high_bytes = traced_bytes
        elif self._low_bytes - step < traced_bytes < self._high_bytes + step:
            return
        self._low_bytes = min(self._low_bytes, traced_bytes)
        self._high_bytes = max(self._high_bytes, traced_bytes)
        self._sample(is_tick=False)

    def tick(self) -> None:
        """Take a sample; call this every `TICK_S`."""
        self._low_bytes = self._high_bytes = tracemalloc.get_traced_memory()[0]
        is_recent = self.elapsed_s() - self.samples.all[-1].time_s < TICK_S / 2
        if not is_recent or self._measuring.allows(is_urgent=False):
            self._sample(is_tick=True)

    def mark(self, label: str) -> None:
        """Measure now, whatever it costs, and label the sample."""
        with self._reading() as statistics:
            if statistics:
                self._mapped_bytes = self._server.mapped_bytes()
                counts = self._counts(statistics)
                sample = self._measured(counts, self.peak.measure(), is_usual=True)
                sample.is_stage = True
                self._add(sample, statistics, label)

    def add_capture(self, capture: Capture, time_s: float = 0.0) -> None:
        """Add one end of the trace."""
        assert capture.traced is not None
        self._mapped_bytes = capture.process.mapped_bytes if capture.process else None
        traced = capture.traced.bytes_by_component
        sample = self._measured(capture.counts, traced, is_usual=True)
        sample.time_s = time_s
        self._add(sample, self._server.statistics())

    def elapsed_s(self) -> float:
        """Return the time since the trace began, without the pauses for measuring."""
        latest_s = self.samples.all[-1].time_s if self.samples.all else 0.0
        return max(monotonic() - self._began_s - self.peak.paused_s, latest_s)

    def _sample(self, *, is_tick: bool) -> None:
        with self._reading() as statistics:
            if not statistics:
                return
            counts = self._counts(statistics)
            estimate = estimated_bytes(counts)
            unexplained = _unexplained_bytes(estimate)
            nearest = min(
                (self._latest, self._usual),
                key=lambda each: abs(unexplained - each.unexplained_bytes),
            )
            # The copies of a single request come and go; `PeakFinder` sees their peak.
            tolerance_bytes = self._step_bytes * (1 if is_tick else 8)
            is_urgent = abs(unexplained - nearest.unexplained_bytes) >= tolerance_bytes
            is_stale = is_tick and counts != self._measured_counts
            self._read_mapped(statistics)
            if (is_urgent or is_stale) and self._measuring.allows(is_urgent=is_urgent):
                with self._measuring.spending():
                    traced = self.peak.measure()
                    sample = self._measured(counts, traced, is_usual=is_tick)
            else:
                sizes = {c: estimate[c] + nearest.offsets[c] for c in _COMPONENTS}
                # A response that was measured while it was built is now counted.
                fall_bytes = nearest.unexplained_bytes - unexplained
                if fall_bytes >= tolerance_bytes:
                    built_bytes = max(nearest.offsets[Component.SERVER], 0)
                    sizes[Component.SERVER] -= min(fall_bytes, built_bytes)
                sample = self._sample_of(counts, sizes, is_measured=False)
            self._add(sample, statistics)

    def _add_measurement(self, traced: Sizes) -> None:
        if self.is_own_thread and not self._is_sampling:
            with self._reading() as statistics:
                if statistics:
                    counts = self._counts(statistics)
                    self._add(self._measured(counts, traced), statistics)

    @contextmanager
    def _reading(self) -> Iterator[Any]:
        """Yield the statistics, or None; keep checkpoints in finalizers out."""
        self._is_sampling = True
        try:
            yield self._server.statistics() if tracemalloc.is_tracing() else None
        finally:
            self._is_sampling = False

    def _counts(self, statistics: Any) -> Counts:
        # Only the operating system counts connections, and slowly.
        return Counts.of(
            statistics, connection_count=self._start.counts.connection_count
        )

    def _read_mapped(self, statistics: Any) -> None:
        """Update the resident size, which takes the kernel a few milliseconds."""
        backend, store = statistics.backend, statistics.store
        read_mib = backend.read_bytes_total // MIB
        turns = backend.defragment_count, store.finished_compact_revision, read_mib
        state = turns, backend.commit_count, backend.read_bytes_total
        if self._mapped_bytes is None or state == self._mapped_at:
            return
        is_urgent = (turns,) != self._mapped_at[:1]
        if self._mapping.allows(is_urgent=is_urgent):
            with self._mapping.spending():
                self._mapped_bytes, self._mapped_at = self._server.mapped_bytes(), state
        elif is_urgent:
            self._mapped_bytes = min(self._mapped_bytes, backend.size_bytes)

    def _measured(
        self, counts: Counts, traced: Sizes, is_usual: bool = False
    ) -> Sample:
        """Add what is older than the tracing, and keep the result for estimates."""
        start, estimate = self._start, estimated_bytes(counts)
        older = self._older
        is_all_traced = max(older.values()) <= KIB
        freed = _NOTHING if is_all_traced else untraced_frees(start, counts, traced)
        sizes = {c: traced[c] + older[c] - freed[c] for c in _COMPONENTS}
        self._measured_counts = counts
        self._latest = _Measurement(
            {c: sizes[c] - estimate[c] for c in _COMPONENTS},
            _unexplained_bytes(estimate),
        )
        rise_bytes = self._latest.unexplained_bytes - self._usual.unexplained_bytes
        if is_usual or rise_bytes < _STEP_BYTES:
            self._usual = self._latest
        return self._sample_of(counts, sizes, is_measured=True)

    def _sample_of(self, counts: Counts, sizes: Sizes, *, is_measured: bool) -> Sample:
        rows = dict(zip(HEAP_ROWS, [max(n, 0) for n in sizes.values()], strict=True))
        rows[HEAP] = sum(rows.values())
        # Adding 0 copies a number, which would otherwise count for the backend.
        rows[FILE] = counts.backend_size_bytes + 0
        rows[IN_USE] = counts.backend_in_use_bytes + 0
        if self._mapped_bytes is not None:
            rows[MAPPED] = self._mapped_bytes
        return Sample(self.elapsed_s(), rows, is_measured)

    def _add(self, sample: Sample, statistics: Any, label: str = "") -> None:
        last = self.samples.all[-1].sizes if self.samples.all else sample.sizes
        changes = {row: size - last.get(row, 0) for row, size in sample.sizes.items()}
        moved = [
            sample.sizes[r] for r in HEAP_ROWS if abs(changes[r]) > _STEP_BYTES // 4
        ]
        step_bytes = round(_STEP_SHARE * min(moved, default=0))
        self._step_bytes = min(max(step_bytes, _STEP_BYTES), _STEP_BYTES_MAX)
        sample.marks = self.turns.step(statistics, changes)
        if label:
            self.turns.add(label)
            sample.marks[label] += 1
        self.samples.add(sample)


def _unexplained_bytes(estimate: Sizes) -> int:
    return tracemalloc.get_traced_memory()[0] - sum(estimate.values())
