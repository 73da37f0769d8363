"""`QueuedRevokes`: finds lease revocations that are committed, but not yet applied."""

from miniet.engine.request_codec import revoked_lease
from miniet.raft import NO_LIMIT, EntryType, MemoryStorage


class QueuedRevokes:
    """Searches the raft log for revocations on demand, reading each entry once."""

    def __init__(self, log: MemoryStorage) -> None:
        self._log = log
        self._searched_index = 0
        # Maps a lease ID to the log index of its latest revocation.
        self._indexes: dict[int, int] = {}

    def has(self, lease_id: int, applied_index: int, committed_index: int) -> bool:
        """Return whether an entry in (applied, committed] revokes the lease."""
        first = max(self._searched_index, applied_index) + 1
        last = min(committed_index, self._log.last_index())
        if first <= last:
            self._indexes = {
                lease: at for lease, at in self._indexes.items() if at > applied_index
            }
            for entry in self._log.entries(first, last + 1, NO_LIMIT):
                if entry.type == EntryType.NORMAL:
                    revoked = revoked_lease(entry.data)
                    if revoked is not None:
                        self._indexes[revoked] = entry.index
            self._searched_index = last
        return self._indexes.get(lease_id, 0) > applied_index
