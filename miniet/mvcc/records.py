"""Read the records of bucket `key` in batches too small to stall the server."""

from collections.abc import Iterator, Sequence

from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import cost, step_bytes, step_items
from miniet.errors import InvariantError
from miniet.mvcc.packed import BackendKey
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_revision_key

Record = tuple[memoryview, memoryview]
"""Backend key and stored key-value pair, valid until the next write."""


def scan_records(
    tx: ReadTx, start: bytes, end: bytes
) -> Iterator[tuple[list[Record], int]]:
    """Yield the records in [start, end) in batches, as (views, cost).

    The cost is the work of reading the batch, as `steps.cost` counts it. No cursor
    stays open between batches, so writes, commits and defragmentation may happen
    between them.
    """
    is_full = True
    while is_full:
        records, size = tx.batch(KEY_BUCKET, start, end, step_items(), step_bytes())
        is_full = len(records) == step_items() or size >= step_bytes()
        if records:
            start = records[-1][0].tobytes() + b"\x00"
            yield records, cost(len(records), size)


def read_pairs(
    tx: ReadTx, keys: Sequence[BackendKey], bytes_max: int = 0
) -> list[memoryview]:
    """Return views of the key-value pairs under these keys; see `ReadTx.get_all`."""
    try:
        return tx.get_all(KEY_BUCKET, keys, bytes_max)
    except KeyError as error:
        main, sub, _ = parse_revision_key(error.args[0])
        text = f"revision {main}.{sub} is not in the backend"
        raise InvariantError(text) from error
