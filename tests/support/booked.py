"""What a load leaves behind, by the component to which it is booked."""

import gc
from collections.abc import Callable
from dataclasses import replace

from miniet import protowire
from miniet.memory import stacks, tracing
from miniet.memory.components import Component
from miniet.memory.traced import Traced


def growth(load: Callable[[], object]) -> Traced:
    """Carry out `load` and book what it allocated and is still there.

    What was there before is not traced. What `load` returns is kept until the end.
    """
    gc.collect()
    tracing.start()
    try:
        kept = load()
        # This cache belongs to the process; earlier tests decide when it is resized.
        protowire._upper.cache_clear()
        gc.collect()
        found, traces = tracing.read_sizes()
        del kept
    finally:
        tracing.stop()
    found = tracing.with_details(found, traces)
    # At any time, a thread of pytest-xdist can receive or rebuild a list of tests.
    # Its bytes must come from the same snapshot as the total.
    snapshot = stacks.unpack(found.packed_snapshot, found.frame_count)
    runner_bytes = sum(
        each.size
        for each in snapshot.statistics("filename")
        if any(name in each.traceback[0].filename for name in ("/xdist/", "/execnet/"))
    )
    return replace(found, other_bytes=max(found.other_bytes - runner_bytes, 0))


def share(found: Traced, component: Component) -> float:
    """Return the part of all traced bytes that is booked to a component."""
    return found.bytes_by_component[component] / found.total_bytes
