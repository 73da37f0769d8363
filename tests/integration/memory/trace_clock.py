"""Make a trace independent of the machine's speed."""

from math import inf
from unittest.mock import patch

from miniet.trace.tracer.sampler import Sampler


def trace_clock(read_s):
    """Return a context in which `read_s()` is the time of each trace.

    Do not patch the sampler's `monotonic` instead. The sampler subtracts the duration
    of its walks, so it would lose each step that a test takes during one.
    """
    return patch.object(Sampler, "elapsed_s", lambda _: read_s())


def measured_peaks():
    """Return a context in which the sampler takes each walk that a maximum needs.

    Its budget is in CPU time. On a busy machine it can run out, and the summary then
    lacks a component whose temporary objects no count explains.
    """
    return patch("miniet.trace.tracer.sampler._OVERDRAFT", inf)
