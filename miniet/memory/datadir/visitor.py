"""`Visitor`: receives the entries, leases and records that `read` counts."""

from collections.abc import Sequence
from typing import Protocol

from miniet.raft.messages import Entry


class Visitor(Protocol):
    """Receives the files' contents. Methods are called in definition order."""

    def entries(self, entries: Sequence[Entry]) -> None:
        """Receive the next batch of raft entries after the newest snapshot."""

    def lease(self, record: bytes) -> None:
        """Receive a record of the `lease` bucket, which may be damaged."""

    def record(
        self, revision: bytes, record: bytes, key: bytes, is_newest: bool | None
    ) -> None:
        """Receive the next record of the `key` bucket, newest first.

        Args:
            is_newest: whether the record is the key's last change. None for a compacted
                tombstone, which startup leaves out of the index.
        """

    def end(self, *, commit_index: int, applied_index: int, page_bytes: int) -> None:
        """Receive the WAL's commit index, and the db's applied index and page size."""
