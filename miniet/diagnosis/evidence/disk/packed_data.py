"""`PackedData`: temporary copies of the data directories in one archive."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from miniet.common.directories import TemporaryDirectory
from miniet.common.private_files import open_private
from miniet.diagnosis.evidence.disk.streams import Stream

_MEMBER_FILE = re.compile(r"(.*)/member/((?:snap|wal)/[^/]+)", re.DOTALL)
_DATABASE = "snap/db"
_NEEDED = re.compile(
    rf"{_DATABASE}|snap/[0-9a-f-]{{16,33}}\.snap(\.db)?|wal/[0-9a-f-]{{33}}\.wal"
)
"""The files to copy from a data directory. No other name from an archive is used as a
path on disk."""


class PackedData:
    """Collects each member's files, which an archive may list in any order."""

    def __init__(self) -> None:
        self._copies: dict[str, TemporaryDirectory] = {}
        self._incomplete: set[str] = set()

    def take(self, name: str, file: Stream) -> bool:
        """Copy an entry if it is needed; return whether it is in a data directory."""
        if not (match := _MEMBER_FILE.fullmatch(name)):
            return False
        directory, inside = match.groups()
        if not _NEEDED.fullmatch(inside):
            return inside.endswith(".tmp")  # the WAL's next segment, still empty
        if directory not in self._copies:
            self._copies[directory] = TemporaryDirectory()
        copy = Path(self._copies[directory].name, "member", inside)
        try:
            copy.parent.mkdir(parents=True, exist_ok=True)
            with open_private(copy, "wb") as target:
                shutil.copyfileobj(file, target)
        except BaseException:
            self._incomplete.add(directory)
            copy.unlink(missing_ok=True)
            raise
        return True

    def copies(self, *, is_truncated: bool) -> Iterator[tuple[str, Path]]:
        """Yield the name and the temporary path of each data directory.

        If some of a directory's files may be missing, yield only its database. An
        incomplete directory would make the member look damaged.
        """
        for directory, copy in self._copies.items():
            database = Path(copy.name, "member", _DATABASE)
            if not is_truncated and directory not in self._incomplete:
                yield directory, Path(copy.name)
            elif database.exists():
                alone = database.rename(Path(copy.name, "unpacked"))
                yield f"{directory}/member/{_DATABASE}", alone

    def close(self) -> None:
        """Delete the copies."""
        for copy in self._copies.values():
            copy.cleanup()
