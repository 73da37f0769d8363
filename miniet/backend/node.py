"""The contents of one page of a backend's file, and of its newest meta page."""

import os
from dataclasses import dataclass

Pair = tuple[bytes, bytes]


@dataclass(frozen=True, slots=True)
class FileState:
    """The contents of the newest meta page."""

    transaction_id: int
    page_size_bytes: int
    page_count: int
    """Number of pages ever allocated."""
    root: int
    """Root page of the tree that holds the buckets; -1 if that tree is empty."""
    own_page_count: int
    """Pages in use that belong to no bucket's tree: meta pages and free list."""
    free_list_page: int = -1
    """First page of bbolt's freelist; -1 if the file stores none."""


@dataclass(slots=True)
class TreePage:
    """One page of a tree: a leaf has key-value pairs, and a branch has children."""

    pairs: list[Pair]
    children: list[tuple[bytes, int]]
    """(first key that the child may hold, page of the child), in key order."""
    page_count: int = 1
    """Number of pages, including the overflow pages of large values."""


class CutOffError(ValueError):
    """The file is too short: it ends before the bytes that were to be read."""


def read_exactly(fd: int, size: int, offset: int) -> bytes:
    """Read exactly `size` bytes at `offset`.

    Raises:
        CutOffError: the file ends before that.
    """
    data = os.pread(fd, size, offset)
    if len(data) < size:
        raise CutOffError("the database is truncated: unexpected end of file")
    return data
