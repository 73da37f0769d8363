"""Finds a member's files from the path that a user names.

<data-dir>/member/snap/db       backend
<data-dir>/member/snap/*.snap   raft snapshots
<data-dir>/member/wal/*.wal     log; in another directory with --wal-dir
"""

import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from miniet.common.system import is_wal_locked, unsupported
from miniet.memory.datadir.errors import NoDataError

_REMEDY: Final = "pass etcd's --data-dir or a snapshot file"


@dataclass(frozen=True, slots=True)
class Place:
    """The paths of a member's files."""

    backend: Path
    log: Path | None
    """Directory of the WAL segments; None if `backend` is a snapshot file."""

    @property
    def snapshots(self) -> Path:
        """Directory of the raft snapshots."""
        return self.backend.parent

    @property
    def data_dir(self) -> str:
        """The directory that contains `member/`; empty for any other layout."""
        is_standard = self.backend.match("member/snap/db")
        return str(self.backend.parents[2]) if is_standard else ""

    def is_in_use(self) -> bool | None:
        """Return whether a member holds the WAL lock; None if unknown.

        This only queries the lock: taking it could make a starting member fail.
        """
        newest = max(self.log.glob("*.wal"), default=None) if self.log else None
        if newest is None:
            return None
        try:
            with newest.open("rb") as file:
                return is_wal_locked(file.fileno())
        except OSError:
            return None

    def needs_database(self) -> bool:
        """Return whether the member needs its database file to recover its data.

        Without a raft snapshot, it does not: the member rebuilds its database from the
        WAL. With a snapshot, it does, unless the leader sent the newest snapshot and
        its `.snap.db` file still exists.
        """
        newest = max(self.snapshots.glob("*-*.snap"), default=None)
        if newest is None:
            return False
        index = newest.stem.partition("-")[2]
        return not (self.snapshots / f"{index}.snap.db").exists()

    def log_bytes(self) -> int:
        """Return the total size of the WAL segments."""
        if self.log is None:
            return 0
        total = 0
        for path in self.log.glob("*.wal"):
            with suppress(FileNotFoundError):  # a running member purges old segments
                total += path.stat().st_size
        return total

    def backend_bytes(self) -> int:
        """Return the size of the backend's file; 0 if it is missing."""
        return self.backend.stat().st_size if _exists(self.backend) else 0

    def total_bytes(self) -> int:
        """Return the total size of the WAL and the backend."""
        return self.log_bytes() + self.backend_bytes()

    def below(self, path: str) -> str:
        """Return the path of a file relative to the data directory."""
        root = self.snapshots if self.log is None else self.snapshots.parent.parent
        short = os.path.relpath(path, root)
        return path if short.startswith(os.pardir) else short


def find_place(
    path: str | os.PathLike[str], wal_dir: str | os.PathLike[str] | None = None
) -> Place:
    """Find the files of a member.

    Args:
        path: a data directory, a part of it, or a snapshot file.
        wal_dir: the member's --wal-dir, if it has this flag.
    Raises:
        NoDataError: there are no such files, or they cannot be read.
    """
    named = Path(path)
    if reason := unsupported("reading etcd's data files"):
        raise NoDataError(reason, path=str(named))
    try:
        mode = os.stat(named).st_mode
        if wal_dir and not any(name.endswith(".wal") for name in os.listdir(wal_dir)):
            raise NoDataError(
                "no WAL segments (*.wal) found",
                path=os.fspath(wal_dir),
                remedy="pass the directory that etcd's --wal-dir names",
            )
        if not stat.S_ISDIR(mode):
            if not stat.S_ISREG(mode):
                raise NoDataError(
                    "the path is not a regular file or a directory",
                    path=str(named),
                    remedy=_REMEDY,
                )
            wal = Path(wal_dir) if wal_dir else named.absolute().parent.parent / "wal"
            is_member = named.name == "db" and (
                wal_dir or wal.is_dir() or named.absolute().match("member/snap/db")
            )
            return Place(named.absolute(), wal if is_member else None)
        named = named.absolute()
        for member in (named / "member", named, named.parent):
            if _exists(member / "snap" / "db") or has_lost_database(member):
                wal = Path(wal_dir) if wal_dir else member / "wal"
                return Place(member / "snap" / "db", wal)
        others = sorted(
            each.parent.parent.parent for each in named.glob("*/member/snap/db")
        )
    except OSError as error:
        raise NoDataError.of(error, named) from error
    remedy = f"did you mean {others[0]}?" if others else _REMEDY
    raise NoDataError("member/snap/db not found", path=str(named), remedy=remedy)


def has_lost_database(member: Path) -> bool:
    """Return whether `member` is a `member/` directory with raft files but no db."""
    return (
        member.name == "member"
        and not _exists(member / "snap" / "db")
        and (any(member.glob("snap/*-*.snap")) or any(member.glob("wal/*-*.wal")))
    )


def _exists(path: Path) -> bool:
    """Return whether a file exists; raise an error if access is denied."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
