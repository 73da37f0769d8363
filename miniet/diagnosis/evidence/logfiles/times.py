"""Reads the time formats of logs. A time without a zone is taken as UTC."""

import re
from contextlib import suppress
from datetime import UTC, datetime

_MONTHS = (
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
)  # fmt: skip
_ISO = re.compile(
    r"(\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?)(?: ?(Z|[-+]\d\d:?\d\d))?"
)
_SYSLOG = re.compile(
    rf"({'|'.join(_MONTHS)}) +(\d\d?) (\d\d):(\d\d):(\d\d)(?:\.\d+)?(?: (\d{{4}})\b)?"
)
"""Matches `Mar  1 04:00:00`, optionally followed by the year as in `dmesg -T`."""
_UNIX = re.compile(r"\s*(\d{10}(?:\.\d+)?|\d\.\d+e\+09)(?!\S)")
_UPTIME = re.compile(r"\[ *(\d+\.\d+)\]")
_LEAP_YEAR_S = datetime(2000, 1, 1, tzinfo=UTC).timestamp()


def seconds(stamp: str | float, near_s: float | None = None) -> float | None:
    """Return the Unix time in seconds of a number, or of the last time in a text.

    Return None if the text has no timestamp.

    Args:
        near_s: a Unix time that determines the year, if the text has none.
    """
    if not isinstance(stamp, str):
        return float(stamp)
    with suppress(ValueError):
        return _timestamp(datetime.fromisoformat(stamp))
    with suppress(ValueError):
        if times := _ISO.findall(stamp):
            text = "".join(times[-1]).replace("/", "-")
            return _timestamp(datetime.fromisoformat(text))
    if found := _SYSLOG.search(stamp):
        if found[6]:
            return _in_year(found, int(found[6]))
        return _nearest(found, near_s) if near_s else None
    found = _UNIX.match(stamp)
    return float(found[1]) if found else None


def clock_s(stamp: str | float) -> float:
    """Return a time that is comparable only within one log; 0 if there is none.

    The timestamp may lack a year, or be the kernel's seconds since boot.
    """
    uptime = _UPTIME.search(str(stamp))
    return seconds(stamp, _LEAP_YEAR_S) or (float(uptime[1]) if uptime else 0)


def without_year(stamp: str | float) -> str:
    """Return a text's timestamp if it lacks the year; otherwise an empty string."""
    found = isinstance(stamp, str) and _SYSLOG.search(stamp)
    return found[0] if found and not found[6] else ""


def _nearest(found: re.Match[str], near_s: float) -> float | None:
    try:
        year = datetime.fromtimestamp(near_s, UTC).year
    except ValueError, OverflowError, OSError:
        return None
    times = filter(None, (_in_year(found, year + n) for n in (-1, 0, 1)))
    return min(times, key=lambda time_s: abs(time_s - near_s), default=None)


def _in_year(found: re.Match[str], year: int) -> float | None:
    day, hour, minute, second = map(int, found.groups()[1:5])
    try:
        month = _MONTHS.index(found[1]) + 1
        return datetime(year, month, day, hour, minute, second, tzinfo=UTC).timestamp()
    except ValueError:
        return None


def _timestamp(moment: datetime) -> float:
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
