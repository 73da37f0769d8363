"""`Flag` and `Kind`: the names, values, default and help of a flag."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from miniet.memory.go_numbers import go_integer
from miniet.releases import CURRENT, can_emulate
from miniet.server.settings.durations import NS_PER_S, parse_duration_ns
from miniet.server.settings.urls import parse_url, parse_urls

KEYS_IN_FILE = {
    "experimental-snapshot-catchup-entries": "experimental-snapshot-catch-up-entries"
}
"""The flags that a config file spells differently, and their keys in the file."""


@dataclass(frozen=True, slots=True)
class Kind:
    """The type of a flag's value, with functions to parse and check it.

    Both functions raise ValueError with the reason, using etcd's text if etcd has the
    same error.
    """

    metavar: str
    """Placeholder for the value in the help."""
    parse: Callable[[str], Any]
    """Parse the text of a value from the command line or the environment."""
    check: Callable[[Any], None]
    """Validate a value that was passed from Python; reject any that `parse` could not
    return."""
    choices: tuple[str, ...] = ()
    """The accepted values, if they are a fixed set."""


@dataclass(frozen=True, slots=True)
class Flag:
    """One setting on the command line."""

    names: tuple[str, ...]
    """Names without dashes. Order matters: memory captures record the last name."""
    kind: Kind
    default_text: str
    """The default as a user would write it."""
    help: str
    section: str

    @property
    def name(self) -> str:
        """The flag's name in etcd 3.6."""
        plain = (name for name in self.names if not name.startswith("experimental-"))
        return next(plain, self.names[0])

    @property
    def aliases(self) -> tuple[str, ...]:
        """The flag's older names."""
        return tuple(name for name in self.names if name != self.name)


class Implied(str):
    """Marks a string as a default that the user did not set.

    The mark is the value's type, so it survives `dataclasses.replace`.
    """

    __slots__ = ()


def environment_name(flag_name: str) -> str:
    """Return the variable that sets a flag: `data-dir` is `ETCD_DATA_DIR`."""
    return "ETCD_" + flag_name.upper().replace("-", "_")


def setting(
    section: str,
    names: str,
    kind: Kind,
    default_text: str,
    help_text: str,
    *,
    derived: bool = False,
) -> Any:
    """Declare a field of `Settings`.

    Args:
        names: the flag's names, separated by spaces.
        derived: the field's default is None, and `Config` derives the value;
            `default_text` describes it for the help.
    """
    flag = Flag(tuple(names.split()), kind, default_text, help_text, section)
    default = None if derived else kind.parse(default_text)
    return field(default=default, metadata={"flag": flag})


# ---- kinds


def _refuse_unless(claim: bool, expected: str, value: object) -> None:
    if not claim:
        raise ValueError(f"expected {expected}, not {value!r}")


def _check_text(value: object) -> None:
    _refuse_unless(isinstance(value, str), "a string", value)


def _check_bool(value: object) -> None:
    _refuse_unless(isinstance(value, bool), "True or False", value)


def _check_seconds(value: object) -> None:
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    _refuse_unless(is_number, "a number of seconds", value)
    assert isinstance(value, int | float)
    _refuse_unless(abs(value) <= 2**63 / NS_PER_S, "up to 292 years in seconds", value)


def _check_urls(value: object) -> None:
    _refuse_unless(isinstance(value, tuple), "a tuple of URLs", value)
    assert isinstance(value, tuple)
    for url in value:
        _check_text(url)
        parse_url(url)


def _check_origins(value: object) -> None:
    if value != ("*",):
        _check_urls(value)


def _parse_origins(text: str) -> tuple[str, ...]:
    return ("*",) if text == "*" else tuple(map(parse_url, text.split(",")))


def _parse_bool(text: str) -> bool:
    if text in ("1", "t", "T", "true", "TRUE", "True"):
        return True
    if text in ("0", "f", "F", "false", "FALSE", "False"):
        return False
    raise ValueError("parse error")


def _parse_seconds(text: str) -> float:
    try:
        return parse_duration_ns(text) / NS_PER_S
    except ValueError:
        raise ValueError("parse error") from None


def _integer(metavar: str, lowest: int, highest: int) -> Kind:
    def parse(text: str) -> int:
        number = go_integer(text)
        if number is None or (lowest == 0 and text[0] in "+-"):
            raise ValueError("parse error")
        if not lowest <= number <= highest:
            raise ValueError("value out of range")
        return number

    def check(value: object) -> None:
        is_number = isinstance(value, int) and not isinstance(value, bool)
        _refuse_unless(is_number, "an integer", value)
        assert isinstance(value, int)
        expected = f"an integer from {lowest} to {highest}"
        _refuse_unless(lowest <= value <= highest, expected, value)

    return Kind(metavar, parse, check)


def choice(*values: str, ignore_case: bool = False) -> Kind:
    """Make a kind that accepts only `values`."""

    def parse(text: str) -> str:
        text = text.lower() if ignore_case else text
        if text not in values:
            raise ValueError("invalid value")
        return text

    def check(value: object) -> None:
        _refuse_unless(value in values, " or ".join(values), value)

    return Kind("|".join(values), parse, check, choices=values)


def _check_release(value: object) -> None:
    _check_text(value)
    _refuse_unless(can_emulate(value), " or ".join(CURRENT), value)


def _parse_release(text: str) -> str:
    _check_release(text)
    return text


RELEASE = Kind("VERSION", _parse_release, _check_release)
"""A release that miniet can emulate, such as `3.5` or `3.5.13`."""
TEXT = Kind("TEXT", str, _check_text)
BOOL = Kind("BOOL", _parse_bool, _check_bool)
UINT = _integer("N", 0, 2**64 - 1)
UINT32 = _integer("N", 0, 2**32 - 1)
INT = _integer("N", -(2**63), 2**63 - 1)
DURATION = Kind("DURATION", _parse_seconds, _check_seconds)
URLS = Kind("URLS", parse_urls, _check_urls)
ORIGINS = Kind("*|URLS", _parse_origins, _check_origins)
