"""`Clock`: the core gets the time from this object, never from the machine.

The rest of the server reads the machine's clocks with `monotonic` and `time` from this
module. The standard library's functions are not safe to use, because an embedded server
shares its process with tests that may patch them with freezegun or a mock.
"""

import sys
import time as _time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from numbers import Real
from typing import Protocol

_NS = 10**9
_TICKS_PER_S = 1 << 20
"""`MovableClock` rounds the time that it was advanced by down to ticks of this many per
second. The number is a power of two, so that advancing by whole seconds causes no
floating-point rounding error."""
ADVANCED_S_MAX = 1e11
"""How far a `MovableClock` may be advanced in total between resets: about 3,000 years.
The clock's value is a float, which is still precise to 15 microseconds at this limit.
Far beyond it, adding a lease's TTL would no longer change the value."""

monotonic: Callable[[], float]
"""`time.monotonic`, unaffected by patches."""
_realtime: Callable[[], float]

if sys.platform == "win32":
    monotonic, _realtime = _time.monotonic, _time.time
else:
    # On macOS, `time.monotonic` and event loops use CLOCK_UPTIME_RAW.
    _MONOTONIC = getattr(_time, "CLOCK_UPTIME_RAW", _time.CLOCK_MONOTONIC)
    monotonic = partial(_time.clock_gettime, _MONOTONIC)
    _realtime = partial(_time.clock_gettime, _time.CLOCK_REALTIME)


def time() -> float:
    """Return `time.time()`, unaffected by patches."""
    # The time-machine library also patches `clock_gettime`, so get the real time from
    # its escape hatch.
    hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if hatch is not None and hatch.is_travelling():
        return float(hatch.time.time())
    return _realtime()


class Clock(Protocol):
    """A source of time, in seconds."""

    def monotonic_s(self) -> float:
        """Return seconds since some fixed moment; the value never decreases."""
        ...

    def unix_s(self) -> float:
        """Return seconds since 1970 UTC; may jump when the machine's clock is set."""
        ...


class SystemClock:
    """The machine's clocks."""

    monotonic_s = staticmethod(monotonic)
    unix_s = staticmethod(time)


class ManualClock:
    """A clock that only moves when `advance` is called; for tests and simulation."""

    def __init__(self, monotonic_s: float = 0.0, unix_s: float = 1_600_000_000.0):
        self._monotonic_s = monotonic_s
        self._unix_s = unix_s

    def advance(self, seconds: float) -> None:
        """Move the clock forward by `seconds` (0 or more)."""
        if seconds < 0:
            raise ValueError(f"cannot move the clock backward: {seconds}")
        self._monotonic_s += seconds
        self._unix_s += seconds

    def monotonic_s(self) -> float:
        return self._monotonic_s

    def unix_s(self) -> float:
        return self._unix_s


class MovableClock:
    """The clock of leases, automatic compaction, auth tokens and watch progress.

    It also times the 30 s for which a leader keeps its raft log after sending a
    snapshot. Raft, request timeouts and database commits use the system clock. So
    advancing this clock makes no request fail, and a frozen server still commits.
    """

    def __init__(self, *, is_frozen: bool) -> None:
        self._is_frozen = is_frozen
        self._offset_ns = 0
        self.reset()

    def reset(self) -> None:
        """Resynchronize `unix_s` with the system's date; `monotonic_s` is unchanged."""
        self._epoch_s = time() - self.monotonic_s()
        self.advanced_s = 0.0
        """The sum of the jumps since the last reset."""

    def advance(self, seconds: float) -> None:
        self._offset_ns += round(seconds * _NS)
        self.advanced_s += seconds

    def monotonic_s(self) -> float:
        offset_s = self._offset_ns * _TICKS_PER_S // _NS / _TICKS_PER_S
        return offset_s + (0 if self._is_frozen else monotonic())

    def unix_s(self) -> float:
        return self._epoch_s + self.monotonic_s()


def to_seconds(seconds: object, name: str = "seconds") -> float:
    """Convert a number or timedelta to seconds; it must be finite and at least 0."""
    if isinstance(seconds, timedelta):
        seconds = seconds.total_seconds()
    if not isinstance(seconds, Real):
        raise TypeError(f"{name} must be a number, not {seconds!r}")
    if seconds < 0 or not seconds <= sys.float_info.max:  # the latter also for NaN
        raise ValueError(f"{name} must be finite and at least 0, not {seconds}")
    return float(seconds)


def to_jump(seconds: object, advanced_s: float) -> float:
    """Convert the argument of `advance` for a clock that has moved by `advanced_s`."""
    jump_s = to_seconds(seconds)
    if advanced_s + jump_s > ADVANCED_S_MAX:
        raise ValueError(
            f"cannot advance the clock by {jump_s:g} s: it has already moved by "
            f"{advanced_s:g} s, and the limit is {ADVANCED_S_MAX:g} s between resets"
        )
    return jump_s
