"""`PreviousPairs`: a cache of the `prev_kv` reads that several watchers need."""

from typing import Final

BYTES_MAX: Final = 4 * 1024 * 1024
_ENTRY_BYTES: Final = 200  # the tuple, its objects and the slot in the dict


class PreviousPairs:
    """Encoded key-value pairs, by key and by the revision at which they were read.

    Memory: at most `BYTES_MAX`. A full cache is simply cleared, because the watchers of
    an event are served at about the same time.
    """

    __slots__ = ("_pairs", "byte_count")

    def __init__(self) -> None:
        self._pairs: dict[tuple[bytes, int], bytes] = {}
        self.byte_count = 0

    def get(self, key: bytes, revision: int) -> bytes | None:
        """Return a cached key-value pair, or None.

        The caller must check that `revision` is not compacted.
        """
        return self._pairs.get((key, revision))

    def add(self, key: bytes, revision: int, pair: bytes) -> None:
        """Cache a key-value pair, unless it exceeds `BYTES_MAX` by itself."""
        size_bytes = _ENTRY_BYTES + len(key) + len(pair)
        if self.byte_count + size_bytes > BYTES_MAX:
            self.clear()
        if size_bytes <= BYTES_MAX:
            self._pairs[key, revision] = pair
            self.byte_count += size_bytes

    def clear(self) -> None:
        """Empty the cache."""
        self._pairs.clear()
        self.byte_count = 0
