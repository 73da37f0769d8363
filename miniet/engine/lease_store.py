"""`BackendLeaseStore`: stores leases in the backend's bucket `lease`, as etcd does."""

from collections.abc import Iterator

from miniet.common.protowire import fields, signed64, varint
from miniet.common.schema import LEASE_BUCKET
from miniet.common.steps import step_items
from miniet.engine.ports import EngineBackend
from miniet.errors import DataError


class BackendLeaseStore:
    """Implements `LeaseStore`: stores each lease as a `leasepb.Lease` under its id."""

    def __init__(self, backend: EngineBackend) -> None:
        self._backend = backend

    def save(self, lease_id: int, ttl_s: int, remaining_ttl_s: int) -> None:
        value = b"".join(
            tag + varint(number)
            for tag, number in (
                (b"\x08", lease_id),
                (b"\x10", ttl_s),
                (b"\x18", remaining_ttl_s),
            )
            if number
        )
        self._backend.batch_tx.put(LEASE_BUCKET, _key(lease_id), value)

    def delete(self, lease_id: int) -> None:
        self._backend.batch_tx.delete(LEASE_BUCKET, _key(lease_id))

    def load(self) -> Iterator[tuple[int, int, int]]:
        for key, value in self._records():
            try:
                numbers = dict(fields(value))
                lease_id, ttl_s, left_s = (_int(numbers.get(n, 0)) for n in (1, 2, 3))
                if _key(lease_id) != key:
                    raise ValueError(
                        f"the lease record contains a different lease ID, {lease_id:x}"
                    )
                yield lease_id, ttl_s, left_s
            except (ValueError, TypeError) as error:
                raise DataError(
                    f"lease {key.hex()} in the backend cannot be read: {error}"
                ) from error

    def _records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield copies of all records, with no cursor open across a yield."""
        start = b""
        while True:
            found = self._backend.batch_tx.range(
                LEASE_BUCKET, start, None, step_items()
            )
            records = [(bytes(key), bytes(value)) for key, value in found]
            if not records:
                return
            yield from records
            start = records[-1][0] + b"\0"


def _key(lease_id: int) -> bytes:
    return (lease_id & (1 << 64) - 1).to_bytes(8, "big")


def _int(value: int | memoryview) -> int:
    if not isinstance(value, int):
        raise TypeError("a field of the lease record is not a number")
    return signed64(value)
