"""Skips the tests that read Linux's /proc where there is none, as on macOS."""

from pathlib import Path

import pytest

HAS_PROC = Path("/proc/self").exists()
needs_proc = pytest.mark.skipif(not HAS_PROC, reason="needs Linux's /proc")
