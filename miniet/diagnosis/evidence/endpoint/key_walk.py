"""`KeyWalk`: plans ranges that read every key with little work for the server.

For each response etcd counts all keys of the requested range, even if it returns only a
few. That takes 0.5 us per key, and no write can happen meanwhile. Most clients request
pages whose range extends to the end of the key space, so etcd counts 300,000 keys 300
times. `KeyWalk` requests ranges that hold about 1,000 keys or a few pages: it halves
the key space, bit by bit, until a part is that small. Then each key is counted 5 to 20
times.

    [--------------------------------)   300,000 keys; the answer has the first few
       [---)                             as wide as the range of the keys in the answer
           [---)                         no keys, so the next range is twice as wide
               [-------)                 10,000 keys; the answer has the first 1,000
                 [--)                    and so on; ranges known to be empty are skipped
"""

from collections.abc import Sequence

_SLACK = 4
"""If a range's unread keys fill at most this many pages, request the rest of the range
without splitting it. etcd then counts more keys, but that costs less than requests for
many empty ranges."""
_RANGE_KEYS = 1000
"""If a range has at most this many unread keys, request the rest of the range without
splitting it, whatever the page size. etcd counts that many keys in about the time of
one request."""


class KeyWalk:
    """Plans the ranges that cover all keys, in key order.

    Until `is_done`: request the range from `key` to `range_end`, then pass the response
    to `advance`. The walk stores one tuple per halving of the key space.
    """

    def __init__(self) -> None:
        self.key = b"\x00"
        """First key of the next range."""
        self.is_done = False
        self._bits = 0
        """Number of leading bits that all keys of the next range share."""
        self._empty_count = 0
        """How many range requests in a row have returned no keys."""
        self._open: list[tuple[bytes, int]] = []
        """Stack of the ranges that still have unread keys, as (end, number of keys
        left), innermost last. An empty end means the end of the key space."""

    def range_end(self, limit: int) -> bytes:
        """Return the end of the next range, for a page of `limit` keys.

        As in etcd's requests, a zero byte means the end of the key space.
        """
        if not self._open:
            return b"\x00"
        outer, left = self._open[-1]
        is_small = left <= max(_RANGE_KEYS, _SLACK * limit)
        end = outer if is_small else _block_end(self.key, self._bits)
        return (min(end, outer) if end and outer else end or outer) or b"\x00"

    def advance(self, keys: Sequence[bytes], range_end: bytes, count: int) -> None:
        """Move past the keys of a range response, and plan the next range.

        Args:
            keys: the returned keys.
            range_end: the requested end of the range.
            count: number of keys in the range, from the response.
        """
        end = b"" if range_end == b"\x00" else range_end
        self._empty_count = 0 if keys else self._empty_count + 1
        outer = b""
        if self._open:
            outer, left = self._open.pop()
            self._open.append((outer, left - count))
        if count > len(keys):
            self._open.append((end, count - len(keys)))
            self.key = keys[-1] + b"\x00"
            if count - len(keys) > _RANGE_KEYS:
                self._bits = max(self._bits + 1, _common_bits(keys[0], keys[-1]))
        else:
            # This range is finished, so make the next one wider. Widen faster after
            # several empty responses. Slow down near the width of the enclosing range,
            # because a wider range would make etcd count the enclosing range's keys
            # again.
            step_max = (self._bits - _common_bits(self.key, outer)) // 8
            step = max(1, min(self._empty_count, step_max))
            self._leave(end)
            self._bits = max(0, self._bits - step)
        while self._open and self._open[-1][1] <= 0 and not self.is_done:
            self._leave(self._open.pop()[0])

    def forget_counts(self) -> None:
        """Drop the key counts, which may differ at the scan's new revision."""
        self._open.clear()

    def _leave(self, end: bytes) -> None:
        self.is_done = not end
        self.key = end or self.key
        self._bits = min(self._bits, 8 * len(self.key))


def _block_end(key: bytes, bits: int) -> bytes:
    """Return the first larger key whose leading `bits` bits differ from those of `key`.

    Return an empty key if there is no such key.
    """
    length = -(-bits // 8)
    spare = 8 * length - bits
    head = int.from_bytes(key[:length].ljust(length, b"\x00"), "big")
    end = ((head >> spare) + 1) << spare
    return b"" if end >> 8 * length else end.to_bytes(length, "big")


def _common_bits(first: bytes, last: bytes) -> int:
    """Return the number of leading bits that two keys share."""
    for position, (one, other) in enumerate(zip(first, last, strict=False)):
        if one != other:
            return 8 * position + 8 - (one ^ other).bit_length()
    return 8 * min(len(first), len(last))
