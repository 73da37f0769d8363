"""Helpers for tests that read Linux's /proc, which other systems lack."""

from pathlib import Path

import pytest

HAS_PROC = Path("/proc/self").exists()
needs_proc = pytest.mark.skipif(not HAS_PROC, reason="needs Linux's /proc")


def most_resident(touch_and_measure):
    """Return the highest of three measurements of a file's resident pages.

    The kernel may reclaim a clean page at any time, even one that was just read.
    """
    return max(touch_and_measure() for _ in range(3))
