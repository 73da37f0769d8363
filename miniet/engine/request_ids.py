"""`RequestIds`: ids for requests and leases, unique across members and restarts."""

from collections.abc import Callable
from typing import Final

_SUFFIX_BITS: Final = 48
_SUFFIX_MASK: Final = (1 << _SUFFIX_BITS) - 1


class RequestIds:
    """64-bit ids: 16 bits of the member id, followed by a 48-bit counter.

    The counter starts at the Unix time in milliseconds x 256. After a restart, ids can
    repeat only if the member has used more than 256,000 ids per second on average.
    Source: etcd v3.4.9 pkg/idutil/id.go.
    """

    def __init__(self, member_id: int, unix_s: float) -> None:
        self._prefix = (member_id & 0xFFFF) << _SUFFIX_BITS
        self._suffix = int(unix_s * 1000) << 8  # `next` keeps the lower 48 bits

    def next(self) -> int:
        """Return the next id."""
        self._suffix = (self._suffix + 1) & _SUFFIX_MASK
        return self._prefix | self._suffix

    def next_lease_id(self, is_taken: Callable[[int], object]) -> int:
        """Return the next id that is a positive int64 and not used by a lease.

        An id can be in use if the wall clock was set back. etcd rejects the grant in
        that case, whereas this method skips the id.
        """
        while True:
            lease_id = self.next() & (1 << 63) - 1
            if lease_id and not is_taken(lease_id):
                return lease_id
