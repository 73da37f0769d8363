"""Let a test decide how much time has passed in a trace."""

from unittest.mock import patch

from miniet.trace.sampler import Sampler


def trace_clock(read_s):
    """Return a context in which `read_s()` is the time of each trace.

    Do not patch the sampler's `monotonic` instead. The sampler subtracts the duration
    of its walks, so it would lose each step that a test takes during one.
    """
    return patch.object(Sampler, "elapsed_s", lambda _: read_s())
