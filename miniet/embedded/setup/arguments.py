"""Validates arguments of the test server's methods; converts them to built-in types."""

from collections.abc import Mapping
from typing import Any, AnyStr

from miniet.common.keys import to_bytes


def check_count(name: str, count: object, least: int) -> None:
    """Reject anything but an integer of at least `least`."""
    if not (isinstance(count, int) and count >= least):
        raise ValueError(
            f"{name} must be an integer of at least {least}, not {count!r}"
        )


def encode_pairs(data: Mapping[Any, str | bytes]) -> dict[bytes, bytes]:
    """Encode the argument of `load`; raise `TypeError` if any part has a wrong type."""
    if not hasattr(data, "items"):
        raise TypeError(
            f"load() takes a mapping of keys to values, not {type(data).__name__}; "
            "to restore a saved file, use Server(snapshot=path)"
        )
    return {to_bytes(key): to_bytes(value) for key, value in data.items()}


def decode_pairs[AnyStr: (bytes, str)](
    found: dict[bytes, bytes], prefix: AnyStr
) -> dict[AnyStr, AnyStr]:
    """Return the result of `dump`, as strings of the prefix's type."""
    if isinstance(prefix, bytes):
        return found
    return {_text(key): _text(value) for key, value in found.items()}


def _text(data: bytes) -> str:
    return data.decode(errors="surrogateescape")
