"""`KeySet`: remembers which keys were seen, in 6 to 7 bytes per key."""

from typing import Final

_PART_COUNT: Final = 1 << 16
_PART_BITS: Final = 16
_MARK_BYTES: Final = 6
_MARK_MASK: Final = (1 << 48) - 1


class KeySet:
    """A compact set that supports only `add` and membership tests.

    Python's `set` needs 100 bytes or more per key. This set keeps only 48 bits of a
    key's hash, in one of 65,536 byte strings; 16 other bits of the hash choose the
    string. A new key is mistaken for a known key with a chance of 1 in 10^12 per
    million keys in the set.

    Memory: 193 MiB for 30 million keys. Cost: 1 us per call, 2 us with 10 million keys.
    """

    __slots__ = ("_parts",)

    def __init__(self) -> None:
        self._parts = [b""] * _PART_COUNT

    def __contains__(self, key: bytes) -> bool:
        number = hash(key)
        mark = (number >> _PART_BITS & _MARK_MASK).to_bytes(_MARK_BYTES, "little")
        return mark in self._parts[number & _PART_COUNT - 1]

    def add(self, key: bytes) -> bool:
        """Add a key; return whether it is new."""
        number = hash(key)
        mark = (number >> _PART_BITS & _MARK_MASK).to_bytes(_MARK_BYTES, "little")
        place = number & _PART_COUNT - 1
        part = self._parts[place]
        if mark in part:
            return False
        self._parts[place] = part + mark
        return True
