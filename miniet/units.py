"""Write bytes, counts and times as text, the same way in all reports."""

import time

KIB = 1 << 10
MIB = 1 << 20

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB")


def size(count: float) -> str:
    """Return bytes in a suitable unit: `17 B`, `1.0 MiB`, `-3.2 KiB`.

    Sizes are in MiB up to 10,000 MiB, because `2097.0 MiB` is easier to compare with
    other sizes in MiB than `2.0 GiB`.
    """
    unit = 0
    limit = 1000.0
    while abs(count) >= limit and unit < len(_UNITS) - 1:
        count /= 1024
        unit += 1
        limit = 10_000.0 if _UNITS[unit] == "MiB" else 1000.0
    if unit == 0:
        return f"{count:.0f} B"
    return f"{count:.1f} {_UNITS[unit]}"


def rough_size(count: float) -> str:
    """Return an estimate with two significant digits: `290 MiB`, `2.1 GiB`."""
    unit = 0
    while abs(count) >= 995 and unit < len(_UNITS) - 1:
        count /= 1024
        unit += 1
    return f"{float(f'{count:.2g}'):g} {_UNITS[unit]}"


def signed_size(count: float) -> str:
    """Return a difference: `+1.0 MiB`, `-3 B`, `0 B`."""
    return f"{'+' if count > 0 else ''}{size(count)}"


def number(count: float) -> str:
    """Return a number with commas: `105,000`; a fraction has two digits: `1.25`."""
    if isinstance(count, int) or count.is_integer():
        return f"{count:,.0f}"
    return f"{count:,.2f}"


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return a count with its noun: `1 key`, `2 entries`."""
    return f"{number(count)} {noun if count == 1 else plural or noun + 's'}"


def percent(share: float) -> str:
    """Return a share as a percentage with its sign: `+3 %`, `-12 %`."""
    return f"{share * 100:+.0f} %"


def duration(seconds: float) -> str:
    """Return a time in a suitable unit: `42 s`, `10 min`, `3.5 h`."""
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.1f} h"


def utc(time_s: float) -> str:
    """Return seconds since 1970 as `2025-03-01 04:00:00 UTC`."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_s))


def listed(shown: list[str], total: int, separator: str = ", ") -> str:
    """Join the first items of a longer list: `a, b, +998 more`."""
    more = [f"+{total - len(shown):,} more"] if total > len(shown) else []
    return separator.join(shown + more)
