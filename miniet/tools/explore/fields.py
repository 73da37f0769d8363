"""`Fields`: the arguments of an action, parsed from the text of the page's form."""

import re
from collections.abc import Callable, Collection, Mapping

from miniet.common.keys import to_bytes
from miniet.common.units import MIB, number, parse_count, parse_seconds, parse_size
from miniet.errors import MinietError

KEY_BYTES_MAX = 128
VALUE_BYTES_MAX = MIB
_SECONDS_MAX = 86_400
_NAMES = (
    "action", "key", "prefix", "size", "count", "limit", "revision", "seconds",
    "watcher", "lesson", "step", "row", "member", "erase",
    "value_bytes", "puts", "catch_up", "retention_s", "gogc", "limit_bytes",
)  # fmt: skip
_ESCAPE = re.compile(rb"\\(?:(\\)|x([0-9a-fA-F]{2}))?")


class ActionError(MinietError):
    """The action is invalid, is not possible now, or has failed.

    Args:
        summary: the line for the history, if the action may have had an effect.
    """

    def __init__(self, message: str, summary: str = "") -> None:
        super().__init__(message)
        self.summary = summary


class Fields:
    """The fields of an action request.

    Each method parses one field, or raises an `ActionError` that names the valid range.
    """

    def __init__(self, fields: object) -> None:
        if not isinstance(fields, Mapping):
            raise ActionError("an action must be a JSON object")
        for name, value in fields.items():
            if name not in _NAMES:
                raise ActionError(f"unknown field {name!r:.40}")
            if not isinstance(value, str) or re.search("[\ud800-\udfff]", value):
                raise ActionError(f"{name} must be a string of Unicode text")
        self._fields: Mapping[str, str] = fields

    def text(self, name: str) -> str:
        """Return a field as it was sent; empty if it is missing."""
        return self._fields.get(name, "")

    @property
    def is_prefix(self) -> bool:
        """Whether the key is a prefix, which selects all keys that start with it."""
        if self.text("prefix") not in ("", "on"):
            raise ActionError('prefix must be "on" or empty')
        return bool(self.text("prefix"))

    def key(self, *, may_be_empty: bool = False) -> bytes:
        r"""Return the key; `\xff` stands for a byte and `\\` for a backslash."""
        key = _ESCAPE.sub(_unescape, to_bytes(self.text("key")))
        if not key and not may_be_empty:
            raise ActionError("the key is empty; enter one, such as foo")
        if len(key) > KEY_BYTES_MAX:
            raise ActionError(
                f"the key has {number(len(key))} bytes; the limit is {KEY_BYTES_MAX}"
            )
        return key

    def value_bytes(self) -> int:
        """Return the `size` field: the size of a value, in bytes."""
        return int(self._parse("size", parse_size, 0, VALUE_BYTES_MAX, "0 B to 1 MiB"))

    def seconds(self) -> int:
        """Return a TTL or a time span, in whole seconds."""
        seconds = self._parse("seconds", parse_seconds, 1, _SECONDS_MAX, "1 s to 24 h")
        if seconds % 1:
            raise ActionError("seconds must be a whole number")
        return int(seconds)

    def choice(self, name: str, choices: Collection[str]) -> str:
        """Return a field that must be one of `choices`."""
        text = self.text(name)
        if text not in choices:
            raise ActionError(f"unknown {name} {text!r:.40}; use {', '.join(choices)}")
        return text

    def integer(self, name: str, highest: int, *, default: int) -> int:
        """Return a whole number from 1 to `highest`, or `default` if it is empty."""
        if not self.text(name).strip():
            return default
        valid = f"1 to {number(highest)}"
        return int(self._parse(name, parse_count, 1, highest, valid))

    def _parse(
        self,
        name: str,
        parse: Callable[[str], float],
        lowest: int,
        highest: int,
        valid: str,
    ) -> float:
        text = self.text(name)
        try:
            value = parse(text)
        except ValueError:
            raise ActionError(f"{name} {text!r:.40} is invalid; use {valid}") from None
        if not lowest <= value <= highest:
            raise ActionError(f"{name} {text!r:.40} is out of range; use {valid}")
        return value


def _unescape(escape: re.Match[bytes]) -> bytes:
    if not escape.lastindex:
        raise ActionError(
            r"the key has an invalid escape; write \xff for a byte, \\ for a backslash"
        )
    return escape[1] or bytes([int(escape[2], 16)])
