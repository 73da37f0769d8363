"""Read the records of bucket `key` in batches that fit into one step."""

from collections.abc import Iterator, Sequence

from miniet.errors import InvariantError
from miniet.mvcc.key_index import Revisions
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_revision_key
from miniet.schema import KEY_BUCKET
from miniet.steps import cost, step_bytes, step_items

Record = tuple[memoryview, memoryview]
"""Backend key and stored key-value pair, valid until the next write."""


def scan_records(
    tx: ReadTx, start: bytes, end: bytes | None = None
) -> Iterator[tuple[list[Record], int]]:
    """Yield the records of [start, end) in batches, each with its cost in items.

    No cursor stays open between batches, so writes, commits and defragmentation may
    happen there.
    """
    position: bytes | None = start
    while position is not None:
        records, size_bytes, position = _read_batch(tx, position, end)
        if records:
            yield records, cost(len(records), size_bytes)


def _read_batch(
    tx: ReadTx, start: bytes, end: bytes | None
) -> tuple[list[Record], int, bytes | None]:
    """Return records, the size of their values, and where to continue, if at all."""
    records: list[Record] = []
    size_bytes, bytes_max, limit = 0, step_bytes(), step_items()
    for record in tx.range(KEY_BUCKET, start, end, limit):
        records.append(record)
        size_bytes += len(record[1])
        if size_bytes >= bytes_max:
            break
    is_full = len(records) == limit or size_bytes >= bytes_max
    return records, size_bytes, bytes(records[-1][0]) + b"\x00" if is_full else None


def read_pairs(
    tx: ReadTx, keys: Sequence[Revisions], bytes_max: int = 0
) -> list[memoryview]:
    """Read the key-value pairs stored under these keys; see `ReadTx.get_all`."""
    try:
        return tx.get_all(KEY_BUCKET, keys, bytes_max)
    except KeyError as error:
        main, sub, _ = parse_revision_key(error.args[0])
        text = f"revision {main}.{sub} is not in the backend"
        raise InvariantError(text) from error
