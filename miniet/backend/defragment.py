"""Defragmentation: replaces the database file by a copy without free space."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

import lmdb

from miniet.backend.errors import DefragmentError
from miniet.backend.files import copy_beside, move_into_place, write_trouble
from miniet.common.schema import BUCKETS
from miniet.common.steps import Steps, checkpoint, finish, step_bytes, step_items

_BATCHES_PER_SYNC: Final = 16
"""Sync the copy after this many write transactions, because a single sync at the end
would stall the server."""

Batch = Iterable[tuple[bytes, bytes]] | Iterable[tuple[memoryview, memoryview]]
"""Key-value pairs that are written in one transaction, in ascending key order."""


def replace_file_steps(
    path: Path,
    source: lmdb.Environment,
    databases: Mapping[bytes, lmdb._Database],
    *,
    sync: bool,
) -> Steps[int]:
    """Replace the file of `source` by a compact copy; return the copy's descriptor.

    The descriptor holds the copy's lock. `source` still has the old file open.

    Raises:
        DefragmentError: the copy failed; the old file is unchanged.
    """
    with copy_beside(path) as copy:
        try:
            yield from _copy_steps(source, databases, copy, sync)
            return move_into_place(copy, path, sync=sync)
        except (lmdb.Error, OSError) as error:
            raise DefragmentError(str(copy), write_trouble(error, copy)) from error


def _copy_steps(
    source: lmdb.Environment,
    databases: Mapping[bytes, lmdb._Database],
    target: Path,
    sync: bool,
) -> Steps[None]:
    """Copy the committed key-value pairs of all buckets into the new file `target`.

    They are copied individually. LMDB's own compacting copy leaves out free pages, but
    copies pages that are mostly empty, and a compaction of revisions leaves many of
    them. With 70 of 100 MB deleted in random places, LMDB's copy had 62 MB and took 35
    ms; this copy has 22 MB and takes 105 ms.

    Args:
        databases: the buckets of `source`.
        target: created by this call; the caller does the final sync.
    Raises:
        lmdb.Error, OSError: the copy is unfinished; the caller removes it.
    """
    # Both files are mapped at the same time, and address space may be limited. The copy
    # is rarely larger than the source, so this leaves it ample room.
    source_bytes = source.info()["last_pgno"] * source.stat()["psize"]
    map_bytes = min(source.info()["map_size"], 4 * source_bytes + (16 << 20))
    with source.begin(buffers=True) as reading:
        buckets = (
            (bucket, _batches(reading.cursor(database)))
            for bucket, database in databases.items()
        )
        yield from _write_steps(target, map_bytes, buckets, sync)


def _batches(source: "lmdb.Cursor[memoryview]") -> Iterator[Batch]:
    batch: list[tuple[memoryview, memoryview]] = []
    size_bytes, count_max, bytes_max = 0, step_items(), step_bytes()
    for pair in source:
        batch.append(pair)
        size_bytes += len(pair[1])
        if len(batch) == count_max or size_bytes >= bytes_max:
            checkpoint()  # the writer still holds the previous batch
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def write_file(
    target: Path, map_bytes: int, buckets: Iterable[tuple[bytes, Iterable[Batch]]]
) -> None:
    """Write a new file with these buckets.

    Args:
        target: created by this call, but not synced.
        map_bytes: limit for the size of the file.
        buckets: (name, batches of key-value pairs in ascending key order).
    Raises:
        lmdb.Error, OSError: the file is unfinished; the caller removes it.
    Memory: the pages of one batch.
    """
    finish(_write_steps(target, map_bytes, buckets, False))


def _write_steps(
    target: Path,
    map_bytes: int,
    buckets: Iterable[tuple[bytes, Iterable[Batch]]],
    sync: bool,
) -> Steps[None]:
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
            for number, batch in enumerate(batches, 1):
                with copy.begin(write=True) as writing:
                    writing.cursor(database).putmulti(batch, append=True)
                if sync and number % _BATCHES_PER_SYNC == 0:
                    copy.sync(True)
                yield step_items()
    finally:
        copy.close()
