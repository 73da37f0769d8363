"""Converts etcd's bbolt file to an LMDB file with the same key-value pairs.

    member/snap/db          bbolt file ──► all pairs, in key order ──► db.tmp.*
    member/snap/db.bbolt    a second name for the bbolt file (hard link)
    member/snap/db          the new file, renamed over the first name

The last step is one rename. So if the process is killed or the power fails, `db` is
either still the bbolt file, and the next startup repeats the import, or it is the new
file. The bbolt file itself is never written to and never removed.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, count, pairwise
from pathlib import Path
from typing import Final

import lmdb

from miniet.backend.bolt_pages import BoltFormat
from miniet.backend.defragment import write_file
from miniet.backend.errors import BackendDamagedError, BackendFailedError
from miniet.backend.files import (
    close_locked,
    copy_beside,
    open_locked,
    remove_leftovers,
    write_trouble,
)
from miniet.backend.long_names import NAME_BUCKETS
from miniet.backend.node import FileState, Pair, TreePage
from miniet.common.directories import sync_directory
from miniet.common.schema import BUCKETS, KEY_BYTES_MAX, name_key
from miniet.common.system import sync_file

_MAP_SPARE_BYTES: Final = 1 << 30

_BATCH_BYTES: Final = 4 << 20
"""The key-value pairs of this many bytes of bbolt pages go into one transaction."""


def is_bolt_file(path: Path) -> bool:
    """Return whether `path` is a bbolt file; False if there is no file.

    Cost: reads the two meta pages. No other kind of file has valid checksums there.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        BoltFormat().read_state(fd, str(path))
    except BackendDamagedError:
        return False
    finally:
        os.close(fd)
    return True


def import_bolt_file(
    path: Path, changed: Mapping[bytes, Mapping[bytes, bytes]], *, sync: bool
) -> Path:
    """Replace the bbolt file at `path` by a file that `Backend` opens.

    Args:
        changed: new contents for small buckets, which replace their contents in the
            bbolt file.
        sync: wait for the disk. If not, a power failure may destroy the new file; the
            bbolt file stays.
    Returns:
        the path at which the bbolt file is kept.
    Raises:
        BackendLockedError: an etcd has the file open.
        BackendDamagedError: a page of the file is damaged.
        BackendFailedError: the new file could not be written.
        After each of these errors the bbolt file is still at `path`.
    Memory: three times `_BATCH_BYTES`, and the largest value.
    Disk: both files together.
    """
    fd = open_locked(path)
    try:
        remove_leftovers(path)
        with copy_beside(path) as copy:
            try:
                # Allow the LMDB file to be twice as large as the bbolt file: a value of
                # half a page takes a whole page in LMDB, but not in bbolt.
                map_bytes = 2 * os.fstat(fd).st_size + _MAP_SPARE_BYTES
                write_file(copy, map_bytes, _buckets(fd, path, changed))
                if sync:
                    _sync_file(copy)
                kept = _keep(path)
                if sync:
                    # The hard link must be durable before the rename replaces `path`.
                    sync_directory(path.parent)
                copy.rename(path)
            except lmdb.BadValsizeError as error:
                raise BackendDamagedError(
                    "cannot convert etcd's database: an internal key is longer than "
                    f"{KEY_BYTES_MAX} bytes",
                    path=str(path),
                ) from error
            except (lmdb.Error, OSError) as error:
                reason = write_trouble(error, copy)
                raise BackendFailedError(str(copy), reason) from error
        if sync:
            sync_directory(path.parent)
    finally:
        close_locked(fd)
    return kept


def _sync_file(path: Path) -> None:
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        sync_file(fd)
    finally:
        os.close(fd)


def _keep(path: Path) -> Path:
    """Hard-link the bbolt file to a name that no earlier import has used."""
    for number in count(1):
        suffix = "" if number == 1 else f".{number}"
        kept = path.with_name(f"{path.name}.bbolt{suffix}")
        try:
            kept.hardlink_to(path)
        except FileExistsError:
            # An interrupted import may already have linked the same file to this name.
            if not kept.samefile(path):
                continue
        return kept
    raise AssertionError  # `count` does not end


def _buckets(
    fd: int, path: Path, changed: Mapping[bytes, Mapping[bytes, bytes]]
) -> Iterator[tuple[bytes, Iterable[list[Pair]]]]:
    """Yield each bucket of the backend with batches of its key-value pairs.

    A bucket that the bbolt file lacks is empty.
    """
    reader = _BoltReader(fd, path)
    found = dict(pair for batch in reader.batches(reader.state.root) for pair in batch)
    for bucket in BUCKETS:
        if bucket in changed:
            yield bucket, [sorted(changed[bucket].items())]
        elif bucket in NAME_BUCKETS and bucket in found:
            pairs = chain.from_iterable(reader.bucket(found[bucket]))
            yield bucket, [sorted((name_key(name), value) for name, value in pairs)]
        else:
            yield bucket, reader.bucket(found[bucket]) if bucket in found else ()


class _BoltReader:
    """Reads a locked bbolt file in key order, and stops at the first damage.

    `TreeFile`, in contrast, is for files that a running server may change. It reads
    backwards and skips damaged pages.
    """

    def __init__(self, fd: int, path: Path) -> None:
        self._fd = fd
        self._path = path
        self._format = BoltFormat()
        self.state: FileState = self._format.read_state(fd, str(path))

    def bucket(self, record: bytes) -> Iterable[list[Pair]]:
        """Return a bucket's key-value pairs in batches, given its bucket record."""
        try:
            root = self._format.open_bucket(record)
        except ValueError as error:
            raise self._damage(self.state.root, str(error)) from error
        return [root.pairs] if isinstance(root, TreePage) else self.batches(root)

    def batches(self, root: int) -> Iterator[list[Pair]]:
        """Yield the key-value pairs below page `root`, in batches of many leaves.

        Memory: `_BATCH_BYTES` and the pages of one leaf.
        """
        batch: list[Pair] = []
        batch_pages = 0
        for leaf in self._leaves(root):
            batch += leaf.pairs
            batch_pages += leaf.page_count
            if batch_pages * self.state.page_size_bytes >= _BATCH_BYTES:
                yield batch
                batch = []
                batch_pages = 0
        yield batch

    def _leaves(self, root: int) -> Iterator[TreePage]:
        last = b""
        pages = [root]
        read_count = 0
        while pages:
            number = pages.pop()
            read_count += 1
            try:
                node = self._format.read_node(self._fd, number, self.state)
            except (ValueError, OverflowError) as error:
                raise self._damage(number, str(error)) from error
            keys = [last, *(key for key, _ in node.pairs)]
            if any(key >= following for key, following in pairwise(keys)):
                raise self._damage(
                    number, f"database page {number} has keys out of order"
                )
            if read_count > self.state.page_count:
                raise self._damage(
                    number, f"database page {number} is part of a reference cycle"
                )
            last = keys[-1]
            yield node
            pages += [page for _, page in reversed(node.children)]

    def _damage(self, number: int, message: str) -> BackendDamagedError:
        offset = number * self.state.page_size_bytes
        return BackendDamagedError(message, path=str(self._path), offset=offset)
