"""Formats sizes, counts and times for reports, and parses them from user input."""

import re
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decimal import Decimal

KIB = 1 << 10
MIB = 1 << 20

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB")
_NUMBER = (
    r"((?:[1-9]\d{0,2}(?:,\d{3}){1,6}|\d(?:_?\d){0,19})(?:\.\d{1,9})?(?:e\+?\d\d?)?)"
)
_SIZE = rf"(?a){_NUMBER}\s*(?:([kmg])i?)?b?"
_COUNT = rf"(?a)([-+]?){_NUMBER}\s*([kmg]?)"
_TERM = r"(?a)(\d+(?:\.\d+)?)\s*(ms|sec|s|min|m|h|d|w)\s*"
_SECONDS = {
    "ms": 0.001, "s": 1, "sec": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400,
    "w": 604_800,
}  # fmt: skip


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
    """Format a number as `105,000`, or with two decimals if not whole: `1.25`."""
    if isinstance(count, int) or count.is_integer():
        return f"{count:,.0f}"
    return f"{count:,.2f}"


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return a count with its noun: `1 key`, `2 entries`."""
    return f"{number(count)} {noun if count == 1 else plural or noun + 's'}"


def percent(share: float) -> str:
    """Format a fraction as a signed percentage: `+3 %`, `-12 %`."""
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


def parse_size(text: str) -> int:
    """Parse bytes: `1024`, `1e6`, `16KiB`, `512Mi`, `1.5G`. All units are binary.

    Raises:
        ValueError: `text` is not a size.
    """
    found = re.fullmatch(_SIZE, text.strip().lower())
    size = _scaled(found[1], found[2], 1024) if found else None
    if size is None:
        raise ValueError(f"{text!r} is not a size; use 1024, 16KiB or 1.5MiB")
    return round(size)


def parse_count(text: str) -> int:
    """Parse a whole number: `1000`, `1,000`, `1_000`, `100k`, `1.5M`, `1e6`.

    Raises:
        ValueError: `text` is not a whole number.
    """
    found = re.fullmatch(_COUNT, text.strip().lower())
    count = _scaled(found[2], found[3], 1000) if found else None
    if found is None or count is None or count != int(count):
        raise ValueError(f"{text!r} is not a whole number; use 1000, 100k or 1e6")
    return -int(count) if found[1] == "-" else int(count)


def parse_seconds(text: str, unit_s: float = 1) -> float:
    """Parse a duration: `500ms`, `5m`, `1h30m`, `7d`, or a number of `unit_s`.

    Raises:
        ValueError: `text` is not a duration.
    """
    words = text.strip().lower()
    if words and not re.sub(_TERM, "", words):
        return sum(float(n) * _SECONDS[unit] for n, unit in re.findall(_TERM, words))
    try:
        if float(words) >= 0:
            return float(words) * unit_s
    except ValueError:
        pass
    raise ValueError(f"{text!r} is not a duration; use 30s, 5m or 1h30m")


def format_seconds(seconds: float) -> str:
    """Return whole seconds as a duration that Go accepts: `90s`, `5m`, `48h`."""
    whole = round(seconds)
    unit = next(unit for unit in "hms" if whole % _SECONDS[unit] == 0)
    return f"{whole // _SECONDS[unit]}{unit}"


def _scaled(number: str, unit: str | None, base: int) -> "Decimal | None":
    """Multiply a number by its unit; None for a decimal that has no unit.

    Such a number is ambiguous: `1.000` means a thousand in many countries.
    """
    from decimal import Decimal  # slow to import, and most callers only format

    if "." in number and "e" not in number and not unit:
        return None
    return Decimal(number.replace(",", "")) * Decimal(base) ** " kmg".index(unit or " ")
