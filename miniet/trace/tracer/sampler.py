"""`Sampler`: track the size of each component of a server while it is traced.

The sampler takes a sample every `TICK_S` seconds (a *tick*). It also checks at each
`steps.checkpoint` whether an extra sample is due. One is due after a server event such
as a compaction, or if the *traced size* (tracemalloc's total for the process) suggests
a new maximum.

A sample is either measured or estimated. A measurement (a *walk*) attributes every
traced memory block to a component, and takes one or two microseconds per block. Most
samples are estimated, which is cheaper: they add the change in the server's object
counts to the last walk.

An estimate has two sources of error: the assumed size of the counted objects, and any
rise in the traced size that no count explains. If the error could affect a maximum, the
sampler walks again. If the CPU budget does not allow a walk, `Peak` records the error
bounds, and the maximum is printed as an estimate.

Loops that run for each sample use comparisons instead of `min` and `max`, here and in
`Peak`. Those functions allocate, and each allocation is slow under tracemalloc.
"""

import tracemalloc
from collections import Counter
from collections.abc import Mapping
from threading import Lock, get_ident
from time import thread_time

from miniet.clock import monotonic
from miniet.common.units import KIB, MIB
from miniet.memory import stacks
from miniet.memory.capture import Capture
from miniet.memory.compare import untraced_bytes, untraced_frees
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import error_bytes_max, estimated_bytes
from miniet.trace.data.marks import DEFRAGMENTATION, RESPONSE, Mark
from miniet.trace.data.peak import DESIRED, REQUIRED, Bounds, Peak
from miniet.trace.data.samples import FILE, HEAP, IN_USE, MAPPED, Sample, Samples
from miniet.trace.tracer.counters import Counters

TICK_S = 0.1
_STEP_SHARE, _STEP_BYTES = 0.02, 32 * KIB
"""A new sample is due once a component may exceed its maximum so far by `_STEP_SHARE`
of its growth since the start, plus `_STEP_BYTES`."""
_SPIKE_BYTES = 4 * MIB
"""A change this large in the traced size triggers a sample, even if it cannot be a
maximum."""
_VIEW_BYTES_MAX = 1300 * KIB
"""Maximum memory of a backend scan: two batches of 1,024 key and value memoryviews."""
_BUDGET_S, _BUDGET_SHARE = 0.05, 0.03
"""The CPU time that scans of all traced blocks (walks) may use: `_BUDGET_S` seconds,
plus `_BUDGET_SHARE` of the server's own CPU time."""
_OVERDRAFT = 12
"""Factor by which the CPU budget for measuring all traced blocks may be exceeded, to
avoid reporting a maximum as an estimate."""
_MAPPED_PAUSE_FACTOR = 50
"""After reading the backend's resident size, wait this many times as long as the read
took before reading it again."""

_SERVER, _WATCH = Component.SERVER, Component.WATCH
_TEMPORARY = (Component.BACKEND, Component.ENGINE, Component.WAL, _SERVER, _WATCH)
"""The components that hold temporary objects, the shortest-lived first."""
_ROWS = {component: component.label for component in Component}


class Sampler:
    """Samples the size of each component over time.

    Create and use it on the server's thread. Only `check` may run on other threads.

    Args:
        start: a traced capture that was just taken.
    """

    def __init__(self, server: Counters, start: Capture) -> None:
        assert start.traced is not None
        self.samples = Samples()
        self.marks: dict[tuple[str, bool], Mark] = {}
        self._server, self._start, self._older = server, start, untraced_bytes(start)
        self._thread, self._sampling = get_ident(), Lock()
        self._began_s, self._began_cpu_s = monotonic(), thread_time()
        self._paused_s = self._spent_s = 0.0
        self._mapped_due_s = self._began_s + TICK_S  # `start` has a fresh reading
        self._mapped_bytes = start.process.mapped_bytes if start.process else None
        self._events = server.events
        # Names of the server events that were sampled since the last periodic sample.
        # Until the next periodic sample, a repeat of such an event triggers no extra
        # one.
        self._recent: set[str] = set()
        self._idle_offsets: Mapping[Component, int] = {}
        first = self._measure(start.counts, start.traced.lines)
        first.time_s, self._idle_offsets = 0.0, dict(self._offsets)
        self.peak = Peak(first, start.traced.lines)
        self._idle_state: object = None
        self._idle_bytes = self._ebb_bytes = _traced_bytes()
        self._add(first, _exact(first), {})

    @property
    def is_own_thread(self) -> bool:
        """Whether the caller is on the server's thread."""
        return get_ident() == self._thread

    def check(self) -> None:
        """Take a sample if one is needed. This is called at every checkpoint."""
        # Never wait for the lock: a finalizer may reach a checkpoint in the middle of a
        # sample.
        if not (self.is_own_thread and self._sampling.acquire(False)):
            return
        try:
            if self._is_due():
                self._sample()
        finally:
            self._sampling.release()

    def tick(self, label: str = "") -> dict[str, int]:
        """Take a sample, and return its sizes.

        With a `label`, measure every traced block instead of estimating, and label the
        sample.
        """
        with self._sampling:
            self._server.poll()
            self._sample(is_tick=True, label=label)
            self._recent.clear()
        return dict(self.samples.all[-1].sizes)

    def end(self, capture: Capture, time_s: float) -> None:
        """Add the final sample, from the capture at the end of the trace."""
        assert capture.traced is not None
        self._mapped_bytes = capture.process.mapped_bytes if capture.process else None
        sample = self._measure(capture.counts, capture.traced.lines)
        sample.time_s = time_s
        self._add(sample, _exact(sample), capture.traced.lines)

    def elapsed_s(self) -> float:
        """Return the time since the trace began, without the pauses for measuring."""
        latest_s = self.samples.all[-1].time_s if self.samples.all else 0.0
        return max(monotonic() - self._began_s - self._paused_s, latest_s)

    def _is_due(self) -> bool:
        server, traced_bytes = self._server, _traced_bytes()
        if server.poll():
            return True
        if server.events is not self._events and self._new_events() - self._recent:
            return True
        if server.is_idle and not server.has_own_process:
            moved_bytes = traced_bytes - server.arriving_bytes() - self._idle_bytes
            if abs(moved_bytes) > _STEP_BYTES:
                if server.state() != self._idle_state:
                    return True
                # The server has not changed since the last sample, so the calling code
                # caused the change.
                self._other_bytes += moved_bytes
                self._set_thresholds()
        # Lower the upper sampling threshold when the traced size falls. Otherwise one
        # component could grow into the freed memory without triggering a sample.
        if traced_bytes < self._ebb_bytes:
            self._high_bytes -= self._ebb_bytes - traced_bytes
            self._ebb_bytes = traced_bytes
        return not self._low_bytes < traced_bytes < self._high_bytes

    def _new_events(self) -> set[str]:
        events = self._server.events
        return {name for name in events if events[name] > self._events[name]}

    def _has_time(self, factor: int = 1) -> bool:
        served_s = thread_time() - self._began_cpu_s - self._spent_s
        return self._spent_s < factor * (_BUDGET_S + _BUDGET_SHARE * served_s)

    def _sample(self, *, is_tick: bool = False, label: str = "") -> None:
        if not tracemalloc.is_tracing():
            return
        counts, events = self._server.counts(), self._new_events()
        if label or DEFRAGMENTATION in events or monotonic() >= self._mapped_due_s:
            self._read_mapped()
        # Right after a defragmentation, the new backend file is not mapped yet. So read
        # its resident size again at the next sample.
        if DEFRAGMENTATION in events:
            self._mapped_due_s = 0.0
        sample, bounds, rise_bytes = self._continue(counts)
        lines: stacks.Lines = {}
        if label or self._wants_walk(sample, bounds, is_tick):
            lines = self._walk(is_exempt=bool(label))
            sample = self._measure(counts, lines)
            bounds = _exact(sample)
        elif self.peak.is_in_doubt(bounds, REQUIRED):
            self.peak.unattributed_bytes = max(self.peak.unattributed_bytes, rise_bytes)
        self._recent |= events - {DEFRAGMENTATION, RESPONSE}
        self._add(sample, bounds, lines, label)

    def _wants_walk(self, sample: Sample, bounds: Bounds, is_tick: bool) -> bool:
        peak, (least, most) = self.peak, bounds[HEAP]
        if peak.is_in_doubt(bounds, REQUIRED) or peak.has_outgrown_lines(sample):
            return self._has_time(_OVERDRAFT)
        is_stale = is_tick and most - least + self._idle_rise_bytes > _STEP_BYTES
        return self._has_time() and (is_stale or peak.is_in_doubt(bounds, DESIRED))

    def _read_mapped(self) -> None:
        began_s = thread_time()
        self._mapped_bytes = self._server.mapped_bytes()
        self._mapped_due_s = monotonic() + _MAPPED_PAUSE_FACTOR * (
            thread_time() - began_s
        )

    def _walk(self, *, is_exempt: bool) -> stacks.Lines:
        began_s, began_cpu_s = monotonic(), thread_time()
        lines = stacks.attribute(stacks.sizes_by_stack(stacks.current_traces()))[0]
        self._paused_s += monotonic() - began_s
        self._spent_s += 0 if is_exempt else thread_time() - began_cpu_s
        return lines

    def _measure(self, counts: Counts, lines: stacks.Lines) -> Sample:
        """Return a sample from the measured `lines`; base later estimates on it."""
        server, older, estimate = self._server, self._older, estimated_bytes(counts)
        traced = {c: sum(line.bytes for line in lines[c]) for c in _ROWS}
        freed = untraced_frees(self._start, counts, traced)
        sizes = {c: traced[c] + older[c] - freed[c] for c in _ROWS}
        # For each component, its measured bytes minus the estimate from its object
        # counts. Later estimates are corrected by this difference.
        self._offsets = {c: sizes[c] - estimate[c] for c in _ROWS}
        # Traced bytes of the rest of the process: the calling code, libraries and this
        # trace.
        self._other_bytes = _traced_bytes() - sum(sizes.values())
        self._walked, self._streamed_total = counts, server.streamed_total()
        self._copied_total, self._idle_rise_bytes = server.copied_bytes_total(), 0
        self._overlapped_bytes = server.overlapped_bytes
        self._other_bytes -= server.arriving_bytes()
        if server.is_idle:
            self._idle_offsets = dict(self._offsets)
        sample = self._sample_of(counts, sizes)
        sample.is_walked = True
        sample.is_measured = all(
            older[c] - freed[c] <= max(sizes[c] // 20, 16 * KIB) for c in _ROWS
        )
        return sample

    def _continue(self, counts: Counts) -> tuple[Sample, Bounds, int]:
        """Estimate a sample from the counts, without measuring the traced blocks.

        Returns:
            The sample, the lower and upper bounds of its sizes, and the rise in traced
            bytes that is attributed to no component.
        """
        server, estimate = self._server, estimated_bytes(counts)
        errors = error_bytes_max(self._walked, counts)
        rise_bytes = self._rise_bytes(
            counts, sum(estimate.values()), sum(errors.values())
        )
        sizes = {c: estimate[c] + self._offsets[c] for c in _ROWS}
        holders = server.holders()
        unseen = dict.fromkeys(holders, rise_bytes)
        hidden_bytes = self._hidden_bytes()
        unseen[_SERVER] += hidden_bytes
        if _WATCH in holders and Component.BACKEND in holders:
            # A backend scan may be running while watch events are being freed. The two
            # can cancel out in tracemalloc's total, so assume that the scan's
            # memoryviews have their maximum size.
            unseen[Component.BACKEND] = max(
                _VIEW_BYTES_MAX - sizes[Component.BACKEND], 0
            )
        # Raise the upper bounds of the keyIndex and the leases by the unexplained
        # memory that stays allocated while the server is idle. One of their hash tables
        # may have grown.
        lasting_bytes = max(self._idle_rise_bytes, 0) + rise_bytes * server.is_idle
        for c in (Component.MVCC, Component.LEASE):
            if errors[c] and c not in holders:
                unseen[c] = max(min(lasting_bytes, sizes[c] // 4) - errors[c], 0)
        bounds = {
            row: (sizes[c] - errors[c], sizes[c] + errors[c] + unseen.get(c, 0))
            for c, row in _ROWS.items()
        }
        total, error = sum(sizes.values()), sum(errors.values())
        bounds[HEAP] = total - error, total + error + rise_bytes + hidden_bytes
        # If the server has its own process, attribute the unexplained rise to the most
        # likely component. In a shared process, the calling code may have caused the
        # rise.
        if server.has_own_process:
            sizes[holders[0]] += rise_bytes
        return self._sample_of(counts, sizes), bounds, rise_bytes

    def _hidden_bytes(self) -> int:
        """Return how many bytes of server growth tracemalloc's total may not show.

        If the client shares the server's process, it frees each request after sending
        it. In the total, those frees cancel out the server's allocations.
        """
        if self._server.is_idle or self._server.has_own_process:
            self._overlapped_bytes = self._server.overlapped_bytes
        sent_bytes = self._server.overlapped_bytes - self._overlapped_bytes
        return min(sent_bytes, max(self._other_bytes + self._idle_rise_bytes, 0))

    def _rise_bytes(self, counts: Counts, counted_bytes: int, error_bytes: int) -> int:
        """Return the rise in traced bytes that no component accounts for.

        This also updates `_offsets`, the corrections that are added to each component's
        estimate. The update covers the temporary objects that were allocated or freed
        since the last sample.
        """
        server, offsets = self._server, self._offsets
        kept = dict.fromkeys(_TEMPORARY, 0)
        if counts.stream_count and offsets[_SERVER] > 4 * _STEP_BYTES:
            unsent_bytes = server.unsent_bytes() - counts.response_in_flight_bytes
            kept[_SERVER] = max(unsent_bytes, 0)
        if server.is_idle:  # all requests have freed their temporary objects
            for c in _TEMPORARY:
                offsets[c] = min(offsets[c], self._idle_offsets[c] + kept[c])
        known_bytes = counted_bytes + sum(offsets.values()) + self._other_bytes
        known_bytes += server.arriving_bytes()
        rise_bytes = _traced_bytes() - known_bytes - self._idle_rise_bytes
        copied_total = server.copied_bytes_total()
        copied_bytes = min(copied_total - self._copied_total, max(rise_bytes, 0))
        self._copied_total = copied_total
        if not server.is_idle:
            offsets[_SERVER] += copied_bytes
            rise_bytes -= copied_bytes
        for c in _TEMPORARY:
            if rise_bytes >= 0:
                break
            gone_bytes = max(min(-rise_bytes, offsets[c] - kept[c]), 0)
            offsets[c] -= gone_bytes
            rise_bytes += gone_bytes
        # Do not attribute to the server a rise that remains while it is idle. Such a
        # rise is an estimation error, or belongs to the calling code. The `if` below
        # makes an exception for a rise that could be in connection buffers.
        idle_bytes = rise_bytes if server.is_idle else min(rise_bytes, 0)
        if (
            server.has_own_process
            or server.streamed_total() != self._streamed_total
            or counts.connection_count > self._walked.connection_count
        ):
            idle_bytes = min(idle_bytes, max(error_bytes - self._idle_rise_bytes, 0))
        self._idle_rise_bytes += idle_bytes
        return rise_bytes - idle_bytes

    def _sample_of(self, counts: Counts, sizes: Mapping[Component, int]) -> Sample:
        rows = {row: sizes[c] if sizes[c] > 0 else 0 for c, row in _ROWS.items()}
        rows[HEAP] = sum(rows.values())
        # Adding 0 copies the int. If the sample kept the backend's own int alive, its
        # memory would be attributed to the backend.
        rows[FILE] = counts.backend_size_bytes + 0
        rows[IN_USE] = counts.backend_in_use_bytes + 0
        if self._mapped_bytes is not None:
            rows[MAPPED] = self._mapped_bytes
        return Sample(self.elapsed_s(), rows, False)

    def _add(
        self, sample: Sample, bounds: Bounds, lines: stacks.Lines, label: str = ""
    ) -> None:
        last, self._events = self._events, self._server.events
        if last is not self._events:
            for name, count in (Counter(self._events) - Counter(last)).items():
                self._mark(sample, Mark(name), count)
        if label:
            self._mark(sample, Mark(label, is_own=True), 1)
        self.samples.add(sample)
        self.peak.add(sample, bounds, lines)
        self._bounds = bounds
        self._set_thresholds()

    def _mark(self, sample: Sample, new: Mark, count: int) -> None:
        mark = self.marks.setdefault((new.name, new.is_own), new)
        mark.count += count
        sample.marks[mark] += count

    def _set_thresholds(self) -> None:
        """Set the bounds on tracemalloc's total that trigger the next sample."""
        peak, traced_bytes, requests = self.peak, _traced_bytes(), _ROWS[_SERVER]
        rows = [HEAP, *map(_ROWS.__getitem__, self._server.holders())]
        room_bytes = min(
            peak.least[row]
            - self._bounds[row][1]
            + round(_STEP_SHARE * peak.rise_bytes(row))
            for row in rows
        )
        self._high_bytes = traced_bytes + min(
            max(room_bytes, 0) + _STEP_BYTES, _SPIKE_BYTES
        )
        self._low_bytes = traced_bytes - _SPIKE_BYTES
        self._ebb_bytes = traced_bytes - self._bounds[requests][0]
        self._idle_state = self._server.state() if self._server.is_idle else None
        if self._server.is_idle:
            self._idle_bytes = traced_bytes - self._server.arriving_bytes()


def _exact(sample: Sample) -> Bounds:
    return {row: (size, size) for row, size in sample.sizes.items() if row != MAPPED}


def _traced_bytes() -> int:
    return tracemalloc.get_traced_memory()[0]
