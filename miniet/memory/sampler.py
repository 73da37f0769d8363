"""`Sampler`: follow the size of each component of a server while it is traced.

It takes a sample at each tick, and at a `steps.checkpoint` after an event, if the
process's traced size has moved, or if that size allows a new peak.

A *walk* attributes every traced block, at one or two microseconds each. Most samples
instead continue an earlier walk by the server's counts. The sampler walks the heap if
the counts fail to explain the traced size, after an event, and at a possible peak if a
component has changed by a quarter. These walks share one time budget. The user's marks
are exempt from it, and so is a process that is larger than ever.
"""

import time
import tracemalloc
from dataclasses import dataclass
from threading import Lock, get_ident
from typing import Any, Protocol

from miniet.clock import monotonic
from miniet.memory.capture import Capture
from miniet.memory.compare import untraced_bytes, untraced_frees
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.peak import Peak, Sizes, Walk
from miniet.memory.samples import (
    FILE,
    HEAP,
    HEAP_ROWS,
    IN_USE,
    MAPPED,
    Label,
    Sample,
    Samples,
)
from miniet.memory.turns import Turns
from miniet.units import KIB

TICK_S = 0.1
_STEP_BYTES = 64 * KIB
"""The movement that deserves a sample: 6% of the smallest size that must be right."""
_STEP_SHARE, _STEP_BYTES_MAX = 0.04, 512 * KIB
"""While only large components change, the step grows with them."""

# The budget: walks may take this many seconds, plus this share of the elapsed time.
_BUDGET_S, _BUDGET_SHARE = 0.1, 0.05
_PEAK_OVERDRAFT = 5
"""A possible peak may exceed the budget by this factor, so others cannot starve it."""
_MAPPED_PAUSE_FACTOR = 50
"""After reading the resident size, wait this many times as long as that took."""

# Iterating over an enum allocates, which is slow under tracing.
_COMPONENTS = tuple(Component)
_TRANSIENT = (Component.BACKEND, Component.ENGINE, Component.SERVER)
_TRANSIENT_FIRST = tuple(dict.fromkeys((*_TRANSIENT, *_COMPONENTS)))
_NOTHING = dict.fromkeys(_COMPONENTS, 0)


class Sampled(Protocol):
    """The server of a `Sampler`."""

    def statistics(self) -> Any:
        """Return its `ServerStatistics`; None once it has stopped."""
        ...

    def pulse(self) -> object:
        """Return a very cheap value that changes with each event."""
        ...

    def spans(self) -> set[Label]:
        """Return the lasting marks that are in progress; see `Turns.step`."""
        ...

    def connection_count(self) -> int:
        """Return the number of its clients' connections."""
        ...

    def mapped_bytes(self) -> int | None:
        """Return the resident size of its backend."""
        ...


@dataclass(frozen=True, slots=True)
class _Measurement:
    walk: Walk
    estimate: Sizes
    offsets: Sizes
    """By how much each component exceeded its estimate."""
    unexplained_bytes: int
    """By how much the traced process, with the caller, exceeded all estimates."""


class Sampler:
    """Create and use it on the server's thread; only `check` may run on others.

    Args:
        start: a traced capture of this moment.
    """

    def __init__(self, server: Sampled, start: Capture) -> None:
        assert start.traced is not None
        self.samples, self.turns = Samples(), Turns(server.statistics())
        self._server, self._start = server, start
        self._thread, self._began_s = get_ident(), monotonic()
        self._paused_s = self._spent_s = 0.0
        self.busiest = start.counts
        """The counts of the sample with the most connections and watchers."""
        self._sampling = Lock()
        self._step_bytes, self._pulse = _STEP_BYTES, server.pulse()
        self._older = untraced_bytes(start)
        self._mapped_state: tuple[int, ...] = ()
        self._mapped_due_s = 0.0
        # A large request is measured at its height. Afterwards, `_usual` fits again.
        self._latest = self._usual = _Measurement(Walk({}, {}), {}, {}, 0)
        # Between these traced sizes, no sample is due until the next tick.
        self._low_bytes = self._high_bytes = 0
        self.add_capture(start)
        self.peak = Peak(start.traced.bytes_by_component)

    @property
    def is_own_thread(self) -> bool:
        """Whether the caller is on the server's thread."""
        return get_ident() == self._thread

    def check(self) -> None:
        """Take a sample if one is due; this observes the checkpoints."""
        traced_bytes = tracemalloc.get_traced_memory()[0]
        is_peak = self.peak.may_be_exceeded(traced_bytes) and (
            traced_bytes >= self.peak.record_bytes or self._has_time(_PEAK_OVERDRAFT)
        )
        is_event = self.is_own_thread and self._server.pulse() != self._pulse
        has_moved = not self._low_bytes < traced_bytes < self._high_bytes
        # Never wait: a finalizer may reach a checkpoint in the middle of a sample.
        if not (is_peak or is_event or has_moved) or not self._sampling.acquire(False):
            return
        try:
            if is_event:
                self._low_bytes = self._high_bytes = traced_bytes
            self._low_bytes = min(self._low_bytes, traced_bytes - self._step_bytes)
            self._high_bytes = max(self._high_bytes, traced_bytes + self._step_bytes)
            if self.is_own_thread:
                self._sample(is_peak=is_peak)
            elif is_peak:
                self._walk()
        finally:
            self._sampling.release()

    def tick(self) -> None:
        """Take a sample; call this every `TICK_S`."""
        with self._sampling:
            self._sample(is_tick=True)
        traced_bytes, step = tracemalloc.get_traced_memory()[0], self._step_bytes
        self._low_bytes, self._high_bytes = traced_bytes - step, traced_bytes + step

    def mark(self, label: Label) -> dict[str, int]:
        """Measure now, label the sample, and return its sizes."""
        with self._sampling:
            self._mapped_state = ()
            self._sample(is_tick=True, is_mark=True)
        sample = self.samples.all[-1]
        sample.is_stage = True
        self.turns.add(label)
        sample.marks[label] += 1
        return dict(sample.sizes)

    def add_capture(self, capture: Capture, time_s: float = 0.0) -> None:
        """Add one end of the trace."""
        assert capture.traced is not None
        self._mapped_bytes = capture.process.mapped_bytes if capture.process else None
        walk = Walk(capture.traced.lines, capture.traced.bytes_by_component)
        sample = self._measured(capture.counts, walk, is_usual=True)
        sample.time_s = time_s
        self._add(sample, self._server.statistics())

    def elapsed_s(self) -> float:
        """Return the time since the trace began, without the pauses for measuring."""
        latest_s = self.samples.all[-1].time_s if self.samples.all else 0.0
        return max(monotonic() - self._began_s - self._paused_s, latest_s)

    def _walk(self, *, is_exempt: bool = False) -> Walk:
        began_s, began_cpu_s = monotonic(), time.thread_time()
        is_exempt |= tracemalloc.get_traced_memory()[0] >= self.peak.record_bytes
        walk = self.peak.walk()
        self._paused_s += monotonic() - began_s
        self._spent_s += 0 if is_exempt else time.thread_time() - began_cpu_s
        return walk

    def _has_time(self, factor: int = 1) -> bool:
        return self._spent_s < factor * (_BUDGET_S + _BUDGET_SHARE * self.elapsed_s())

    def _sample(
        self, *, is_tick: bool = False, is_peak: bool = False, is_mark: bool = False
    ) -> None:
        statistics = self._server.statistics()
        if statistics is None or not tracemalloc.is_tracing():
            return
        counts = Counts.of(statistics, connection_count=self._server.connection_count())
        self.busiest = max(self.busiest, counts, key=_client_count)
        last_pulse, self._pulse = self._pulse, self._server.pulse()
        self._read_mapped(statistics)
        estimate = estimated_bytes(counts)
        unexplained = _unexplained_bytes(estimate)
        nearest = min(
            (self._latest, self._usual),
            key=lambda each: abs(unexplained - each.unexplained_bytes),
        )
        fall_bytes = nearest.unexplained_bytes - unexplained
        # The copies of a single request come and go between two ticks.
        tolerance_bytes = self._step_bytes * (1 if is_tick else 8)
        is_wanted = abs(fall_bytes) >= tolerance_bytes or self._pulse != last_pulse
        if (
            is_mark
            or (is_wanted and self._has_time())
            or (is_peak and not self._continue_peak(nearest, estimate, fall_bytes))
        ):
            sample = self._measured(
                counts, self._walk(is_exempt=is_mark), is_usual=is_tick
            )
        else:
            sizes = self._continued(estimate, nearest, fall_bytes >= tolerance_bytes)
            sample = self._sample_of(counts, sizes, is_measured=False)
        self._add(sample, statistics)

    def _continued(
        self, estimate: Sizes, nearest: _Measurement, is_lower: bool
    ) -> Sizes:
        """Continue the latest walk by the counts, without its temporary objects.

        Args:
            nearest: the walk that explains the traced size best.
            is_lower: whether even that walk saw temporary objects, such as a response.
        """
        offsets = dict(self._latest.offsets)
        fall_bytes = self._latest.unexplained_bytes - _unexplained_bytes(estimate)
        floors = [(c, nearest.offsets[c]) for c in _TRANSIENT_FIRST]
        floors += [(c, 0) for c in _TRANSIENT if is_lower]
        for component, floor in floors:
            gone_bytes = max(min(fall_bytes, offsets[component] - floor), 0)
            offsets[component] -= gone_bytes
            fall_bytes -= gone_bytes
        return {c: estimate[c] + offsets[c] for c in _COMPONENTS}

    def _continue_peak(
        self, last: _Measurement, estimate: Sizes, fall_bytes: int
    ) -> bool:
        """Update the peak by the counts; return False if that takes a walk."""
        walked = last.walk.held
        held = {c: walked[c] + estimate[c] - last.estimate[c] for c in _COMPONENTS}
        is_close = all(abs(held[c] - walked[c]) <= walked[c] // 4 for c in _COMPONENTS)
        if not (is_close and abs(fall_bytes) < self.peak.margin_bytes):
            return False
        self.peak.add(last.walk, held, max(-fall_bytes, 0))
        return True

    def _read_mapped(self, statistics: Any) -> None:
        """Update the resident size, which takes the kernel a few milliseconds."""
        backend = statistics.backend
        state = backend.defragment_count, statistics.store.finished_compact_revision
        if state != self._mapped_state or monotonic() >= self._mapped_due_s:
            began_s = time.thread_time()
            self._mapped_bytes, self._mapped_state = self._server.mapped_bytes(), state
            pause_s = _MAPPED_PAUSE_FACTOR * (time.thread_time() - began_s)
            self._mapped_due_s = monotonic() + pause_s

    def _measured(self, counts: Counts, walk: Walk, is_usual: bool = False) -> Sample:
        """Add what is older than the tracing, and keep the result for estimates."""
        start, estimate = self._start, estimated_bytes(counts)
        older, traced = self._older, walk.held
        is_all_traced = max(older.values()) <= KIB
        freed = _NOTHING if is_all_traced else untraced_frees(start, counts, traced)
        sizes = {c: traced[c] + older[c] - freed[c] for c in _COMPONENTS}
        self._latest = _Measurement(
            walk,
            estimate,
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

    def _add(self, sample: Sample, statistics: Any) -> None:
        last = self.samples.all[-1].sizes if self.samples.all else sample.sizes
        changes = {row: size - last.get(row, 0) for row, size in sample.sizes.items()}
        moved = [
            sample.sizes[r] for r in HEAP_ROWS if abs(changes[r]) > _STEP_BYTES // 4
        ]
        step_bytes = round(_STEP_SHARE * min(moved, default=0))
        self._step_bytes = min(max(step_bytes, _STEP_BYTES), _STEP_BYTES_MAX)
        sample.marks = self.turns.step(statistics, changes, self._server.spans())
        self.samples.add(sample)


def _client_count(counts: Counts) -> int:
    return counts.connection_count + counts.stream_count + counts.watcher_count


def _unexplained_bytes(estimate: Sizes) -> int:
    return tracemalloc.get_traced_memory()[0] - sum(estimate.values())
