"""`TraceEnd`: the memory capture at the start or at the end of a trace."""

import tracemalloc
from dataclasses import replace
from functools import cached_property

from miniet.memory import stacks, tracing
from miniet.memory.capture import Capture
from miniet.memory.traced import Traced


class TraceEnd:
    """A capture whose source text and tracemalloc snapshot are added on first use.

    Adding them is deferred because it is slow while tracing is on.
    """

    sizes: Capture
    """The capture without source text or snapshot."""

    def read_traced(self) -> Traced:
        """Measure the heap, and keep tracemalloc's raw traces in compact form.

        The caller must store the result in `sizes.traced`.
        """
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
