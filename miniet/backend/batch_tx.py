"""`BatchTx`: the open transaction that takes all writes until the next commit."""

from collections.abc import Callable, Mapping
from itertools import chain
from typing import Final

import lmdb

from miniet.backend.errors import KeySizeError
from miniet.backend.mapped_file import Buckets
from miniet.backend.read_tx import ErrorHandler, Reader
from miniet.common.schema import KEY_BYTES_MAX
from miniet.errors import InvariantError, MinietError

_KEPT_BYTES_MAX: Final = 16 << 20
"""Once this many bytes were appended during a commit, `append` waits for the commit."""

_BULK_COUNT: Final = 64
"""`append_all` writes this many key-value pairs or more in a single LMDB call."""


class BatchTx(Reader):
    """The open write transaction; its reads see all writes, committed or not.

    The object stays the same across commits: the backend binds it to each new LMDB
    transaction. It counts the written bytes.

    While a commit runs, there is no transaction. `append` buffers its key-value pairs
    until the next transaction begins. Every other call waits for the commit.
    """

    __slots__ = ("_kept", "operation_count", "put_bytes")

    def __init__(self, on_error: ErrorHandler) -> None:
        super().__init__(on_error)
        # The (bucket, key, value) tuples appended during a commit; None at other times.
        self._kept: list[tuple[bytes, bytes, bytes]] | None = None
        self.operation_count = 0
        """Puts and deletes since the last commit, including deletes of missing keys."""
        self.put_bytes = 0
        """Key and value bytes of the puts since the last commit."""

    def begin(
        self,
        txn: "lmdb.Transaction[memoryview]",
        databases: Mapping[bytes, lmdb._Database],
    ) -> None:
        """Switch to a new transaction, and write the buffered appends to it."""
        self._buckets = Buckets(txn, databases)
        self.operation_count = 0
        self.put_bytes = 0
        kept, self._kept = self._kept, None
        for pair in kept or ():
            self.append(*pair)

    def refuse(self, make_error: Callable[[], MinietError]) -> None:
        """Make every call raise `make_error()` until the next `begin`."""
        self._refuse(make_error)
        self._kept = None
        self.operation_count = 0
        self.put_bytes = 0

    def suspend(self, resume: Callable[[], None]) -> None:
        """Detach from the transaction while it is being committed.

        The next read or write first calls `resume`, which waits for the commit and
        calls `begin`. `append` buffers its data instead, and waits only if the buffer
        is full.
        """
        self._buckets, self._on_missing = None, resume
        self._kept = []
        self.operation_count = 0
        self.put_bytes = 0

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write one key-value pair.

        Raises:
            KeySizeError: the key is empty or too long; nothing was written.
        """
        buckets = self._buckets or self._wait()
        try:
            buckets.put(bucket, key, value)
        except lmdb.Error as error:
            raise self._write_error(error, bucket, key) from error
        self.operation_count += 1
        self.put_bytes += len(key) + len(value)

    def append(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Write one key-value pair whose key sorts after every key of the bucket.

        Appended pairs fill pages completely; `put` in random order leaves them half
        empty.

        Raises:
            InvariantError: the bucket has a key after this one; nothing was written.
        """
        if self._kept is not None and self.put_bytes < _KEPT_BYTES_MAX:
            self._kept.append((bucket, key, value))
        else:
            buckets = self._buckets or self._wait()
            try:
                if not buckets.append(bucket, key, value):
                    raise InvariantError(
                        f"key {bytes(key)!r} was appended to bucket {bucket!r} out of "
                        "order"
                    )
            except lmdb.Error as error:
                raise self._write_error(error, bucket, key) from error
        self.operation_count += 1
        self.put_bytes += len(key) + len(value)

    def append_all(self, bucket: bytes, pairs: list[tuple[bytes, bytes]]) -> None:
        """Append (key, value) pairs in ascending key order; see `append`.

        During a commit, a short list is buffered, but a long list waits for the commit
        to end. Otherwise all tombstones of a large delete would pile up in the buffer,
        and writing them later would block other work.
        """
        if len(pairs) < _BULK_COUNT:
            for key, value in pairs:
                self.append(bucket, key, value)
            return
        buckets = self._buckets or self._wait()
        try:
            _, added = buckets.cursor(bucket).putmulti(pairs, append=True)
        except lmdb.Error as error:
            raise self._on_error(error) from error
        self.operation_count += added
        self.put_bytes += sum(map(len, chain.from_iterable(pairs)))
        if added != len(pairs):
            raise InvariantError(
                f"the keys from {pairs[0][0]!r} on were appended to bucket {bucket!r} "
                "out of order"
            )

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Remove one key-value pair; do nothing if the key does not exist."""
        buckets = self._buckets or self._wait()
        try:
            buckets.delete(bucket, key)
        except lmdb.BadValsizeError:
            pass  # The bucket cannot hold a key of this length.
        except lmdb.Error as error:
            raise self._on_error(error) from error
        self.operation_count += 1

    def _write_error(self, error: lmdb.Error, bucket: bytes, key: bytes) -> MinietError:
        if isinstance(error, lmdb.BadValsizeError):
            return KeySizeError(bucket, len(key), KEY_BYTES_MAX)
        return self._on_error(error)
