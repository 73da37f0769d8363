"""`Reader`, the read methods of every transaction, and the read-only `ReadTx`."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from types import TracebackType

import lmdb

from miniet.backend.errors import BackendClosedError
from miniet.backend.mapped_file import Buckets
from miniet.common.steps import checkpoint
from miniet.errors import MinietError

ErrorHandler = Callable[[lmdb.Error], MinietError]
"""Handles an error of LMDB and returns the error to raise."""


class Reader:
    """The read methods that write transactions and read transactions share.

    Every returned memoryview points into the memory map or into LMDB's heap. It is
    valid until the next write or the end of the transaction, whichever comes first.
    Using it later reads other data or crashes the process, so copy the bytes that you
    keep.
    """

    __slots__ = ("_buckets", "_on_error", "_on_missing", "read_bytes", "scanned_count")

    def __init__(self, on_error: ErrorHandler) -> None:
        self._on_error = on_error
        self.read_bytes = 0
        """Total length of the returned values."""
        self.scanned_count = 0
        """Total number of key-value pairs that `batch` has returned."""
        self._buckets: Buckets | None = None
        # Called on an access while there is no transaction. It waits for the next
        # transaction, or raises an error.
        self._on_missing: Callable[[], None] = lambda: None

    def _wait(self) -> Buckets:
        """Wait for the next transaction and return its buckets.

        Raises an error if the transaction is closed or the backend has failed.
        """
        self._on_missing()
        assert self._buckets is not None
        return self._buckets

    def _refuse(self, make_error: Callable[[], MinietError]) -> None:
        """Release the transaction, and make every call raise `make_error()`."""

        def fail() -> None:
            raise make_error()

        self._buckets, self._on_missing = None, fail

    def get(self, bucket: bytes, key: bytes) -> memoryview | None:
        """Return a view of a key's value; None if the key is missing or too long."""
        buckets = self._buckets or self._wait()
        try:
            value = buckets.get(bucket, key)
        except lmdb.BadValsizeError:
            return None
        except lmdb.Error as error:
            raise self._on_error(error) from error
        if value is not None:
            self.read_bytes += len(value)
        return value

    def get_all(
        self, bucket: bytes, keys: Sequence[bytes | bytearray], bytes_max: int = 0
    ) -> list[memoryview]:
        """Return a view of each key's value; fastest if the keys are sorted.

        Args:
            keys: keys of 1 byte or more.
            bytes_max: stop after the value that reaches this total size; 0 = no limit.
        Raises:
            KeyError: names the first missing key.
        """
        buckets = self._buckets or self._wait()
        values: list[memoryview] = []
        read_bytes = 0
        try:
            for value in buckets.get_each(bucket, keys):
                if value is None:
                    raise KeyError(keys[len(values)])
                values.append(value)
                read_bytes += len(value)
                if read_bytes >= bytes_max > 0:
                    break
        except lmdb.Error as error:
            raise self._on_error(error) from error
        self.read_bytes += read_bytes
        checkpoint()  # the caller may still hold its previous batch
        return values

    def range(
        self, bucket: bytes, start: bytes, end: bytes | None = None, limit: int = 0
    ) -> Iterator[tuple[memoryview, memoryview]]:
        """Yield views of the key-value pairs in [start, end), in key order.

        Args:
            bucket: one of `schema.BUCKETS`.
            start: first key; empty = start of the bucket.
            end: key after the last key; None = end of the bucket.
            limit: maximum number of key-value pairs; 0 = all.
        Yields:
            (key, value). Do not write until the iteration has ended.
        """
        try:
            cursor = self._cursor_at(bucket, start)
            if cursor is None:
                return
            for pair in islice(cursor.iternext(), limit or None):
                # Memory views cannot be compared with `>=`.
                if end is not None and pair[0].tobytes() >= end:
                    return
                self.read_bytes += len(pair[1])
                yield pair
        except lmdb.Error as error:
            raise self._on_error(error) from error

    def batch(
        self, bucket: bytes, start: bytes, end: bytes, limit: int, bytes_max: int
    ) -> tuple[list[tuple[memoryview, memoryview]], int]:
        """Return views of the first pairs in [start, end), and their values' size.

        The list ends after `limit` key-value pairs, or after the value that brings the
        total to `bytes_max`. This returns the same views as `range`, but faster,
        because it compares only the last keys with `end`.
        """
        pairs: list[tuple[memoryview, memoryview]] = []
        size_bytes = 0
        try:
            cursor = self._cursor_at(bucket, start) if start < end else None
            for pair in islice(cursor.iternext(), limit) if cursor else ():
                pairs.append(pair)
                size_bytes += len(pair[1])
                if size_bytes >= bytes_max:
                    break
        except lmdb.Error as error:
            raise self._on_error(error) from error
        while pairs and end <= pairs[-1][0].tobytes():
            size_bytes -= len(pairs.pop()[1])
        self.read_bytes += size_bytes
        self.scanned_count += len(pairs)
        checkpoint()  # the caller may still hold its previous batch
        return pairs, size_bytes

    def keys(
        self, bucket: bytes, start: bytes, end: bytes | None = None, limit: int = 0
    ) -> Iterator[memoryview]:
        """Yield views of the keys that `range` would yield, without reading values.

        The pages of large values then stay on the disk.
        """
        try:
            cursor = self._cursor_at(bucket, start)
            if cursor is None:
                return
            for key in islice(cursor.iternext(values=False), limit or None):
                if end is not None and key.tobytes() >= end:
                    return
                yield key
        except lmdb.Error as error:
            raise self._on_error(error) from error

    def last_keys(self, bucket: bytes, limit: int) -> list[bytes]:
        """Return a bucket's last keys in descending order, without reading values."""
        buckets = self._buckets or self._wait()
        try:
            keys = buckets.cursor(bucket).iterprev(values=False)
            return [key.tobytes() for key in islice(keys, limit)]
        except lmdb.Error as error:
            raise self._on_error(error) from error

    def peek(self, bucket: bytes, key: bytes) -> memoryview | None:
        """Return a view as `get` does, but do not count it in `read_bytes`."""
        read_bytes = self.read_bytes
        value = self.get(bucket, key)
        self.read_bytes = read_bytes
        return value

    def _cursor_at(
        self, bucket: bytes, start: bytes
    ) -> "lmdb.Cursor[memoryview] | None":
        """Return a cursor at the first key >= `start`; None if there is none."""
        cursor = (self._buckets or self._wait()).cursor(bucket)
        return (
            cursor if (cursor.set_range(start) if start else cursor.first()) else None
        )


class ReadTx(Reader):
    """A read-only transaction on the last commit before it was opened.

    Any thread may use it, but only one thread at a time. Until `close`, the pages of
    its state are not reused, so the file grows with every commit.
    """

    __slots__ = ("_on_close", "_txn")

    def __init__(
        self,
        txn: "lmdb.Transaction[memoryview]",
        databases: Mapping[bytes, lmdb._Database],
        on_error: ErrorHandler,
        on_close: Callable[["ReadTx"], None],
    ) -> None:
        super().__init__(on_error)
        self._buckets = Buckets(txn, databases)
        self._txn: lmdb.Transaction[memoryview] | None = txn
        self._on_close = on_close

    def close(self) -> None:
        """End the transaction; a second call does nothing."""
        if self._txn is None:
            return
        self._txn.abort()
        # An aborted transaction keeps its slot in LMDB's reader table until the object
        # is freed, so drop every reference to it.
        self._txn = None
        self._refuse(lambda: BackendClosedError("the read transaction is closed"))
        self._on_close(self)

    def __enter__(self) -> "ReadTx":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
