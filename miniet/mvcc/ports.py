"""Protocols of the backend, the lessor and the observers, as the store uses them."""

from collections.abc import Iterator, Sequence
from typing import Protocol

from miniet.mvcc.key_index import KeyIndex


class ReadTx(Protocol):
    """Reads one consistent state of the backend, in key order."""

    def get(self, bucket: bytes, key: bytes) -> memoryview | None:
        """Return a view of the value of `key`, or None.

        The view is valid until the next write or until the transaction ends. Copy the
        bytes if you need them longer.
        """
        ...

    def get_all(
        self, bucket: bytes, keys: Sequence[bytes | bytearray], bytes_max: int = 0
    ) -> list[memoryview]:
        """Return a view of each key's value, valid as long as those of `get`.

        Args:
            bytes_max: stop after the value that reaches this total size; 0 = no limit.
        Raises:
            KeyError: a key does not exist; the error has the first such key.
        """
        ...

    def range(
        self, bucket: bytes, start: bytes, end: bytes | None = None, limit: int = 0
    ) -> Iterator[tuple[memoryview, memoryview]]:
        """Yield views of the pairs with keys in [start, end), in key order.

        The views are valid as long as those of `get`. Do not write while iterating.

        Args:
            end: None = up to the last key of the bucket.
            limit: most pairs to yield; 0 = no limit.
        """
        ...

    def batch(
        self, bucket: bytes, start: bytes, end: bytes, limit: int, bytes_max: int
    ) -> tuple[list[tuple[memoryview, memoryview]], int]:
        """Return the first views of `range`, and the total size of their values.

        It stops after `limit` pairs, or after the value that reaches `bytes_max`.
        """
        ...

    def keys(
        self, bucket: bytes, start: bytes, end: bytes | None = None, limit: int = 0
    ) -> Iterator[memoryview]:
        """Yield views of the keys that `range` would yield, without reading values."""
        ...


class BatchTx(ReadTx, Protocol):
    """The open write transaction; its reads see its own writes."""

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write one pair."""
        ...

    def append(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write one pair; its key must sort after all other keys of the bucket."""
        ...

    def append_all(self, bucket: bytes, pairs: list[tuple[bytes, bytes]]) -> None:
        """Append (key, value) pairs in ascending key order."""
        ...

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Delete one pair; do nothing if there is none with this key."""
        ...


class Backend(Protocol):
    """The page store: one write transaction, which is committed from time to time."""

    @property
    def batch_tx(self) -> BatchTx:
        """The open write transaction; it stays the same object after a commit."""
        ...

    def commit(self) -> None:
        """Make everything written so far durable, and return when it is."""
        ...

    def read_tx(self) -> "ClosingReadTx":
        """Open a read transaction of the last committed state.

        One other thread may use it.
        """
        ...


class ClosingReadTx(ReadTx, Protocol):
    """A read transaction whose state stays readable until `close`."""

    def close(self) -> None:
        """End the transaction, so that the backend can reuse the pages."""
        ...


class KeyObserver(Protocol):
    """Follows which keys exist. It must not change the store, or keep a deleted key."""

    def on_create(self, key: bytes, revision: int, size_bytes: int) -> None:
        """A put has created a key, with a record of this size."""
        ...

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Live keys are about to be deleted, by a request or with their lease."""
        ...

    def on_clear(self) -> None:
        """The store is about to be emptied. Keys that it restores are not reported."""
        ...


class LeaseAttacher(Protocol):
    """The part of the lessor that the store uses: which lease holds which key."""

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attach `key` to the lease; detach it from any other lease first.

        Raises:
            RequestError: the lease does not exist; the key stays with its old lease.
        """
        ...

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detach `key` from the lease; do nothing if it is not attached to it."""
        ...

    def lease_of(self, key: bytes) -> int:
        """Return the lease that holds `key`, 0 for none."""
        ...
