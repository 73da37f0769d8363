"""Reads the pages of a bbolt file one at a time; `bolt` describes the layout."""

import os
import struct
from typing import Final

from miniet.backend.bolt import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    CHECKSUM,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    META_FIELDS,
    NO_FREE_LIST,
    PAGE,
    VERSION,
    fnv1a,
)
from miniet.backend.errors import BackendDamagedError
from miniet.backend.node import FileState, TreePage, read_exactly

_FREE_LIST: Final = 0x10
_META_END: Final = PAGE.size + META_FIELDS.size + CHECKSUM.size
_TRANSACTION_ID_OFFSET: Final = PAGE.size + META_FIELDS.size - 8
_PAGE_SIZES: Final = [1 << power for power in range(10, 17)]
"""Page sizes to try as the offset of the second meta page if the first is damaged.

A file has the page size of the system on which it was created.
"""


class BoltFormat:
    """The bbolt format of the databases and snapshots of etcd 3.3 to 3.7."""

    name = "bbolt"

    def read_state(self, fd: int, path: str) -> FileState:
        """Read the newest valid meta page.

        Transaction t writes meta page t mod 2 and does not touch the other page, so
        one of the two stays valid when the process is killed.

        Raises:
            BackendDamagedError: both meta pages are invalid, or this is another kind of
                file.
        """
        first = _read_meta(fd, 0)
        sizes = [first.page_size_bytes] if first else _PAGE_SIZES
        states = [first, *(_read_meta(fd, size) for size in sizes)]
        valid = [state for state in states if state is not None]
        if not valid:
            raise BackendDamagedError(
                "both meta pages of the database are invalid",
                path=path,
            )
        return max(valid, key=lambda state: state.transaction_id)

    def read_node(self, fd: int, number: int, state: FileState) -> TreePage:
        """Read one page of a tree, with its overflow pages.

        Raises:
            ValueError: page `number` is not a valid page of a tree.
        """
        size = state.page_size_bytes
        image = read_exactly(fd, size, number * size)
        own, _, _, overflow = PAGE.unpack_from(image)
        if own != number:
            raise ValueError(f"database page {number} has an invalid header")
        if overflow:
            # The elements on the first page give the data's length. Check the header's
            # overflow count against that before reading more.
            if _end(image) <= overflow * size:
                raise ValueError(f"database page {number} has too many overflow pages")
            image += read_exactly(fd, overflow * size, (number + 1) * size)
        node = _parse(image)
        node.page_count = 1 + overflow
        return node

    def next_transaction_id(self, fd: int, state: FileState) -> int:
        """Read the transaction id of the meta page that the next commit writes."""
        page = (state.transaction_id + 1) % 2
        offset = page * state.page_size_bytes + _TRANSACTION_ID_OFFSET
        return int.from_bytes(os.pread(fd, 8, offset), "little")

    def open_bucket(self, value: bytes) -> int | TreePage:
        """Return the root page of a bucket, or the node of a bucket stored inline.

        Raises:
            ValueError: `value` is not the record of a bucket.
        """
        if len(value) < BUCKET.size:
            raise ValueError("a bucket header in the database is truncated")
        root = int(BUCKET.unpack_from(value)[0])
        return root or _parse(value[BUCKET.size :])


def has_invalid_free_list(fd: int, state: FileState) -> bool:
    """Return whether the meta page points to a freelist that makes bbolt panic."""
    if state.free_list_page < 0:
        return False
    if state.free_list_page >= state.page_count:
        return True
    header = os.pread(fd, PAGE.size, state.free_list_page * state.page_size_bytes)
    return len(header) < PAGE.size or not PAGE.unpack(header)[1] & _FREE_LIST


def _read_meta(fd: int, offset: int) -> FileState | None:
    page = os.pread(fd, _META_END, offset)
    if len(page) < _META_END or PAGE.unpack_from(page)[1] != META:
        return None
    magic, version, page_size, _, root, _, free_list, page_count, transaction_id = (
        META_FIELDS.unpack_from(page, PAGE.size)
    )
    fields = page[PAGE.size : PAGE.size + META_FIELDS.size]
    (checksum,) = CHECKSUM.unpack_from(page, PAGE.size + META_FIELDS.size)
    # Require a matching checksum. etcd before 3.5 also accepts a checksum of 0, but no
    # release writes that.
    if (magic, version, checksum) != (MAGIC, VERSION, fnv1a(fields)):
        return None
    return FileState(
        transaction_id=transaction_id,
        page_size_bytes=page_size,
        page_count=page_count,
        root=root,
        # Two meta pages, plus the free list if the file stores one. The free list is
        # rarely longer than one page.
        own_page_count=2 + (free_list != NO_FREE_LIST),
        free_list_page=-1 if free_list == NO_FREE_LIST else free_list,
    )


def _end(image: bytes) -> int:
    """Return the end of the page's last value, computed from the first page alone."""
    _, flags, count, _ = PAGE.unpack_from(image)
    start = PAGE.size + LEAF_ELEMENT.size * (count - 1)
    if not count or start + LEAF_ELEMENT.size > len(image):
        raise ValueError(
            "a database page has overflow pages but an invalid element count"
        )
    if flags == BRANCH:  # very long user or role names; elements have the same size
        position, key_bytes, _ = BRANCH_ELEMENT.unpack_from(image, start)
        return int(start + position + key_bytes)
    _, position, key_bytes, value_bytes = LEAF_ELEMENT.unpack_from(image, start)
    return int(start + position + key_bytes + value_bytes)


def _parse(image: bytes) -> TreePage:
    """Parse a leaf page into key-value pairs, or a branch page into children.

    Raises:
        ValueError: the elements are not packed end to end, as bbolt packs them.
    """
    if len(image) < PAGE.size:
        raise ValueError("a database page is truncated")
    _, flags, count, _ = PAGE.unpack_from(image)
    if flags == BRANCH:
        return TreePage([], _children(image, count))
    if flags != LEAF:
        raise ValueError("the database page is neither a branch page nor a leaf page")
    expected = PAGE.size + LEAF_ELEMENT.size * count
    if expected > len(image):
        raise ValueError("the database page is too small for its element count")
    elements = struct.unpack_from(f"<{4 * count}I", image, PAGE.size)
    pairs = []
    start = PAGE.size
    # No function calls in this loop, for speed: a file has millions of records.
    for position, key_bytes, value_bytes in zip(
        elements[1::4], elements[2::4], elements[3::4], strict=True
    ):
        key = start + position
        value = key + key_bytes
        if key != expected:
            raise ValueError("the elements of the database page are not contiguous")
        expected = value + value_bytes
        pairs.append((image[key:value], image[value:expected]))
        start += LEAF_ELEMENT.size
    if expected > len(image):
        raise ValueError(
            "the last value of a database page extends past the end of the page"
        )
    return TreePage(pairs, [])


def _children(image: bytes, count: int) -> list[tuple[bytes, int]]:
    children = []
    end = PAGE.size + BRANCH_ELEMENT.size * count
    if not count or end > len(image):
        raise ValueError("a database branch page has an invalid number of children")
    for start in range(PAGE.size, end, BRANCH_ELEMENT.size):
        position, key_bytes, child = BRANCH_ELEMENT.unpack_from(image, start)
        key = start + position
        if key + key_bytes > len(image):
            raise ValueError("a key extends past the end of its database branch page")
        children.append((image[key : key + key_bytes], child))
    return children
