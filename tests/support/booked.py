"""Measures the memory that a workload retains, attributed to components."""

import gc
from collections.abc import Callable
from dataclasses import replace

from miniet.common import protowire
from miniet.memory import stacks, tracing
from miniet.memory.components import Component
from miniet.memory.traced import Traced


def growth(load: Callable[[], object]) -> Traced:
    """Run `load`, and return the memory that it allocated and did not free.

    Earlier allocations are not traced. The return value of `load` stays alive until the
    memory has been measured.
    """
    gc.collect()
    tracing.start()
    try:
        kept = load()
        # Clear this process-wide cache, because its size depends on earlier tests.
        protowire._upper.cache_clear()
        gc.collect()
        found, traces = tracing.read_sizes()
        del kept
    finally:
        tracing.stop()
    found = tracing.with_details(found, traces)
    # Subtract the allocations of pytest-xdist, whose thread can receive or rebuild a
    # list of tests at any time. Take them from the same snapshot as the total.
    snapshot = stacks.unpack(found.packed_snapshot, found.frame_count)
    runner_bytes = sum(
        each.size
        for each in snapshot.statistics("filename")
        if any(name in each.traceback[0].filename for name in ("/xdist/", "/execnet/"))
    )
    return replace(found, other_bytes=max(found.other_bytes - runner_bytes, 0))


def share(found: Traced, component: Component) -> float:
    """Return the fraction of all traced bytes that is attributed to a component."""
    return found.bytes_by_component[component] / found.total_bytes
