"""Reads the pages of an LMDB file one at a time; `pages` describes the layout.

The LMDB library cannot safely read a file without its lock. A running server may reuse
pages while they are being read, and LMDB would crash on a reused page.
"""

import os
import struct

from miniet.backend.node import FileState, TreePage, read_exactly
from miniet.backend.pages import (
    BIG_DATA,
    BRANCH,
    LEAF,
    META_PAGE_COUNT,
    NO_PAGE,
    NODE,
    OVERFLOW,
    OVERFLOW_PAGE,
    PAGE,
    PAGE_NUMBER,
    TRANSACTION_ID_OFFSET,
    TREE,
    parse_tree,
    read_meta,
)


class LmdbFormat:
    """The LMDB format of miniet's databases."""

    name = "LMDB"

    def read_state(self, fd: int, path: str) -> FileState:
        """Read the newer meta page.

        Raises:
            BackendDamagedError: one of the two meta pages is damaged.
        """
        meta = read_meta(fd, path)
        return FileState(
            transaction_id=meta.transaction_id,
            page_size_bytes=meta.page_size_bytes,
            page_count=meta.last_page + 1,
            root=_page(meta.main.root),
            own_page_count=META_PAGE_COUNT + meta.free_list.page_count,
        )

    def read_node(self, fd: int, number: int, state: FileState) -> TreePage:
        """Read one page of a tree, with the overflow pages of its large values.

        Raises:
            ValueError: page `number` is not a valid page of a tree.
        """
        size = state.page_size_bytes
        image = read_exactly(fd, size, number * size)
        own, _, flags, lower, _ = PAGE.unpack_from(image)
        if own != number or flags not in (BRANCH, LEAF):
            raise ValueError(f"database page {number} has the wrong number or type")
        if not PAGE.size <= lower <= size:
            raise ValueError(f"database page {number} has an invalid header")
        node = TreePage([], [])
        places = struct.unpack_from(f"<{(lower - PAGE.size) // 2}H", image, PAGE.size)
        for place in places:
            if place + NODE.size > size:
                raise ValueError(f"database page {number} has an invalid node offset")
            low, high, kind, key_bytes = NODE.unpack_from(image, place)
            key = place + NODE.size
            value = key + key_bytes
            if flags == BRANCH:
                child = low | high << 16 | kind << 32
                node.children.append((image[key:value], child))
                continue
            value_bytes = low | high << 16
            if kind & BIG_DATA:
                data, page_count = _read_large(fd, image, value, value_bytes, size)
                node.page_count += page_count
            else:
                data = image[value : value + value_bytes]
            if len(data) < value_bytes:
                raise ValueError(f"database page {number} has an invalid node offset")
            node.pairs.append((image[key:value], data))
        return node

    def next_transaction_id(self, fd: int, state: FileState) -> int:
        """Read the transaction id of the meta page that the next commit writes."""
        page = (state.transaction_id + 1) % META_PAGE_COUNT
        offset = page * state.page_size_bytes + TRANSACTION_ID_OFFSET
        return int.from_bytes(os.pread(fd, 8, offset), "little")

    def open_bucket(self, value: bytes) -> int | TreePage:
        """Return the root page of a bucket, or -1 if the bucket is empty.

        Raises:
            ValueError: `value` is not the record of a bucket.
        """
        if len(value) != TREE.size:
            raise ValueError("a bucket header in the database has the wrong length")
        return _page(parse_tree(value, 0).root)


def _page(root: int) -> int:
    return -1 if root == NO_PAGE else root


def _read_large(
    fd: int, image: bytes, position: int, value_bytes: int, size: int
) -> tuple[bytes, int]:
    """Return a value that is stored on overflow pages, and its page count."""
    if position + PAGE_NUMBER.size > size:
        raise ValueError("an overflow page number in the database is truncated")
    (first,) = PAGE_NUMBER.unpack_from(image, position)
    header = read_exactly(fd, OVERFLOW_PAGE.size, first * size)
    own, _, flags, page_count = OVERFLOW_PAGE.unpack_from(header)
    if own != first or flags != OVERFLOW:
        raise ValueError(f"overflow page {first} is missing from the database")
    if not 0 < OVERFLOW_PAGE.size + value_bytes <= page_count * size:
        raise ValueError(f"the value on page {first} is longer than its overflow pages")
    data = read_exactly(fd, value_bytes, first * size + OVERFLOW_PAGE.size)
    return data, page_count
