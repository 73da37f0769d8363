"""Finds a member's files from the path that a user names.

<data-dir>/member/snap/db       backend
<data-dir>/member/snap/*.snap   raft snapshots
<data-dir>/member/wal/*.wal     log; in another directory with --wal-dir
"""

import os
import stat
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from miniet.datadir.errors import NoDataError

_REMEDY: Final = "name the directory given to --data-dir, or a snapshot file"


@dataclass(frozen=True, slots=True)
class Place:
    """The paths of a member's files."""

    backend: Path
    log: Path | None
    """Directory of the log's segments; None if `backend` is a snapshot file."""

    @property
    def snapshots(self) -> Path:
        """Directory of the raft snapshots."""
        return self.backend.parent

    def log_bytes(self) -> int:
        """Return the total size of the log's segments."""
        if self.log is None:
            return 0
        return sum(path.stat().st_size for path in self.log.glob("*.wal"))

    def total_bytes(self) -> int:
        """Return the total size of the log and the backend."""
        return self.log_bytes() + self.backend.stat().st_size

    def below(self, path: str) -> str:
        """Return the path of a file relative to the data directory."""
        root = self.backend.parents[0 if self.log is None else 2]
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
    try:
        if not stat.S_ISDIR(os.stat(named).st_mode):
            wal = Path(wal_dir) if wal_dir else named.absolute().parents[1] / "wal"
            is_member = named.name == "db" and (wal_dir or wal.is_dir())
            return Place(named.absolute(), wal if is_member else None)
        named = named.absolute()
        for member in (named / "member", named, named.parent):
            if _exists(member / "snap" / "db"):
                wal = Path(wal_dir) if wal_dir else member / "wal"
                return Place(member / "snap" / "db", wal)
        others = sorted(
            each.parent.parent.parent for each in named.glob("*/member/snap/db")
        )
    except OSError as error:
        raise NoDataError.of(error, named) from error
    remedy = f"is it {others[0]} that you mean?" if others else _REMEDY
    raise NoDataError("no member/snap/db is there", path=str(named), remedy=remedy)


def _exists(path: Path) -> bool:
    """Tell whether a file exists; raise an error if the system denies the answer."""
    try:
        os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True
