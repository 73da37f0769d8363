"""`TraceEnd`: the capture at the start or end of a trace, completed on first use."""

import tracemalloc
from dataclasses import replace
from functools import cached_property

from miniet.memory import stacks, tracing
from miniet.memory.capture import Capture
from miniet.memory.traced import Traced


class TraceEnd:
    """Defers adding source text and the snapshot, which is slow while tracing is on."""

    sizes: Capture
    """The capture without source text or snapshot."""

    def read_traced(self) -> Traced:
        """Measure the heap for `sizes`, and keep the raw traces in compact form."""
        traced, traces = tracing.read_sizes()
        self._traces = stacks.interned(traces)
        return traced

    def snapshot(self) -> tracemalloc.Snapshot:
        """Return a `tracemalloc.Snapshot`, which shares the raw traces."""
        assert self.sizes.traced is not None
        traces = stacks.without_measurement(self._traces)
        return tracemalloc.Snapshot(traces, self.sizes.traced.frame_count)

    @cached_property
    def capture(self) -> Capture:
        """The capture with source text and snapshot."""
        assert self.sizes.traced is not None
        traced = tracing.with_details(self.sizes.traced, self._traces)
        return replace(self.sizes, traced=traced)
