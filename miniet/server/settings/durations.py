"""Parsers for durations in Go's format, such as `1h30m` or `100ms`."""

import re

NS_PER_S = 1_000_000_000
COMPACTION_MODES = ("periodic", "revision")

_UNIT_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,  # micro sign
    "μs": 1_000,  # Greek mu
    "ms": 1_000_000,
    "s": NS_PER_S,
    "m": 60 * NS_PER_S,
    "h": 3600 * NS_PER_S,
}

_PART = re.compile(r"([0-9]*)(?:\.([0-9]*))?([^0-9.]*)")

_INT64_MAX = 2**63 - 1


def parse_duration_ns(text: str) -> int:
    """Parse a Go duration; fractions of a nanosecond are truncated.

    Returns:
        Nanoseconds; negative if the text begins with a minus.
    Raises:
        ValueError: the text is not a duration, or longer than 2^63 - 1 ns (292 years).
    """
    rest = text[1:] if text[:1] in ("+", "-") else text
    if rest == "0":
        return 0
    if not rest:
        raise ValueError(f'invalid duration "{text}"')
    total_ns = position = 0
    while position < len(rest):
        part = _PART.match(rest, position)
        assert part is not None  # `_PART` matches an empty text, too
        whole, fraction, unit = part.groups(default="")
        if not whole and not fraction:
            raise ValueError(f'invalid duration "{text}"')
        if not unit:
            raise ValueError(f'missing unit in duration "{text}"')
        if unit not in _UNIT_NS:
            raise ValueError(f'unknown unit "{unit}" in duration "{text}"')
        digits, scale = int(whole + fraction), 10 ** len(fraction)
        total_ns += digits * _UNIT_NS[unit] // scale
        position = part.end()
    if total_ns > _INT64_MAX:
        raise ValueError(f'invalid duration "{text}"')
    return -total_ns if text[0] == "-" else total_ns


def parse_retention(mode: str, text: str) -> int:
    """Parse how much history auto-compaction keeps.

    A plain number means hours in mode `periodic`, revisions in mode `revision`. Any
    other text is a duration. In mode `revision`, a duration's nanoseconds are used as
    the number of revisions, which is a quirk of etcd. As in etcd, a negative duration
    keeps no history in mode `periodic`, and all of it in mode `revision`.

    Returns:
        Nanoseconds in mode `periodic`, revisions in mode `revision`; 0 = off.
    Raises:
        ValueError: the text is neither a number nor a duration.
    Source: etcd v3.4.9 embed/etcd.go, parseCompactionRetention.
    """
    if re.fullmatch(r"\+?[0-9]+", text):
        number = int(text)
        if number > _INT64_MAX:
            raise ValueError(f'invalid duration "{text}"')
        return number if mode == "revision" else number * 3600 * NS_PER_S
    length = parse_duration_ns(text) if text else 0
    if length < 0:
        return 1 if mode == "periodic" else 0
    return length
