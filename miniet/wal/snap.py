"""Writes raft snapshots to files and loads them.

    08 crc 12 size data        crc: CRC-32C of data; data: raftpb.Snapshot

Source: etcd v3.4.9 etcdserver/api/snap/snapshotter.go.
"""

import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from miniet.clock import monotonic
from miniet.common.checksum import crc32c
from miniet.common.directories import DIRECTORY_MODE, sync_directory
from miniet.common.private_files import replace_private
from miniet.common.protowire import fields, varint
from miniet.common.system import sync_data
from miniet.common.terminal import get_logger
from miniet.raft.codec import decode_snapshot, encode_snapshot
from miniet.raft.messages import Snapshot
from miniet.wal.errors import SnapshotDamagedError

_NAME: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.snap")

_log = get_logger(__name__)


def snapshot_name(term: int, index: int) -> str:
    """Return the file name of a snapshot; sorted names are in the snapshots' order."""
    return f"{term:016x}-{index:016x}.snap"


class SnapshotFiles:
    """The `.snap` files of one directory; keeps nothing in memory.

    Not thread-safe.
    """

    __slots__ = ("_directory", "_on_fsync", "_sync")

    def __init__(
        self,
        directory: str | os.PathLike[str],
        *,
        sync: bool = True,
        on_fsync: Callable[[float], None] | None = None,
    ) -> None:
        """Store the settings. The directory may be missing; `save` creates it.

        Args:
            sync: if False, never wait for the disk.
            on_fsync: called after each sync of a file with its duration in seconds.
        """
        self._directory = Path(directory)
        self._sync = sync
        self._on_fsync = on_fsync

    def __repr__(self) -> str:
        return f"<SnapshotFiles {len(self.names())} files>"

    def names(self) -> list[str]:
        """Return the names of the snapshot files, newest first."""
        try:
            found = os.listdir(self._directory)
        except FileNotFoundError:
            return []
        return sorted(filter(_NAME.fullmatch, found), reverse=True)

    def save(self, snapshot: Snapshot) -> Path:
        """Write a snapshot to a new file and return the path.

        The file gets its final name only after its data is on the disk. Record the
        snapshot in the log after this call, not before (`Wal.save_snapshot`).

        Raises:
            OSError: the snapshot was not written; no file is left behind.
        """
        data = encode_snapshot(snapshot)
        content = b"".join(
            (b"\x08", varint(crc32c(data)), b"\x12", varint(len(data)), data)
        )
        self._directory.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
        path = self._directory / snapshot_name(snapshot.term, snapshot.index)
        building = path.with_name(path.name + ".tmp")
        with replace_private(path, building, self._sync_file) as file:
            file.write(content)
        if self._sync:
            sync_directory(self._directory)
        return path

    def remove_unfinished(self) -> None:
        """Remove the temporary files that a crash during `save` left behind.

        The caller must hold the WAL's lock.
        """
        for path in self._directory.glob("*.snap.tmp"):
            path.unlink()

    def readable(self) -> Iterator[Snapshot]:
        """Load the snapshots one by one, newest first.

        Add `.broken` to the names of files that cannot be read, and skip them.
        """
        for name in self.names():
            path = self._directory / name
            try:
                snapshot = read_snapshot(path)
            except SnapshotDamagedError as error:
                _log.warning("renaming unreadable snapshot file error=%s", error)
                path.rename(path.with_name(name + ".broken"))
                continue
            yield snapshot

    def _sync_file(self, fd: int) -> None:
        if not self._sync:
            return
        start = monotonic()
        sync_data(fd)
        if self._on_fsync is not None:
            self._on_fsync(monotonic() - start)


def read_snapshot(path: Path) -> Snapshot:
    """Read one snapshot file.

    Raises:
        SnapshotDamagedError: the file is empty or truncated, or its CRC is wrong.
    """
    crc, data = 0, memoryview(b"")
    try:
        for number, value in fields(path.read_bytes()):
            if number == 1 and isinstance(value, int):
                crc = value
            elif number == 2 and isinstance(value, memoryview):
                data = value
        if not crc or not data:
            raise ValueError("the snapshot record has no CRC or no data")
        if crc32c(data) != crc:
            raise ValueError("CRC mismatch: the contents are damaged")
        return decode_snapshot(data)
    except ValueError as error:
        raise SnapshotDamagedError(
            f"cannot read the raft snapshot file: {error}",
            path=str(path),
            remedy="an older snapshot may still be usable",
        ) from error
