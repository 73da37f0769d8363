"""Checks that an LMDB file is complete, and counts its pages in use.

LMDB trusts its file. A truncated file kills the process with SIGBUS, and a page of
zeros kills it with a failed assertion. So the file is checked before LMDB opens it. The
file's length alone proves nothing. Pages that were allocated and freed within one
transaction are never written, so a healthy file may end before the last page that its
meta page counts. The check is that every page in use exists, and that its nodes fill it
as LMDB packs them: end to end, up to the end of the page.

A file consists of pages of equal size. Pages 0 and 1 are meta pages; the page with the
higher transaction id is valid. It holds the roots of two trees: the free list (0) and
the main tree (1), whose leaves hold the roots of the buckets' trees:

    page:  number u64, pad u16, flags u16, lower u16, upper u16, node offsets u16...
    node:  low u16, high u16, flags u16, key size u16, key, data
           in a branch low, high and flags are the child's page number
    tree:  pad u32, flags u16, depth u16, branch, leaf and overflow pages u64, entries
           u64, root u64
    meta:  (page header) magic u32, version u32, address u64, map size u64, two trees,
           last page u64, transaction id u64; pad of the first tree is the page size

LMDB has no checksums. So a flipped bit in a value is not detected, and a flipped bit in
a key is detected only if it puts the keys of the page out of order.

Source: LMDB 0.9 mdb.c, MDB_page, MDB_node, MDB_db, MDB_meta.
"""

import mmap
import os
import struct
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from miniet.backend.errors import BackendDamagedError

MAGIC: Final = 0xBEEFC0DE
_VERSION: Final = 1
NO_PAGE: Final = (1 << 64) - 1
META_PAGE_COUNT: Final = 2

BRANCH, LEAF, OVERFLOW, _META = 0x01, 0x02, 0x04, 0x08
BIG_DATA, SUB_TREE = 0x01, 0x02
_INTEGER_KEY, _TREE_FLAGS = 0x08, 0xFF

PAGE: Final = struct.Struct("<QHHHH")
OVERFLOW_PAGE: Final = struct.Struct("<QHHI")
NODE: Final = struct.Struct("<HHHH")
_LEAF_NODE: Final = struct.Struct("<IHH")  # low and high as the size of the data
TREE: Final = struct.Struct("<IHHQQQQQ")
_META_HEAD: Final = struct.Struct("<II")
_META_TAIL: Final = struct.Struct("<QQ")
PAGE_NUMBER: Final = struct.Struct("<Q")
_KEY_BYTES: Final = struct.Struct("<H")

_TREES_OFFSET: Final = PAGE.size + 24
_META_END: Final = _TREES_OFFSET + 2 * TREE.size + _META_TAIL.size
TRANSACTION_ID_OFFSET: Final = _META_END - 8
"""Offset of the transaction id within a meta page."""


@dataclass(slots=True)
class Tree:
    """The file's record of one B+tree: its root and its counts."""

    depth: int
    branch_page_count: int
    leaf_page_count: int
    overflow_page_count: int
    entry_count: int
    root: int
    pad: int
    flags: int

    @property
    def page_count(self) -> int:
        return self.branch_page_count + self.leaf_page_count + self.overflow_page_count


@dataclass(slots=True)
class Meta:
    """The contents of the valid meta page: the state of the last commit."""

    page_size_bytes: int
    free_list: Tree
    main: Tree
    last_page: int
    transaction_id: int

    @property
    def size_bytes(self) -> int:
        return (self.last_page + 1) * self.page_size_bytes


def read_meta(fd: int, path: str) -> Meta:
    """Return the newer meta page of an open file.

    Raises:
        BackendDamagedError: the file is not an LMDB file of the supported version.
    """
    first = _parse_meta(os.pread(fd, _META_END, 0), 0, path)
    offset = first.page_size_bytes
    second = _parse_meta(os.pread(fd, _META_END, offset), offset, path)
    return second if second.transaction_id > first.transaction_id else first


def check_pages(fd: int, path: str) -> int:
    """Check every page in use and return their number.

    Each page must lie within the file, have the right page number and type in its
    header, and belong to only one tree. Its nodes must fill it, and its keys must be in
    the range that its parent page assigns to it. Each tree must have as many pages and
    entries as its record states. No page in the free list may be in use or listed
    twice, since LMDB would overwrite such a page.

    Raises:
        BackendDamagedError: one of the checks failed.

    Cost: reads every page and node header once. That takes about a third as long as
    rebuilding the key index from the same file.
    """
    meta = read_meta(fd, path)
    with mmap.mmap(fd, 0, prot=mmap.PROT_READ) as view:
        walk = _Walk(view, meta, path)
        walk.check_tree(meta.free_list, _Role.FREE_LIST)
        walk.check_tree(meta.main, _Role.MAIN)
        walk.check_free_pages(meta.last_page)
        return walk.page_count


def _parse_meta(page: bytes, offset: int, path: str) -> Meta:
    if len(page) < _META_END:
        raise BackendDamagedError(
            "the database is truncated: the file ends inside its meta pages",
            path=path,
            offset=offset,
        )
    magic, version = _META_HEAD.unpack_from(page, PAGE.size)
    flags = PAGE.unpack_from(page)[2]
    if flags != _META or magic != MAGIC:
        raise BackendDamagedError(
            "the database is not an LMDB file", path=path, offset=offset
        )
    if version != _VERSION:
        raise BackendDamagedError(
            f"the database has LMDB file format {version}, but only {_VERSION} is "
            "supported",
            path=path,
            offset=offset,
        )
    page_size_bytes = TREE.unpack_from(page, _TREES_OFFSET)[0]
    last_page, transaction_id = _META_TAIL.unpack_from(
        page, _TREES_OFFSET + 2 * TREE.size
    )
    if page_size_bytes < 256 or page_size_bytes & (page_size_bytes - 1):
        raise BackendDamagedError(
            f"the database header has an invalid page size of {page_size_bytes} bytes",
            path=path,
            offset=offset,
        )
    return Meta(
        page_size_bytes=page_size_bytes,
        free_list=parse_tree(page, _TREES_OFFSET),
        main=parse_tree(page, _TREES_OFFSET + TREE.size),
        last_page=last_page,
        transaction_id=transaction_id,
    )


def parse_tree(buffer: bytes | mmap.mmap, offset: int) -> Tree:
    pad, flags, depth, branches, leaves, overflows, entries, root = TREE.unpack_from(
        buffer, offset
    )
    return Tree(depth, branches, leaves, overflows, entries, root, pad, flags)


class _Role(Enum):
    """The purpose of a tree. The main tree's leaves hold the roots of the buckets."""

    FREE_LIST = auto()
    MAIN = auto()
    BUCKET = auto()


class _Found:
    """The pages and entries found so far in one tree."""

    __slots__ = ("entry_count", "pages", "role")

    def __init__(self, role: _Role) -> None:
        self.role = role
        self.pages = {BRANCH: 0, LEAF: 0, OVERFLOW: 0}
        self.entry_count = 0


class _Walk:
    """One pass over the trees of a file, which marks every visited page."""

    def __init__(self, view: mmap.mmap, meta: Meta, path: str) -> None:
        self._view = view
        self._page_size = meta.page_size_bytes
        self._path = path
        # A byte per page: 1 = visited, 2 = free. No page may be visited twice, so the
        # pass ends even if damaged pages form a cycle.
        page_end = min(len(view) // meta.page_size_bytes, meta.last_page + 1)
        self._met = bytearray(page_end)
        self._met[:META_PAGE_COUNT] = b"\x01" * META_PAGE_COUNT
        # For each record of the free list: (number of the page that holds its node,
        # file offset of its page numbers, their size in bytes).
        self._free_lists: list[tuple[int, int, int]] = []

    @property
    def page_count(self) -> int:
        return self._met.count(1)

    def check_tree(self, tree: Tree, role: _Role, listed_in: int = 0) -> None:
        """Check all pages of `tree`, and of the trees whose roots its leaves hold.

        Args:
            listed_in: page that holds the record of `tree`.
        """
        found = _Found(role)
        height = 0
        if tree.root != NO_PAGE:
            height = tree.depth
            self._visit(tree.root, height, found)
        recorded = {
            BRANCH: tree.branch_page_count,
            LEAF: tree.leaf_page_count,
            OVERFLOW: tree.overflow_page_count,
        }
        if found.pages != recorded:
            raise self._damage(
                "a B-tree's page count does not match its header", listed_in
            )
        if found.entry_count != tree.entry_count or height != tree.depth:
            raise self._damage(
                "a B-tree's entry count does not match its header", listed_in
            )
        if role is _Role.FREE_LIST:
            # LMDB also stores the file's flags and page size in the free list's record,
            # so check only the tree's own flags.
            is_known = tree.flags & _TREE_FLAGS == _INTEGER_KEY
        else:
            is_known = not tree.flags and not tree.pad
        if not is_known:
            raise self._damage("the database has an unknown B-tree type", listed_in)

    def check_free_pages(self, last_page: int) -> None:
        """Check the pages in the free list; call this after all trees are checked."""
        for number, offset, size in self._free_lists:
            try:
                pages = struct.unpack_from(f"<{size // 8}Q", self._view, offset)
            except struct.error as error:
                raise self._damage(
                    "a B-tree node extends past the end of the database file", number
                ) from error
            if not pages or pages[0] != len(pages) - 1:
                raise self._damage(
                    "a freelist record in the database has the wrong length", number
                )
            for page in pages[1:]:
                self._check_free(page, last_page, number)

    def _check_free(self, page: int, last_page: int, listed_in: int) -> None:
        if not META_PAGE_COUNT <= page <= last_page:
            raise self._damage(
                f"the database freelist is invalid: free page {page} does not exist",
                listed_in,
            )
        if page >= len(self._met):
            return  # the page was freed before it was ever written
        if self._met[page]:
            raise self._damage(
                f"the database freelist is invalid: free page {page} is in use or "
                "listed twice",
                listed_in,
            )
        self._met[page] = 2

    def _visit(self, number: int, height: int, found: _Found) -> tuple[bytes, bytes]:
        """Check one page and all pages below it; return its first and last key."""
        if height != 1:
            return self._visit_children(number, height, found)
        lower, upper = self._check_header(number, LEAF)
        found.pages[LEAF] += 1
        places = self._places(number, lower)
        found.entry_count += len(places)
        base = number * self._page_size
        page = self._view[base : base + self._page_size]
        unpack, head_bytes, page_bytes = _LEAF_NODE.unpack_from, NODE.size, len(page)
        is_special = found.role is not _Role.BUCKET
        filled = 0
        # This loop takes most of the time, so it uses local variables.
        for place in places:
            data_bytes, flags, key_bytes = unpack(page, place)
            if flags & BIG_DATA:
                data_bytes = PAGE_NUMBER.size
            end = place + head_bytes + key_bytes + data_bytes
            end += end & 1
            if end > page_bytes:
                raise self._damage(
                    f"database page {number} has an invalid node offset", number
                )
            filled += end - place
            if flags or is_special:
                self._visit_value(number, base + place, found)
        self._check_filled(number, places, upper, filled)
        if not places:
            return b"", b""
        return self._key(base + places[0]), self._key(base + places[-1])

    def _visit_children(
        self, number: int, height: int, found: _Found
    ) -> tuple[bytes, bytes]:
        """Check a branch page, its subtrees, and that its keys separate them."""
        lower, upper = self._check_header(number, BRANCH)
        found.pages[BRANCH] += 1
        places = self._places(number, lower)
        filled = 0
        first = last = b""
        for position, place in enumerate(places):
            node = number * self._page_size + place
            low, high, flags, key_bytes = NODE.unpack_from(self._view, node)
            size = NODE.size + key_bytes
            filled += size + (size & 1)
            child = low | high << 16 | flags << 32
            child_first, child_last = self._visit(child, height - 1, found)
            if position == 0:  # LMDB ignores the first key of a branch page
                first = child_first
            elif (
                found.role is not _Role.FREE_LIST  # whose keys are numbers
                and not last < self._key(node) <= child_first
            ):
                raise self._damage(
                    f"database page {number} has keys out of order", number
                )
            last = child_last
        self._check_filled(number, places, upper, filled)
        return first, last

    def _visit_value(self, number: int, node: int, found: _Found) -> None:
        """Check a leaf value that refers to other pages.

        That is a value on overflow pages, a tree's record, or a list of free pages.
        """
        low, high, flags, key_bytes = NODE.unpack_from(self._view, node)
        data = node + NODE.size + key_bytes
        value_bytes = low | high << 16
        if flags == SUB_TREE and found.role is _Role.MAIN:
            if value_bytes != TREE.size:
                raise self._damage(
                    "a B-tree header in the database has the wrong length", number
                )
            self.check_tree(parse_tree(self._view, data), _Role.BUCKET, number)
        elif flags == BIG_DATA:
            (first,) = PAGE_NUMBER.unpack_from(self._view, data)
            found.pages[OVERFLOW] += self._check_overflow(first, value_bytes)
            data = first * self._page_size + PAGE.size
        elif flags or found.role is _Role.MAIN:
            raise self._damage(
                f"database page {number} has an unknown node type", number
            )
        if found.role is _Role.FREE_LIST:
            self._free_lists.append((number, data, value_bytes))

    def _places(self, number: int, lower: int) -> tuple[int, ...]:
        """Return the offsets of a page's nodes; check that their headers fit."""
        count = (lower - PAGE.size) // 2
        base = number * self._page_size
        places = struct.unpack_from(f"<{count}H", self._view, base + PAGE.size)
        if count and max(places) > self._page_size - NODE.size:
            raise self._damage(
                f"database page {number} has an invalid node offset", number
            )
        return places

    def _check_filled(
        self, number: int, places: tuple[int, ...], upper: int, filled: int
    ) -> None:
        """Check that a page's nodes exactly fill it from offset `upper` on.

        `places` are the nodes' offsets, and `filled` is their total size in bytes.
        """
        if filled != self._page_size - upper or (places and min(places) != upper):
            raise self._damage(
                f"database page {number} has inconsistent node sizes", number
            )

    def _key(self, node: int) -> bytes:
        start = node + NODE.size
        (key_bytes,) = _KEY_BYTES.unpack_from(self._view, node + NODE.size - 2)
        return self._view[start : start + key_bytes]

    def _check_header(self, number: int, kind: int) -> tuple[int, int]:
        """Check a page's header, and return its fields `lower` and `upper`.

        `lower` is the end of the node offsets, and `upper` is the start of the nodes.
        """
        self._meet(number, 1)
        base = number * self._page_size
        own, _, flags, lower, upper = PAGE.unpack_from(self._view, base)
        if own != number or flags != kind:
            raise self._damage(
                f"database page {number} has the wrong number or type", number
            )
        if lower & 1 or not PAGE.size <= lower <= upper <= self._page_size:
            raise self._damage(f"database page {number} has an invalid header", number)
        return lower, upper

    def _check_overflow(self, number: int, value_bytes: int) -> int:
        """Check the overflow pages of one large value; return their number."""
        self._meet(number, 1)
        base = number * self._page_size
        own, _, flags, page_count = OVERFLOW_PAGE.unpack_from(self._view, base)
        if own != number or flags != OVERFLOW:
            raise self._damage(
                f"database page {number} has the wrong number or type", number
            )
        if page_count * self._page_size < PAGE.size + value_bytes:
            raise self._damage(
                f"database page {number} is too small for its value", number
            )
        self._meet(number + 1, page_count - 1)
        return int(page_count)

    def _meet(self, number: int, page_count: int) -> None:
        end = number + page_count
        if end > len(self._met):
            raise self._damage(
                f"database page {number} is referenced but out of range", number
            )
        if 1 in self._met[number:end]:
            raise self._damage(f"database page {number} is used twice", number)
        self._met[number:end] = b"\x01" * page_count

    def _damage(self, message: str, page: int) -> BackendDamagedError:
        return BackendDamagedError(
            message,
            path=self._path,
            offset=page * self._page_size,
        )
