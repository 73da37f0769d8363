"""`Selection`: which keys to inspect, and how many items to list."""

from dataclasses import dataclass
from typing import Final, Self

from miniet.common.keys import key_text, prefix_range, to_bytes

LIMIT: Final = 5
"""Default number of items listed per structure, so that the text fits on one screen."""
LIMIT_MAX: Final = 1_000

_NESTED_MIN: Final = 8
_NESTED_TOTAL: Final = 8_000


@dataclass(frozen=True, slots=True)
class Selection:
    """A key, a prefix, or all keys (`key` is None)."""

    key: bytes | None
    is_prefix: bool
    limit: int

    @classmethod
    def of(cls, key: str | bytes | None, prefix: bool, limit: int) -> Self:
        """Validate the arguments of `inspect`, and build a selection from them.

        Raises:
            TypeError, ValueError: an argument is invalid.
        """
        if not isinstance(prefix, bool):
            raise TypeError(
                f"prefix must be True or False, not {prefix!r:.80}; pass the prefix "
                "itself as the key"
            )
        if type(limit) is not int or not 1 <= limit <= LIMIT_MAX:
            raise ValueError(f"limit must be 1 to {LIMIT_MAX:,}, not {limit!r:.80}")
        if key is None:
            if prefix:
                raise ValueError("a prefix needs a key; use '' for all keys")
            return cls(None, False, limit)
        if not (encoded := to_bytes(key)) and not prefix:
            raise ValueError("the key is empty; omit it to inspect all keys")
        return cls(encoded, prefix, limit)

    @property
    def text(self) -> str | None:
        """The key as printable text."""
        return None if self.key is None else key_text(self.key)

    @property
    def range(self) -> tuple[bytes, bytes]:
        """The selected keys as `key` and `range_end` of etcd's API."""
        if self.key is None or self.is_prefix:
            return prefix_range(self.key or b"")
        return self.key, b""

    @property
    def nested_limit(self) -> int:
        """Maximum revisions per key, writes per entry or events per watcher to list."""
        if self.key is not None and not self.is_prefix:
            return max(_NESTED_MIN, self.limit)
        return max(_NESTED_MIN, min(self.limit, _NESTED_TOTAL // self.limit))

    def has(self, key: bytes) -> bool:
        """Return whether a key is selected."""
        if self.key is None:
            return True
        return key.startswith(self.key) if self.is_prefix else key == self.key

    def overlaps(self, key: bytes, range_end: bytes) -> bool:
        """Return whether the range from `key` to `range_end` has a selected key."""
        if self.key is None or not range_end:
            return self.has(key)
        first = max(key, self.key)
        return self.has(first) and (range_end == b"\0" or first < range_end)
