"""Process batches of stored key-value pairs with the protobuf library's C code.

This is three to five times as fast as a Python loop over the fields of each pair. The
messages in `bulk.proto` are alternative schemas for the same encoded bytes. No message
object outlives the function that creates it.
"""

from collections.abc import Sequence
from typing import Any, Final

from miniet.common.protowire import varint
from miniet.pb import bulk_pb2

_PAIRS_TAG: Final = b"\x12"
_NO_LEASE: Final = b"\x30\x00"
"""An encoded lease field of 0, which no stored key-value pair contains. It is inserted
before each pair to mark where the pair starts."""


class Columns:
    """The fields of several key-value pairs, without the values; one list per field."""

    __slots__ = ("create_revisions", "keys", "leases", "mod_revisions", "versions")

    def __init__(self, message: bulk_pb2.KeyValueColumns) -> None:
        self.keys: list[bytes] = message.key[:]
        self.create_revisions: list[int] = message.create_revision[:]
        self.mod_revisions: list[int] = message.mod_revision[:]
        self.versions: list[int] = message.version[:]
        self.leases = _leases(message.lease[:])


def _leases(marked: list[int]) -> list[int]:
    """Return one lease ID per key-value pair, or 0 for a pair without a lease.

    In `marked`, a 0 starts each pair, followed by the pair's lease ID if it has one.
    """
    if not any(marked):
        return marked
    leases: list[int] = []
    for number in marked:
        if number:
            leases[-1] = number
        else:
            leases.append(0)
    return leases


def decode_columns(pairs: Sequence[bytes | memoryview]) -> Columns | None:
    """Decode the records of puts into columns; None if any is incomplete or corrupt."""
    try:
        message = bulk_pb2.KeyValueColumns.FromString(_NO_LEASE.join([b"", *pairs]))
    except Exception:  # protobuf's DecodeError is a plain Exception
        return None
    size = message.ByteSize()
    message.DiscardUnknownFields()
    columns = Columns(message)
    counts = {
        len(columns.keys),
        len(columns.create_revisions),
        len(columns.mod_revisions),
        len(columns.versions),
        len(columns.leases),
    }
    return columns if counts == {len(pairs)} and message.ByteSize() == size else None


class BarePairs(Sequence[bytes]):
    """The result of a `keys_only` range, already encoded for a `RangeResponse`.

    Sending the result needs only `chunks`. The chunks are split into key-value pairs
    only when the sequence is indexed.

    chunks: the field `kvs` of a `RangeResponse`, in parts.
    """

    def __init__(self) -> None:
        self.chunks: list[bytes] = []
        self._count = 0
        self._split: list[bytes] = []

    def add(self, pairs: Sequence[bytes | memoryview]) -> None:
        """Append copies of encoded key-value pairs, without their values."""
        sizes = list(map(len, pairs))
        heads = {size: _PAIRS_TAG + varint(size) for size in set(sizes)}
        parts: list[bytes | memoryview] = [b""] * (2 * len(pairs))
        parts[::2] = [heads[size] for size in sizes]
        parts[1::2] = pairs
        bare = bulk_pb2.BareKeyValues.FromString(b"".join(parts))
        bare.DiscardUnknownFields()
        self.chunks.append(bare.SerializeToString())
        self._count += len(pairs)

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, position: Any) -> Any:
        if len(self._split) != self._count:
            joined = b"".join(self.chunks)
            self._split = bulk_pb2.EncodedKeyValues.FromString(joined).pairs[:]
        return self._split[position]
