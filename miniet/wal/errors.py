"""Errors of the log and of snapshot files."""

from typing import Final

from miniet.errors import DataError

REPLACE_MEMBER: Final = (
    "remove the member and add it again if its cluster still has quorum; otherwise "
    "restore the data directory from a backup"
)


class WalDamagedError(DataError):
    """The log holds bytes that differ from what was written.

    It cannot be repaired: records after the damage may have been acknowledged.
    Start from a backup, or let the cluster rebuild the member.
    """


class TornWriteError(DataError):
    """The log's last write is incomplete; nothing in it was acknowledged.

    Call `repair`, which truncates the file at `offset`, then open the log again. If
    that raises this error a second time, do not retry.
    """


class WalMissingError(DataError):
    """The log does not exist, or one of its segments is missing."""


class WalExistsError(DataError):
    """The directory is not empty. Open its log, or create the new log elsewhere."""


class WalLockedError(DataError):
    """Another process, or another `Wal`, writes this log. Stop it first."""


class SnapshotNotFoundError(DataError):
    """The log holds no record of the requested snapshot.

    Open the log at one of `valid_snapshots`.
    """


class WalFailedError(DataError):
    """A write or sync failed; records after the last sync may not be on the disk.

    The log rejects every further call. Close and reopen it to read the records that
    reached the disk.
    """


class SnapshotDamagedError(DataError):
    """A snapshot file cannot be read. Try an older snapshot file."""
