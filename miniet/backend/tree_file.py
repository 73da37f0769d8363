"""Reads a backend's file, bbolt or LMDB, even if it is in use or damaged.

    file = open_tree_file(path)         nothing is locked, mapped or written
    for key, value in file.pairs(KEY):  newest first
        ...
    file.damages                        what could not be read, and where

The file is read page by page, so a larger file needs no more memory. Key-value pairs
are read in descending order, because the newest revision of a key is needed to classify
the older ones.

A server may write to the file meanwhile. Neither format overwrites a page of its newest
state (its last commit). So a page is valid if its state is still the newest after the
page was read. If not, reading continues in the newest state, after the last key read.
The result may then mix several states, but each key-value pair that was not deleted is
read exactly once.
"""

import os
from collections.abc import Callable, Iterator, Set
from pathlib import Path
from typing import Final, Protocol

from miniet.backend.bolt import FIRST_TREE_PAGE
from miniet.backend.bolt import MAGIC as BOLT_MAGIC
from miniet.backend.bolt_pages import BoltFormat, has_invalid_free_list
from miniet.backend.errors import BackendDamagedError
from miniet.backend.lmdb_pages import LmdbFormat
from miniet.backend.node import CutOffError, FileState, Pair, TreePage
from miniet.backend.pages import MAGIC, PAGE
from miniet.common.system import read_ahead
from miniet.errors import DataError

DAMAGES_MAX: Final = 10
"""Limit on individually reported errors. A failing disk can cause thousands."""

_RETRIES_MAX: Final = 100
"""How often to retry a page in a newer state of the file before giving up.

A server commits ten new states per second, rarely more.
"""

_GAP_PAGES: Final = 8
"""Read-ahead includes gaps of up to this many unneeded pages, and skips larger ones."""


class PageFormat(Protocol):
    """Reads the pages of one of the two file formats."""

    name: str

    def read_state(self, fd: int, path: str) -> FileState:
        """Read the newest valid meta page.

        Raises:
            BackendDamagedError: the file has no valid meta page.
        """
        ...

    def read_node(self, fd: int, number: int, state: FileState) -> TreePage:
        """Read one page of a tree.

        Raises:
            ValueError: page `number` is not a valid page of a tree.
        """
        ...

    def next_transaction_id(self, fd: int, state: FileState) -> int:
        """Read the transaction id of the meta page that the next commit writes."""
        ...

    def open_bucket(self, value: bytes) -> int | TreePage:
        """Return the root page of a bucket, -1 if it is empty, or its inline node.

        Raises:
            ValueError: `value` is not the record of a bucket.
        """
        ...


class _PassedError(Exception):
    """A newer commit exists, so the page that was just read may have been reused."""


class TreeFile:
    """A bbolt or LMDB file that is open for reading.

    state: the commit being read; replaced if a running server commits again.
    damages: the first `DAMAGES_MAX` of the `damage_count` errors found so far.
    page_count: pages in use found so far; complete once every bucket was read.
    restart_count: how often a server's commit forced a switch to a newer state.
    """

    def __init__(
        self,
        fd: int,
        path: Path,
        page_format: PageFormat,
        on_read: Callable[[int], None] | None = None,
    ) -> None:
        """Take ownership of an open file; `open_tree_file` detects its format."""
        self._fd = fd
        self._path = path
        self._format = page_format
        self._on_read = on_read
        self.damages: list[BackendDamagedError] = []
        self.damage_count = 0
        self._is_cut_off = False
        self.restart_count = 0
        # How often a server's commit has restarted the read since the last key-value
        # pair was read.
        self._retries = 0
        # Buckets whose pages are already included in `page_count`.
        self._counted: set[bytes] = set()
        # Page number of the last yielded key-value pair.
        self._page = 0
        self.state = page_format.read_state(fd, str(path))
        self.page_count = self.state.own_page_count
        self._buckets = self._read_buckets()

    def __repr__(self) -> str:
        return f"<TreeFile {self.format} pages={self.state.page_count}>"

    def close(self) -> None:
        """Close the file."""
        os.close(self._fd)

    @property
    def format(self) -> str:
        """`bbolt` or `LMDB`."""
        return self._format.name

    @property
    def buckets(self) -> Set[bytes]:
        """Names of the buckets in the file."""
        return self._buckets.keys()

    @property
    def disk_bytes(self) -> int:
        """Length of the file."""
        return os.fstat(self._fd).st_size

    @property
    def size_bytes(self) -> int:
        """Pages ever allocated, in bytes: etcd's DbSize."""
        return self.state.page_count * self.state.page_size_bytes

    @property
    def in_use_bytes(self) -> int:
        """Size of the pages in use (`page_count`): etcd's DbSizeInUse."""
        return self.page_count * self.state.page_size_bytes

    def pairs(self, bucket: bytes) -> Iterator[Pair]:
        """Yield a bucket's key-value pairs in descending key order.

        A missing bucket yields nothing. Pages that cannot be read are skipped and added
        to `damages`. Finish one bucket before you read the next.
        """
        page_count = self.page_count
        before: bytes | None = None
        is_done = False
        self._retries = 0
        while not is_done:
            try:
                for leaf in self._leaves_of(bucket, before):
                    yield from leaf
                    before = leaf[-1][0]
                    self._retries = 0
                is_done = True
            except _PassedError:
                self._count_retry()
            if not is_done:
                self._take_newest_state()
        if bucket in self._counted:
            self.page_count = page_count
        self._counted.add(bucket)

    def loose_pairs(self, is_wanted: Callable[[bytes], bool]) -> Iterator[Pair]:
        """Yield the key-value pairs of all readable leaves, in descending order.

        Use this for a file that has lost the branch pages above its leaves. Freed pages
        are also read, so some of the keys may have been deleted. No key is yielded
        twice.

        Args:
            is_wanted: given the last key of a leaf, returns whether to read the leaf.

        Memory: 80 bytes per leaf.
        """
        found = []
        for number in range(FIRST_TREE_PAGE, self.state.page_count):
            try:
                node = self._format.read_node(self._fd, number, self.state)
            except CutOffError:
                break
            except ValueError, OSError, OverflowError:
                continue
            if node.pairs and is_wanted(node.pairs[-1][0]):
                found.append(node.pairs[-1][0] + number.to_bytes(8, "big"))
        found.sort(reverse=True)
        before: bytes | None = None
        for place in found:
            self._page = int.from_bytes(place[-8:], "big")
            node = self._format.read_node(self._fd, self._page, self.state)
            if pairs := _descending(node.pairs, before):
                yield from pairs
                before = pairs[-1][0]

    def check_free_list(self) -> None:
        """Add an error to `damages` if etcd could not load the freelist."""
        if has_invalid_free_list(self._fd, self.state) and not self._is_passed():
            page = self.state.free_list_page
            message = f"page {page} is not a valid freelist; etcd cannot open the file"
            self._note(page * self.state.page_size_bytes, message)

    def check_length(self) -> None:
        """Add an error to `damages` if the file is truncated.

        This applies even if only free pages were lost.
        """
        if self.disk_bytes < self.size_bytes and not self._is_cut_off:
            self._damage_end()

    def report(self, message: str) -> None:
        """Record in `damages` that the last yielded key-value pair is invalid."""
        self._damage(self._page, message)

    def _take_newest_state(self) -> None:
        self.restart_count += 1
        self.state = self._format.read_state(self._fd, str(self._path))
        met = self.page_count
        self._buckets = self._read_buckets()
        self.page_count = met

    def _count_retry(self) -> None:
        self._retries += 1
        if self._retries > _RETRIES_MAX:
            raise DataError(
                "the server changes the database file faster than miniet can read it",
                path=str(self._path),
                remedy="pass a file from `etcdctl snapshot save` instead",
            )

    def _read_buckets(self) -> dict[bytes, bytes]:
        """Read the tree of buckets, which has one or two pages."""
        while True:
            try:
                leaves = self._leaves(self.state.root, b"", None, None)
                return dict(pair for leaf in leaves for pair in leaf)
            except _PassedError:
                self._count_retry()
            self.state = self._format.read_state(self._fd, str(self._path))

    def _leaves_of(self, bucket: bytes, before: bytes | None) -> Iterator[list[Pair]]:
        record = self._buckets.get(bucket)
        if record is None:
            return
        try:
            root = self._format.open_bucket(record)
        except ValueError as error:
            self._damage(self.state.root, str(error))
            return
        if isinstance(root, int):
            yield from self._leaves(root, b"", None, before)
        elif pairs := _descending(root.pairs, before):
            yield pairs

    def _leaves(
        self, number: int, first: bytes, end: bytes | None, before: bytes | None
    ) -> Iterator[list[Pair]]:
        """Yield the key-value pairs of each leaf below page `number`, last first.

        The keys below that page are expected to lie in [first, end).

        Args:
            before: leave out this key and all later keys.
        """
        node = None if number < 0 else self._node(number, first, end)
        if node is None:
            return
        if pairs := _descending(node.pairs, before):
            self._page = number
            yield pairs
        children = node.children
        if before is not None:
            # Skip the children that hold only keys from `before` on. Always keep the
            # first child, which may hold keys below its own key in this branch.
            children = [each for each in children if each[0] < before] or children[:1]
        self._read_ahead([page for _, page in children])
        for position in reversed(range(len(children))):
            key, page = children[position]
            low = key if position else first
            yield from self._leaves(page, low, end, before)
            end = key
        # Count a page only after its children, so that it is counted once. An
        # unfinished branch page is read again whenever a server's commit restarts the
        # read.
        if pairs or before is None or children:
            self.page_count += node.page_count

    def _node(self, number: int, first: bytes, end: bytes | None) -> TreePage | None:
        """Read a tree page; None if it is damaged or has keys outside [first, end).

        Raises:
            _PassedError: a server has committed since `self.state` was read.
        """
        node, trouble = None, None
        try:
            node = self._format.read_node(self._fd, number, self.state)
            _check_range(node, first, end)
        except (ValueError, OSError, OverflowError) as error:
            trouble = error
        if self._is_passed():
            raise _PassedError
        if node is None or trouble is not None:
            if isinstance(trouble, CutOffError):
                self._damage_end()
            else:
                self._damage(number, str(trouble))
            return None
        count = self.state.page_count
        if any(page >= count for _, page in node.children):
            self._damage(
                number, f"database page {number} refers to pages that do not exist"
            )
            node.children = [each for each in node.children if each[1] < count]
        if self._on_read is not None:
            self._on_read(node.page_count * self.state.page_size_bytes)
        return node

    def _is_passed(self) -> bool:
        """Return whether a server has committed since `self.state` was read."""
        own = self.state.transaction_id
        if self._format.next_transaction_id(self._fd, self.state) <= own:
            return False
        # Ignore a meta page that is only half written: it is not valid.
        newest = self._format.read_state(self._fd, str(self._path))
        return newest.transaction_id != own

    def _damage(self, number: int, message: str) -> None:
        self.damage_count += 1
        if len(self.damages) < DAMAGES_MAX:
            self._note(number * self.state.page_size_bytes, message)

    def _damage_end(self) -> None:
        """Count an unreadable page past the file's end; report truncation once."""
        self.damage_count += 1
        if not self._is_cut_off:
            self._is_cut_off = True
            message = f"the file is truncated; expected {self.size_bytes:,} bytes"
            self._note(self.disk_bytes, message)

    def _note(self, offset: int, message: str) -> None:
        self.damages.append(
            BackendDamagedError(message, path=str(self._path), offset=offset)
        )

    def _read_ahead(self, pages: list[int]) -> None:
        """Advise the OS which pages are read next, so that it loads them together.

        The OS reads ahead by itself only if a file is read forwards.
        """
        if not pages:
            return
        size = self.state.page_size_bytes
        pages.sort()
        start = last = pages[0]
        for page in [*pages[1:], -1]:
            if not 0 <= page - last <= _GAP_PAGES:
                length = (last + 1 - start) * size
                read_ahead(self._fd, start * size, length)
                start = page
            last = page


def is_database(head: bytes) -> bool:
    """Return whether a file that starts with `head` is, or was, a bbolt or LMDB file.

    Pass 8 KiB or more to also recognize a file whose first page is damaged.
    """
    magics = [magic.to_bytes(4, "little") for magic in (BOLT_MAGIC, MAGIC)]
    starts = [page + PAGE.size for page in (0, 4096, 16384, 65536)]
    return any(head[start : start + 4] in magics for start in starts)


def open_tree_file(
    path: Path, on_read: Callable[[int], None] | None = None
) -> TreeFile:
    """Open a backend's file of either format for reading.

    Args:
        on_read: called with the size in bytes of each page that is read.
    Raises:
        BackendDamagedError: the file has neither format, or its meta pages are damaged.
        OSError: the file cannot be opened.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return TreeFile(
            fd, path, LmdbFormat() if _is_lmdb(fd) else BoltFormat(), on_read
        )
    except BaseException:
        os.close(fd)
        raise


def is_lmdb_file(path: Path) -> bool:
    """Return whether a file begins as an LMDB file; it may be incomplete."""
    with open(path, "rb") as file:
        return _is_lmdb(file.fileno())


def _is_lmdb(fd: int) -> bool:
    # Both formats have their magic number after the header of the first page.
    return os.pread(fd, 4, PAGE.size) == MAGIC.to_bytes(4, "little")


def _descending(pairs: list[Pair], before: bytes | None) -> list[Pair]:
    if before is not None and pairs and pairs[-1][0] >= before:
        pairs = [pair for pair in pairs if pair[0] < before]
    return pairs[::-1]


def _check_range(node: TreePage, first: bytes, end: bytes | None) -> None:
    keys = node.pairs or node.children
    # Check the lower bound only for leaves: the first key of a branch page may be
    # missing, or lower than all keys in its subtree.
    is_below = bool(node.pairs) and node.pairs[0][0] < first
    if is_below or (end is not None and keys and keys[-1][0] >= end):
        raise ValueError(
            "a database page has keys outside the range of its parent page"
        )
