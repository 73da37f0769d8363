"""Parses integers in the syntax of Go's flags and environment variables."""

import re

_OLD_OCTAL = re.compile(r"[+-]?0_?[0-7][0-7_]*")


def go_integer(text: str) -> int | None:
    """Parse an integer such as `100000`, `100_000`, `0x2710` or `010` (octal 8).

    Returns:
        None for text that Go rejects, such as an empty string.

    Source: Go's strconv.ParseInt with base 0, which the `flag` package calls.
    """
    if not text.isascii() or text != text.strip():
        return None
    try:
        return int(text, 8 if _OLD_OCTAL.fullmatch(text) else 0)
    except ValueError:
        return None
