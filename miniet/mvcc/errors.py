"""Errors of the store: rejected requests and corrupt data."""

from miniet.errors import DataError, InvariantError, RequestError


class CompactedError(RequestError):
    """The requested revision was compacted.

    Read at `compact_revision` or later. A new compaction needs a revision above
    `compact_revision`.
    """

    def __init__(self, revision: int, compact_revision: int) -> None:
        super().__init__(
            f"revision {revision} is compacted; the oldest readable revision is "
            f"{compact_revision}"
        )
        self.revision = revision
        self.compact_revision = compact_revision


class FutureRevisionError(RequestError):
    """The requested revision does not exist yet.

    Retry later, or send the request without a revision.
    """

    def __init__(self, revision: int, current_revision: int) -> None:
        super().__init__(
            f"revision {revision} is in the future, current is {current_revision}"
        )
        self.revision = revision
        self.current_revision = current_revision


class StoreDamagedError(DataError):
    """The backend has a record that this store cannot have written.

    The store stays empty. Restore a snapshot, or get the data from another member.
    """

    def __init__(self, message: str, record_key: bytes) -> None:
        super().__init__(
            f"record {record_key.hex()}: {message}",
            remedy="restore a snapshot or remove the member and add it again",
        )
        self.record_key = record_key


class StorePoisonedError(InvariantError):
    """A write transaction failed after its first change; the store rejects all calls.

    Close the backend without a commit, then reopen the backend and the store. The
    unfinished transaction was never committed, so its raft log entry is applied again.
    """
