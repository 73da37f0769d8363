"""Replaces the store's file by a copy without free space."""

import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from pathlib import Path
from typing import Final

import lmdb

from miniet.backend.errors import DefragmentError
from miniet.backend.files import copy_beside, lock, write_trouble
from miniet.schema import BUCKETS

_PAIRS_PER_TRANSACTION: Final = 10_000
"""Limits the memory that the copy needs; etcd uses the same number."""

Batch = Iterable[tuple[bytes, bytes]] | Iterable[tuple[memoryview, memoryview]]
"""Pairs that are written in one transaction, in ascending key order."""


def replace_file(
    path: Path,
    source: lmdb.Environment,
    databases: Mapping[bytes, lmdb._Database],
    *,
    sync: bool,
) -> int:
    """Replace the file of `source` by a compact copy; return the copy's descriptor.

    The copy is locked; `source` still has the old file open.

    Raises:
        DefragmentError: the copy failed; the old file is unchanged.
    """
    with copy_beside(path) as copy:
        try:
            write_compact_copy(source, databases, copy)
            fd = os.open(copy, os.O_RDWR | os.O_CLOEXEC)
            try:
                # Lock before the rename: the file at `path` is always locked.
                lock(fd, copy)
                if sync:
                    os.fsync(fd)
                copy.rename(path)
            except BaseException:
                os.close(fd)
                raise
        except (lmdb.Error, OSError) as error:
            raise DefragmentError(str(copy), write_trouble(error, copy)) from error
        return fd


def write_compact_copy(
    source: lmdb.Environment,
    databases: Mapping[bytes, lmdb._Database],
    target: Path,
) -> None:
    """Copy the last committed pairs of all buckets into the new file `target`.

    This copies pair by pair. LMDB's own compacting copy leaves out free pages, but
    copies pages that are mostly empty, and a compaction of revisions leaves many of
    them. With 70 of 100 MB deleted in random places, LMDB's copy had 62 MB and took
    35 ms; this copy has 22 MB and takes 105 ms.

    Args:
        databases: the buckets of `source`.
        target: created by this call, but not synced.
    Raises:
        lmdb.Error, OSError: the copy is unfinished; the caller removes it.
    """
    with source.begin(buffers=True) as reading:
        buckets = (
            (bucket, _batches(reading.cursor(database)))
            for bucket, database in databases.items()
        )
        write_file(target, source.info()["map_size"], buckets)


def _batches(source: "lmdb.Cursor[memoryview]") -> Iterator[Batch]:
    pairs = iter(source)
    # A list of all pairs of a batch would take as long as writing them.
    for first in pairs:
        yield chain((first,), islice(pairs, _PAIRS_PER_TRANSACTION - 1))


def write_file(
    target: Path, map_bytes: int, buckets: Iterable[tuple[bytes, Iterable[Batch]]]
) -> None:
    """Write a new file with these buckets.

    Args:
        target: created by this call, but not synced.
        map_bytes: limit for the size of the file.
        buckets: each with its pairs in ascending key order, in batches.
    Raises:
        lmdb.Error, OSError: the file is unfinished; the caller removes it.
    Memory: the pages of one batch.
    """
    copy = lmdb.open(
        bytes(target),
        subdir=False,
        map_size=map_bytes,
        max_dbs=len(BUCKETS),
        mode=0o600,
        # No lock and no syncs: the file is not in use before the copy is complete.
        lock=False,
        sync=False,
        metasync=False,
        lib_version=0,
    )
    try:
        for bucket, batches in buckets:
            database = copy.open_db(bucket)
            for batch in batches:
                with copy.begin(write=True) as writing:
                    writing.cursor(database).putmulti(batch, append=True)
    finally:
        copy.close()
