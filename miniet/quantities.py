"""Parses sizes, counts and durations as people type them."""

import re
from decimal import Decimal

_NUMBER = (
    r"((?:[1-9]\d{0,2}(?:,\d{3}){1,6}|\d(?:_?\d){0,19})(?:\.\d{1,9})?(?:e\+?\d\d?)?)"
)
_SIZE = re.compile(rf"{_NUMBER}\s*(?:([kmg])i?)?b?", re.ASCII)
_COUNT = re.compile(rf"([-+]?){_NUMBER}\s*([kmg]?)", re.ASCII)
_TERM = re.compile(r"(\d+(?:\.\d+)?)\s*(ms|sec|s|min|m|h|d|w)\s*", re.ASCII)
_SECONDS = {
    "ms": 0.001, "s": 1, "sec": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400,
    "w": 604_800,
}  # fmt: skip


def parse_size(text: str) -> int:
    """Parse bytes: `1024`, `1e6`, `16KiB`, `512Mi`, `1.5G`. All units are binary.

    Raises:
        ValueError: `text` is not a size.
    """
    found = _SIZE.fullmatch(text.strip().lower())
    size = _scaled(found[1], found[2], 1024) if found else None
    if size is None:
        raise ValueError(f"{text!r} is not a size; use 1024, 16KiB or 1.5MiB")
    return round(size)


def parse_count(text: str) -> int:
    """Parse a whole number: `1000`, `1,000`, `1_000`, `100k`, `1.5M`, `1e6`.

    Raises:
        ValueError: `text` is not a whole number.
    """
    found = _COUNT.fullmatch(text.strip().lower())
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
    if words and not _TERM.sub("", words):
        return sum(float(n) * _SECONDS[unit] for n, unit in _TERM.findall(words))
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


def _scaled(number: str, unit: str | None, base: int) -> Decimal | None:
    """Apply a unit; None for `1.000`, which is a thousand in many countries."""
    if "." in number and "e" not in number and not unit:
        return None
    return Decimal(number.replace(",", "")) * Decimal(base) ** " kmg".index(unit or " ")
