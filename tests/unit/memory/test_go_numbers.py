"""Numbers as Go's flags take them."""

import pytest

from miniet.memory.go_numbers import go_integer


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("100000", 100_000), ("0x2710", 10_000), ("010", 8), ("1_000", 1000), ("0", 0),
        ("-5", -5), ("0b11", 3), ("0o17", 15), ("", None), (" 1", None), ("08", None),
        ("1e3", None), ("٣", None),
    ],
)  # fmt: skip
def test_go_integer_parses_numbers_as_go_flags_do(
    text: str, number: int | None
) -> None:
    assert go_integer(text) == number
