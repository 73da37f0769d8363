"""Writes a snapshot of the backend in the format of bbolt, etcd's database.

`etcdctl snapshot restore` reads this file, so miniet's data can move to a real etcd.

    page 0, 1   meta pages: page size, root page, page count, transaction id, checksum
    page 2 ...  for each bucket: its leaves, with each branch page after the leaf that
                fills it; its root page comes last
    the rest    the root tree: bucket name -> root page of the bucket

    page:       id u64, flags u16, element count u16, overflow u32, elements, data
    leaf:       element flags u32, pos u32, key bytes u32, value bytes u32
    branch:     element pos u32, key bytes u32, child page u64
    (pos: from the start of the element to its key)

The file is written from start to end, with one unfinished page per tree level in
memory. Its first page already names the root page and the file size, so all key-value
pairs are read twice. The first pass writes nothing and only computes these two numbers,
which depend on the sizes of the pairs alone. A value larger than a page continues in
the pages after it.

Differences from etcd's files: no bucket is stored inline, there is no free list, and
branch pages are filled to two thirds. bbolt rebalances the pages that it changes.

Source: bbolt 1.3.3 page.go, node.go, bucket.go, db.go.
"""

import struct
from collections import deque
from collections.abc import Iterator
from typing import Final

from miniet.backend.long_names import etcd_pairs
from miniet.backend.read_tx import ReadTx
from miniet.common.schema import BUCKETS, KEY_BYTES_MAX

PAGE_SIZE_BYTES: Final = 4096
BLOB_SIZE_BYTES: Final = 32 * 1024

BRANCH, LEAF, META = 0x01, 0x02, 0x04
PLAIN_VALUE, BUCKET_VALUE = 0, 1
MAGIC: Final = 0xED0CDAED
VERSION: Final = 2
NO_FREE_LIST: Final = (1 << 64) - 1
FIRST_TREE_PAGE: Final = 2

PAGE: Final = struct.Struct("<QHHI")
META_FIELDS: Final = struct.Struct("<IIIIQQQQQ")
CHECKSUM: Final = struct.Struct("<Q")
LEAF_ELEMENT: Final = struct.Struct("<IIII")
BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
BUCKET: Final = struct.Struct("<QQ")

_LEAF_FILL_BYTES: Final = PAGE_SIZE_BYTES * 9 // 10
# A branch page counts as full at this size, which leaves room for three more elements
# with keys of `KEY_BYTES_MAX`. One is the element that crosses this size. The other two
# are for the last page of a tree level, which may take two extra elements. User and
# role names that are longer than `KEY_BYTES_MAX` continue on overflow pages.
_BRANCH_FILL_BYTES: Final = (
    PAGE_SIZE_BYTES - PAGE.size - 3 * (BRANCH_ELEMENT.size + KEY_BYTES_MAX)
)


class BoltSnapshot:
    """The state of a read transaction, as the bytes of a bbolt file.

    Iterate to get the file in blobs of 32 KiB; the last blob may be shorter. You may
    iterate more than once. The caller closes the transaction afterwards.

    Memory: one page per tree level, and two blobs. Cost: the constructor and each
    iteration read all key-value pairs.
    """

    def __init__(self, read_tx: ReadTx) -> None:
        self._read_tx = read_tx
        plan = _Pages(write=False)
        for _ in self._write_trees(plan):
            pass
        self._plan = plan

    @property
    def size_bytes(self) -> int:
        """Length of the file."""
        return self._plan.page_count * PAGE_SIZE_BYTES

    def __iter__(self) -> Iterator[bytes]:
        pages = _Pages(write=True)
        for page in (0, 1):
            pages.append([self._meta_page(page)])
        yield from self._write_trees(pages)
        assert pages.page_count == self._plan.page_count
        while pages.waiting_bytes:
            yield pages.take_blob()

    def _write_trees(self, pages: _Pages) -> Iterator[bytes]:
        roots = _Tree(pages, BUCKET_VALUE)
        for bucket in BUCKETS:
            tree = _Tree(pages, PLAIN_VALUE)
            for key, value in etcd_pairs(self._read_tx, bucket):
                tree.add(key, value)
                while pages.waiting_bytes >= BLOB_SIZE_BYTES:
                    yield pages.take_blob()
            roots.add(bucket, BUCKET.pack(tree.finish(), 0))
        pages.root = roots.finish()

    def _meta_page(self, page: int) -> bytes:
        fields = META_FIELDS.pack(
            MAGIC,
            VERSION,
            PAGE_SIZE_BYTES,
            0,
            self._plan.root,
            0,
            NO_FREE_LIST,
            self._plan.page_count,
            # The transaction id. Transaction t writes meta page t mod 2, and bbolt uses
            # the meta page with the higher id.
            2 - page,
        )
        return PAGE.pack(page, META, 0, 0) + fields + CHECKSUM.pack(fnv1a(fields))


class _Pages:
    """Assigns page numbers in file order, and collects the bytes of the pages."""

    def __init__(self, *, write: bool) -> None:
        self.write = write
        self.page_count = FIRST_TREE_PAGE
        self.root = 0
        self.waiting_bytes = 0
        self._waiting: deque[memoryview] = deque()

    def allocate(self, size_bytes: int) -> tuple[int, int]:
        """Reserve pages for `size_bytes`; return (first page, overflow page count)."""
        first = self.page_count
        count = -(-size_bytes // PAGE_SIZE_BYTES)
        self.page_count += count
        return first, count - 1

    def append(self, parts: list[bytes | memoryview]) -> None:
        """Queue the contents of the pages that `allocate` has just reserved.

        The last page is padded with zeros.
        """
        size_bytes = sum(map(len, parts))
        padding = bytes(-size_bytes % PAGE_SIZE_BYTES)
        parts = [*parts, padding]
        # Join the byte strings only if they fit in one page, to avoid an extra copy of
        # a large value.
        if size_bytes <= PAGE_SIZE_BYTES:
            parts = [b"".join(parts)]
        self._waiting.extend(map(memoryview, parts))
        self.waiting_bytes += size_bytes + len(padding)

    def take_blob(self) -> bytes:
        """Remove and return the next 32 KiB of the file, or less at its end."""
        missing_bytes = min(BLOB_SIZE_BYTES, self.waiting_bytes)
        self.waiting_bytes -= missing_bytes
        parts = []
        while missing_bytes:
            part = self._waiting.popleft()
            if len(part) > missing_bytes:
                self._waiting.appendleft(part[missing_bytes:])
                part = part[:missing_bytes]
            parts.append(part)
            missing_bytes -= len(part)
        return b"".join(parts)


class _Tree:
    """Builds a B+tree from key-value pairs in key order, from the leaves up."""

    def __init__(self, pages: _Pages, flags: int) -> None:
        self._pages = pages
        self._flags = flags
        # The unfinished leaf, and its size with header and elements.
        self._pairs: list[tuple[bytes | memoryview, bytes | memoryview]] = []
        self._size = PAGE.size
        # The unfinished branch page of each level, lowest first.
        self._branches: list[_Branch] = []

    def add(self, key: bytes | memoryview, value: bytes | memoryview) -> None:
        size = LEAF_ELEMENT.size + len(key) + len(value)
        if self._pairs and self._size + size > _LEAF_FILL_BYTES:
            self._end_leaf()
        self._pairs.append((key, value))
        self._size += size

    def finish(self) -> int:
        """Write the unfinished pages; return the number of the root page."""
        # An empty tree consists of one empty leaf.
        if self._pairs or not self._branches:
            self._end_leaf()
        height = 0
        while len(children := self._branches[height].children) > 1:
            self._end_branch(height, children)
            height += 1
        return children[0][1]

    def _end_leaf(self) -> None:
        pairs = self._pairs
        page, overflow = self._pages.allocate(self._size)
        if self._pages.write:
            parts: list[bytes | memoryview] = [
                PAGE.pack(page, LEAF, len(pairs), overflow)
            ]
            position = LEAF_ELEMENT.size * len(pairs)
            flags = self._flags
            for key, value in pairs:
                key_bytes, value_bytes = len(key), len(value)
                parts.append(LEAF_ELEMENT.pack(flags, position, key_bytes, value_bytes))
                position += key_bytes + value_bytes - LEAF_ELEMENT.size
            for pair in pairs:
                parts += pair
            self._pages.append(parts)
        first_key = bytes(pairs[0][0]) if pairs else b""
        self._pairs = []
        self._size = PAGE.size
        self._add_child(0, first_key, page)

    def _add_child(self, height: int, first_key: bytes, page: int) -> None:
        if height == len(self._branches):
            self._branches.append(_Branch())
        branch = self._branches[height]
        branch.add(first_key, page)
        if branch.size >= _BRANCH_FILL_BYTES and len(branch.children) >= 4:
            # Keep two children for the next page: a branch page needs at least two.
            full, branch.children = branch.children[:-2], branch.children[-2:]
            branch.size = 0
            self._end_branch(height, full)

    def _end_branch(self, height: int, children: list[tuple[bytes, int]]) -> None:
        size = PAGE.size + sum(BRANCH_ELEMENT.size + len(key) for key, _ in children)
        page, overflow = self._pages.allocate(size)
        if self._pages.write:
            parts: list[bytes | memoryview] = [
                PAGE.pack(page, BRANCH, len(children), overflow)
            ]
            position = BRANCH_ELEMENT.size * len(children)
            for key, child in children:
                parts.append(BRANCH_ELEMENT.pack(position, len(key), child))
                position += len(key) - BRANCH_ELEMENT.size
            parts += [key for key, _ in children]
            self._pages.append(parts)
        self._add_child(height + 1, children[0][0], page)


class _Branch:
    """An unfinished branch page."""

    __slots__ = ("children", "size")

    def __init__(self) -> None:
        # (first key below the child, page number of the child)
        self.children: list[tuple[bytes, int]] = []
        # Bytes that the children take in the page, except for the last two children,
        # which `_Tree` holds back for the next page.
        self.size = 0

    def add(self, first_key: bytes, page: int) -> None:
        self.children.append((first_key, page))
        if len(self.children) > 2:
            self.size += BRANCH_ELEMENT.size + len(self.children[-3][0])


def fnv1a(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which bbolt uses as checksum of a meta page."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & (1 << 64) - 1
    return value
