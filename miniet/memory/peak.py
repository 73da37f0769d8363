"""`PeakFinder`: find the moment at which the server's components held the most.

tracemalloc's own peak is one number for the whole process. It includes the caller's
copy of a response, and does not show who held the memory. So the server calls
`steps.checkpoint` wherever its memory can be at a maximum, and the finder attributes
all blocks there if the process has grown enough for a new peak.
"""

import time
import tracemalloc
from collections.abc import Callable, Mapping
from threading import Lock
from types import TracebackType
from typing import Self

from miniet import steps
from miniet.clock import monotonic
from miniet.memory.attribution import owner_of
from miniet.memory.components import Component
from miniet.memory.stacks import Lines, Stack, attribute, current_traces, sizes_by_stack

# A sample takes about a microsecond per block, so a peak must exceed the last one by a
# margin: the largest of these three. The result is too low by at most that margin.
_MARGIN_SHARE = 0.03
_MARGIN_BYTES_PER_BLOCK = 3
_MARGIN_BYTES_MIN = 16 * 1024

# Below its highest size, the process may grow because the server reuses memory that the
# caller has freed. Samples that check this may take this much CPU time.
_RECHECK_S = 1.0
_RECHECK_SHARE = 0.25


class PeakFinder:
    """Watches the checkpoints of all servers in the process during a `with` block.

    Tracing must be on. Servers pause while the finder takes a sample.

    Args:
        on_sample: gets each component's bytes from every sample at a checkpoint.
    """

    def __init__(
        self, on_sample: Callable[[Mapping[Component, int]], None] = lambda _: None
    ) -> None:
        self._on_sample = on_sample
        self.paused_s = 0.0
        """The time that samples have taken."""
        self._sampling = Lock()  # servers on several threads reach checkpoints
        self._owners: dict[Stack, Component | None] = {}
        self._peak: Mapping[Stack, list[int]] = {}
        # Bytes of the components: at the start, and at the peak.
        self._start_bytes = self._peak_bytes = 0
        # Traced bytes of the process: the lowest since the last sample; the rise above
        # that which could be a new peak; and the size that always deserves a sample.
        self._low_bytes = self._rise_bytes = self._record_bytes = 0
        self._began_s = time.process_time()
        self._recheck_s = 0.0

    def __enter__(self) -> Self:
        self._sample(is_first=True)
        steps.add_observer(self._check)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        steps.remove_observer(self._check)

    def lines(self) -> Lines:
        """Return what each line of each component held at the peak."""
        return attribute(self._peak)[0]

    def measure(self) -> dict[Component, int]:
        """Take a sample now, and return each component's traced bytes."""
        with self._sampling:
            return self._sample()

    def _check(self) -> None:
        traced_bytes = tracemalloc.get_traced_memory()[0]
        if traced_bytes < self._low_bytes:
            self._low_bytes = traced_bytes
        if traced_bytes < self._low_bytes + self._rise_bytes:
            return
        # Never wait: a finalizer may reach a checkpoint in the middle of a sample.
        if not self._sampling.acquire(blocking=False):
            return
        try:
            if traced_bytes >= self._record_bytes:
                self._on_sample(self._sample())
            else:
                self._recheck()
        finally:
            self._sampling.release()

    def _recheck(self) -> None:
        allowed_s = _RECHECK_S + _RECHECK_SHARE * (time.process_time() - self._began_s)
        if self._recheck_s < allowed_s:
            began_s = time.thread_time()
            self._on_sample(self._sample())
            self._recheck_s += time.thread_time() - began_s

    def _sample(self, *, is_first: bool = False) -> dict[Component, int]:
        began_s = monotonic()
        traces = current_traces()
        block_count, sizes = len(traces), sizes_by_stack(traces)
        del traces
        held = self._by_component(sizes)
        held_bytes = sum(held.values())
        if is_first:
            self._start_bytes = held_bytes
        if held_bytes >= self._peak_bytes:
            self._peak, self._peak_bytes = sizes, held_bytes
        del sizes
        margin_bytes = max(
            round(_MARGIN_SHARE * (self._peak_bytes - self._start_bytes)),
            _MARGIN_BYTES_PER_BLOCK * block_count,
            _MARGIN_BYTES_MIN,
        )
        self._low_bytes = tracemalloc.get_traced_memory()[0]
        self._rise_bytes = self._peak_bytes - held_bytes + margin_bytes
        self._record_bytes = max(self._record_bytes, self._low_bytes + margin_bytes)
        self.paused_s += monotonic() - began_s
        return held

    def _by_component(self, sizes: Mapping[Stack, list[int]]) -> dict[Component, int]:
        owners, held = self._owners, dict.fromkeys(Component, 0)
        for stack in sizes.keys() - owners.keys():
            owner = owner_of(stack)
            owners[stack] = owner[0] if owner else None
        for stack, blocks in sizes.items():
            if component := owners[stack]:
                held[component] += sum(blocks)
        return held
