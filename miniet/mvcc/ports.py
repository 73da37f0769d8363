"""Protocols of the backend, the lessor and the observers, as the store uses them."""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from miniet.common.steps import Steps
from miniet.mvcc.key_index import KeyIndex
from miniet.mvcc.tree_index import TreeIndex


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
        """Return a view of each key's value, with the same lifetime as in `get`.

        Args:
            bytes_max: stop after the value that reaches this total size; 0 = no limit.
        Raises:
            KeyError: a key does not exist; the error holds the first missing key.
        """
        ...

    def range(
        self, bucket: bytes, start: bytes, end: bytes | None = None, limit: int = 0
    ) -> Iterator[tuple[memoryview, memoryview]]:
        """Yield views of the key-value pairs in [start, end), in key order.

        The views have the same lifetime as in `get`. Do not write while iterating.

        Args:
            end: None = up to the last key of the bucket.
            limit: maximum number of pairs to yield; 0 = no limit.
        """
        ...

    def batch(
        self, bucket: bytes, start: bytes, end: bytes, limit: int, bytes_max: int
    ) -> tuple[list[tuple[memoryview, memoryview]], int]:
        """Return the first views of `range`, and the total size of their values.

        The batch ends after `limit` key-value pairs, or after the value that brings the
        total size to `bytes_max`.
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
        """Write one key-value pair."""
        ...

    def append(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write a key-value pair whose key sorts after all others in the bucket."""
        ...

    def append_all(self, bucket: bytes, pairs: list[tuple[bytes, bytes]]) -> None:
        """Append (key, value) pairs in ascending key order."""
        ...

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Delete one key-value pair; do nothing if the key does not exist."""
        ...


class Backend(Protocol):
    """The page store, whose one write transaction is committed periodically."""

    @property
    def batch_tx(self) -> BatchTx:
        """The open write transaction; it stays the same object after a commit."""
        ...

    def commit(self) -> None:
        """Make all writes so far durable; block until that is done."""
        ...

    def read_tx(self) -> ClosingReadTx:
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
    """Tracks which keys exist; must not change the store or retain a deleted key."""

    def on_create(self, key: bytes, revision: int, size_bytes: int) -> None:
        """Called when a put has created a key whose record takes `size_bytes`."""
        ...

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Called before live keys are deleted by a request or a lease revocation."""
        ...

    def on_clear(self) -> None:
        """Called before the store is emptied; restored keys are not reported."""
        ...


class IndexObserver(Protocol):
    """Follows every change of the index; must not change it or retain an entry."""

    def on_put(self, entry: KeyIndex) -> None:
        """Called after a put has added a revision to `entry`."""
        ...

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Called before live keys get their tombstones."""
        ...

    def compacting(
        self, index: TreeIndex, start: bytes, limit: int
    ) -> AbstractContextManager[None]:
        """Return a context that is open during one step of the index's compaction.

        The step compacts up to `limit` keys of `index`, from the key `start` on.
        """
        ...

    def on_clear(self) -> None:
        """Called when the store replaces its index with an empty one."""
        ...

    def load_steps(self, index: TreeIndex) -> Steps[None]:
        """Run after the store has restored `index` from the backend."""
        ...


class LeaseAttacher(Protocol):
    """The part of the lessor that the store uses to attach keys to leases."""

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
        """Return the ID of the lease that `key` is attached to, or 0 for none."""
        ...
