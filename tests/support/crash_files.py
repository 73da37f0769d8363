"""Simulates power failures for the files in a directory.

`Disk` intercepts the `os` calls that write or sync, and fails before the n-th call. It
then builds a new directory with contents that a real disk could have been left with:

- Synced data survives. Each 512-byte sector independently reverts to any state that
  it has had since its file was last synced. So does the file's length.
- A directory's entries (files created, renamed or removed) revert to any state that
  they have had since the directory was last synced.
- LMDB writes and syncs in C, so its file, `db`, is only observed between commits. A
  test must invoke `Disk.call` between two commits. A power failure during a commit
  leaves the old meta pages and any subset of the new pages.

No real sync is performed, so a hundred power failures take a second.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

SECTOR_BYTES = 512
PAGE_BYTES = 4096
META_PAGES = 2
WRITING = (
    "pwritev",
    "ftruncate",
    "posix_fallocate",
    "link",
    "rename",
    "replace",
    "unlink",
    "mkdir",
)
SYNCING = ("fsync", "fdatasync")


class PowerFailure(BaseException):
    """Simulates the death of the process, so `except Exception` must not catch it."""


@dataclass
class Versions:
    """The states of a file or directory since its last sync, oldest first."""

    seen: list[Any] = field(default_factory=list)

    def see(self, version: Any) -> None:
        if not self.seen or self.seen[-1] != version:
            self.seen.append(version)

    def sync(self) -> None:
        del self.seen[:-1]


class Disk:
    """Records every change to a directory tree.

    root: the directory. Its initial contents count as synced.
    calls_left: how many more calls succeed before the power fails. None means never.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        self.calls_left: int | None = None
        self._nodes: dict[int, Versions] = {}
        # Keeps every file open, so that a new file cannot reuse an old inode number.
        self._held = ExitStack()
        self._databases: set[int] = set()
        # Inode -> the path of the copy that `left` made, for recreating hard links.
        self._left: dict[int, Path] = {}
        self._is_watching = True
        self._look()
        for versions in self._nodes.values():
            versions.sync()

    @contextmanager
    def watched(self) -> Iterator[None]:
        """Intercept `os` calls in the block. Recording stops at a power failure."""
        calls: dict[str, Any] = {
            **{name: self._writing(getattr(os, name)) for name in WRITING},
            **dict.fromkeys(SYNCING, self._sync),
        }
        with patch.multiple(os, **calls):
            yield

    def call(self) -> None:
        """Count an imminent disk call, such as an LMDB commit.

        Raise `PowerFailure` if `calls_left` is used up.
        """
        if not self._is_watching:
            return
        for inode in self._databases:
            self._nodes[inode].sync()  # a commit observed earlier is now durable
        self._look()
        if self.calls_left is not None:
            self.calls_left -= 1
            if self.calls_left < 0:
                self._is_watching = False
                raise PowerFailure

    def left(self, target: Path, rng: Random) -> Path:
        """Create `target` with one possible result of a power failure at this point."""
        if self._is_watching:
            self.calls_left = None
            self.call()
            self.call()  # the second call marks the last commit as durable
        self._is_watching = False
        style = rng.choice((_oldest, _newest, _any, _any, _any))
        self._copy(self.root.stat().st_ino, target, rng, style)
        return target

    def close(self) -> None:
        """Stop recording, and close the files that were kept open."""
        self._is_watching = False
        self._held.close()

    def _writing(self, real: Callable[..., Any]) -> Callable[..., Any]:
        def watched(*args: Any, **kwargs: Any) -> Any:
            self.call()
            result = real(*args, **kwargs)
            if self._is_watching:
                self._look()
            return result

        return watched

    def _sync(self, fd: int) -> None:
        self.call()
        if self._is_watching and (node := self._nodes.get(os.fstat(fd).st_ino)):
            node.sync()

    def _look(self) -> None:
        directories = [self.root]
        while directories:
            directory = directories.pop()
            names: dict[str, int] = {}
            for entry in os.scandir(directory):
                if entry.name.endswith("-lock"):
                    continue
                names[entry.name] = entry.inode()
                if entry.is_dir():
                    directories.append(Path(entry.path))
                    continue
                if entry.name == "db":
                    self._databases.add(entry.inode())
                self._node(Path(entry.path)).see(Path(entry.path).read_bytes())
            self._node(directory).see(names)

    def _node(self, path: Path) -> Versions:
        inode = path.stat().st_ino
        if inode not in self._nodes:
            self._nodes[inode] = Versions()
            self._held.callback(os.close, os.open(path, os.O_RDONLY))
        return self._nodes[inode]

    def _copy(self, inode: int, target: Path, rng: Random, style: Style) -> None:
        versions = self._nodes[inode].seen
        if isinstance(versions[-1], dict):
            target.mkdir()
            for name, child in style(versions, rng).items():
                self._copy(child, target / name, rng, style)
            return
        if inode in self._left:
            target.hardlink_to(self._left[inode])
            return
        self._left[inode] = target
        if inode in self._databases:
            target.write_bytes(_database(versions, rng))
        else:
            target.write_bytes(_file(versions, rng, style))


Style = Callable[[list[Any], Random], Any]


def _oldest(versions: list[Any], rng: Random) -> Any:
    return versions[0]


def _newest(versions: list[Any], rng: Random) -> Any:
    return versions[-1]


def _any(versions: list[Any], rng: Random) -> Any:
    return rng.choice(versions)


def _file(versions: list[bytes], rng: Random, style: Style) -> bytes:
    """Put a file together from sectors of its versions."""
    size = len(style(versions, rng))
    sectors = []
    for start in range(0, size, SECTOR_BYTES):
        sector = style([v[start : start + SECTOR_BYTES] for v in versions], rng)
        sectors.append(sector.ljust(SECTOR_BYTES, b"\0"))
    return b"".join(sectors)[:size]


def _database(versions: list[bytes], rng: Random) -> bytes:
    """Return the LMDB file after its last commit, or with that commit torn."""
    new = versions[-1]
    if len(versions) == 1 or rng.random() < 0.5:
        return new
    old = versions[-2]
    pages = []
    for start in range(0, max(len(old), len(new)), PAGE_BYTES):
        is_meta = start < META_PAGES * PAGE_BYTES
        source = new if not is_meta and rng.random() < 0.5 else old
        pages.append(source[start : start + PAGE_BYTES].ljust(PAGE_BYTES, b"\0"))
    return b"".join(pages)
