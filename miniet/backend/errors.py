"""Errors of the backend, and what the caller can do about each."""

import errno
import os
from typing import Final

from miniet.errors import DataError, InvariantError, RequestError

_REMEDIES: Final = {
    errno.ENOMEM: "raise the limit on address space (ulimit -v), or free memory",
    errno.ENFILE: "close other programs, or raise the system's limit on open files",
    errno.EMFILE: "close other files, or raise the limit on open files (ulimit -n)",
}
"""Remedies for the failures that the disk did not cause."""


class KeySizeError(RequestError):
    """A key is empty or too long for a bucket; nothing was written.

    Choose a shorter name: only names of users and roles can be too long.
    """

    def __init__(self, bucket: bytes, key_bytes: int, key_bytes_max: int) -> None:
        super().__init__(
            f"a key in bucket {bucket.decode()} has {key_bytes} bytes; the length "
            f"must be 1 to {key_bytes_max}"
        )
        self.key_bytes = key_bytes


class BackendBusyError(RequestError):
    """The call is not possible while read transactions are open; nothing was changed.

    Retry when the snapshot streams and hashes that opened them have ended.
    """

    def __init__(self, message: str, open_read_tx_count: int) -> None:
        super().__init__(f"{message} ({open_read_tx_count} read transactions open)")
        self.open_read_tx_count = open_read_tx_count


class DefragmentError(RequestError):
    """The compact copy could not be written; the backend keeps using the old file.

    Make room on the disk for both the old and the new file, then retry.
    """

    def __init__(self, path: str, reason: str) -> None:
        # Use Go's wording, because etcd's clients see this message.
        super().__init__(f"write {path}: {reason[:1].lower()}{reason[1:]}")


class FakeFilesError(RequestError):
    """No file can be opened while pyfakefs is active; nothing was changed."""


class BackendLockedError(DataError):
    """Another process, or another `Backend` in this process, has the file open."""

    def __init__(self, path: str) -> None:
        super().__init__(
            "the file is in use by another server",
            path=path,
            remedy="stop that server or choose another data directory",
        )


class BackendDamagedError(DataError):
    """The file is damaged or is not a backend database; it was not changed."""

    def __init__(self, message: str, *, path: str, offset: int | None = None) -> None:
        super().__init__(
            message,
            path=path,
            offset=offset,
            remedy="replace this member if its cluster still has quorum; otherwise "
            "restore the data directory from a snapshot",
        )


class NotADatabaseError(BackendDamagedError):
    """The file is not a database at all, so there is no sign of damaged etcd data."""

    def __init__(self, message: str, *, path: str) -> None:
        super().__init__(message, path=path)
        self.remedy = "pass a data directory or a file from `etcdctl snapshot save`"


class BackendFullError(DataError):
    """The memory map is full; the backend rejects every call until it is reopened.

    Committed data is safe, and the WAL holds the later writes. Reopening computes a new
    map size from the quota and the size of the file.
    """

    def __init__(self, path: str, map_size_bytes: int) -> None:
        super().__init__(
            f"the database's memory map of {map_size_bytes} bytes is full",
            path=path,
            remedy=(
                "restart with a larger --quota-backend-bytes, then compact and "
                "defragment"
            ),
        )
        self.map_size_bytes = map_size_bytes


class BackendFailedError(DataError):
    """A write or sync failed; the backend rejects every call until it is reopened.

    The last commit before the failure is complete, and the WAL holds the later writes.
    Once the disk works again, a restart loses nothing.
    """

    def __init__(self, path: str, reason: str) -> None:
        remedy = "free up space or repair the disk, then restart"
        for number in _REMEDIES:
            if reason.endswith(os.strerror(number)):  # LMDB's errors have no errno
                remedy = _REMEDIES[number]
        super().__init__(
            f"database operation failed: {reason}", path=path, remedy=remedy
        )
        self.reason = reason


class BackendClosedError(InvariantError):
    """The backend or a read transaction was used before `open` or after `close`."""
