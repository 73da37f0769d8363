"""`Extents`: finds committed values in the LMDB file without using its memory map.

Reading a value through LMDB makes all of its pages resident. Inspecting the backend
that way would raise the RSS that it reports. `pages` describes the layout.
"""

import os
from bisect import bisect_right
from functools import partial

from miniet.backend.pages import (
    BIG_DATA,
    LEAF,
    NO_PAGE,
    NODE,
    OVERFLOW_PAGE,
    PAGE,
    PAGE_NUMBER,
    parse_tree,
    read_meta,
)


class Extents:
    """Locates the values of one bucket in the file, as of the last commit.

    The object is valid until the next commit starts.
    """

    def __init__(self, fd: int, path: str, bucket: bytes) -> None:
        meta = read_meta(fd, path)
        self._fd = fd
        self._page_bytes = meta.page_size_bytes
        self._pages: dict[int, bytes] = {}
        self._root = meta.main.root
        tree = self.find(bucket)
        self._root = NO_PAGE if tree is None else parse_tree(self.read(*tree), 0).root

    def find(self, key: bytes) -> tuple[int, int] | None:
        """Return the file offset and the size of a key's value; None if missing."""
        number = self._root
        while number != NO_PAGE:
            page = self._page(number)
            _, _, flags, lower, _ = PAGE.unpack_from(page)
            nodes = memoryview(page)[PAGE.size : lower].cast("H")
            # Skip the page's first key in the search. It may be empty, and its node
            # covers all keys below the second key.
            node = nodes[bisect_right(nodes, key, 1, key=partial(_key, page)) - 1]
            low, high, kind, key_bytes = NODE.unpack_from(page, node)
            if flags != LEAF:
                number = low | high << 16 | kind << 32
                continue
            if _key(page, node) != key:
                break
            value = node + NODE.size + key_bytes
            if kind & BIG_DATA:
                number = PAGE_NUMBER.unpack_from(page, value)[0]
                value = OVERFLOW_PAGE.size
            return number * self._page_bytes + value, low | high << 16
        return None

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Read a part of the file."""
        return os.pread(self._fd, size_bytes, offset)

    def _page(self, number: int) -> bytes:
        page = self._pages.get(number)
        if page is None:
            size = self._page_bytes
            page = self._pages[number] = self.read(number * size, size)
        return page


def _key(page: bytes, node: int) -> bytes:
    start = node + NODE.size
    return page[start : start + NODE.unpack_from(page, node)[3]]
