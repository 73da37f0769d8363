"""`TraceEnd`: the capture at one end of a trace, analysed when it is read."""

import tracemalloc
from dataclasses import replace
from functools import cached_property

from miniet.memory import stacks, tracing
from miniet.memory.capture import Capture
from miniet.memory.traced import Traced


class TraceEnd:
    """Defers quoting and packing, which are slow while tracing is on."""

    sizes: Capture
    """The capture without source text and snapshot."""

    def read_traced(self) -> Traced:
        """Measure the heap for `sizes`, and keep the raw traces in compact form."""
        traced, traces = tracing.read_sizes()
        self._traces = stacks.interned(traces)
        return traced

    def snapshot(self) -> tracemalloc.Snapshot:
        """Return the standard snapshot, which shares the raw traces."""
        assert self.sizes.traced is not None
        traces = stacks.without_measurement(self._traces)
        return tracemalloc.Snapshot(traces, self.sizes.traced.frame_count)

    @cached_property
    def capture(self) -> Capture:
        """The complete capture."""
        assert self.sizes.traced is not None
        traced = tracing.with_details(self.sizes.traced, self._traces)
        return replace(self.sizes, traced=traced)
