"""`Visitor`: sees the entries, leases and records that `read` counts."""

from collections.abc import Sequence
from typing import Protocol

from miniet.raft.messages import Entry


class Visitor(Protocol):
    """Receives the contents of the files, in the order of its methods."""

    def entries(self, entries: Sequence[Entry]) -> None:
        """See the next raft entries after the newest snapshot."""

    def lease(self, record: bytes) -> None:
        """See a record of the bucket `lease`; it may be damaged."""

    def record(
        self, revision: bytes, record: bytes, key: bytes, is_newest: bool | None
    ) -> None:
        """See the next record of the bucket `key`, the newest first.

        Args:
            is_newest: whether it is the key's last change. None: it is a compacted
                tombstone, which a startup leaves out of the index.
        """

    def end(self, *, commit_index: int, applied_index: int, page_bytes: int) -> None:
        """See the WAL's commit index, and the database's index and page size."""
