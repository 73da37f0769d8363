"""`ReadTxn`, `PinnedTxn` and `WriteTxn`: transactions of the store.

Source: etcd v3.4.9 mvcc/kvstore_txn.go.
"""

from collections.abc import Callable
from types import TracebackType
from typing import Final

from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import Steps, checkpoint, finish
from miniet.errors import InvariantError
from miniet.mvcc.errors import CompactedError, FutureRevisionError
from miniet.mvcc.etcd_range import etcd_range_steps, loads_values
from miniet.mvcc.key_index import Found, KeyIndex
from miniet.mvcc.key_space import KeySpace
from miniet.mvcc.kv import (
    Event,
    EventType,
    encode_deleted,
    encode_key_value,
    encode_tombstone,
)
from miniet.mvcc.range_query import RangeQuery, RangeReader, RangeResult
from miniet.mvcc.records import read_pairs
from miniet.mvcc.revision import revision_key

_PUT: Final = EventType.PUT
_DELETE: Final = EventType.DELETE


class ReadTxn:
    """Reads the store at the revision that was current when the transaction was opened.

    It holds no resources and need not be closed. Its revision stays readable until it
    is compacted.

    first_revision: compact revision when the transaction was opened, -1 for none.
    revision: current revision when the transaction was opened.
    """

    __slots__ = ("_operation_count", "_store", "first_revision", "revision")

    def __init__(self, store: KeySpace) -> None:
        self._store = store
        self._operation_count = 0
        self.first_revision = store.compact_revision
        self.revision = store.current_revision

    def __repr__(self) -> str:
        return f"<{type(self).__name__} revision={self.revision}>"

    def range(self, query: RangeQuery) -> RangeResult:
        """Run `query`; copy the results unless the store's `returns_views` is set.

        Raises:
            FutureRevisionError, CompactedError: the query's revision cannot be read.
        """
        if not query.is_get:
            return finish(self.range_steps(query))
        store, current = self._store, self._seen_revision()
        found = store.index.get(query.key, self._begin_range(query.revision, current))
        if found is None:
            return RangeResult([], 0, False, current)
        main, sub, _, _ = found
        kvs = read_pairs(store.batch_tx, [revision_key(main, sub)])
        result = RangeResult(kvs, 1, False, current)
        return result if store.returns_views else result.own()

    def range_steps(self, query: RangeQuery, counts: bool = True) -> Steps[RangeResult]:
        """Run `range` in steps; use a `PinnedTxn` if a compaction may run meanwhile.

        Args:
            counts: False if the caller ignores the `count` of the result.
        """
        store, current = self._store, self._seen_revision()
        at = self._begin_range(query.revision, current)
        if store.loads_like_etcd and loads_values(query, store.release):
            return etcd_range_steps(store, query, at, current)
        return RangeReader(
            query,
            store.index,
            store.batch_tx,
            at,
            store.keys_are_in_index,
            store.count_copied,
            store.returns_views,
        ).steps(current, counts)

    def _begin_range(self, revision: int, current: int) -> int:
        """Update the range counters, and return the main revision to read at."""
        self._count_operation()
        self._store.range_total += 1
        if revision > current:
            raise FutureRevisionError(revision, current)
        at = revision if revision > 0 else current
        if at < self._oldest_revision():
            raise CompactedError(at, self._oldest_revision())
        return at

    def find(self, key: bytes) -> Found | None:
        """Find a key's present revisions and version; None if it does not exist.

        Cost: that of `range`, but without reading the backend.
        """
        self._count_operation()
        self._store.range_total += 1
        return self._store.index.get(key, self._seen_revision())

    def find_steps(self, key: bytes, range_end: bytes, place: int) -> Steps[list[int]]:
        """Return one number, such as the version, for each key in a range.

        The scan is interruptible. `place` selects the number: it is a position in the
        `Found` tuple, such as `MOD_REVISION`.
        """
        at = self._begin_range(0, self._seen_revision())
        numbers: list[int] = []
        for entries in self._store.index.scan(key, range_end):
            numbers += [found[place] for each in entries if (found := each.get(at))]
            yield len(entries)
        return numbers

    def _seen_revision(self) -> int:
        return self.revision

    def _oldest_revision(self) -> int:
        return self._store.compact_revision

    def _count_operation(self) -> None:
        self._operation_count += 1
        if self._operation_count == 2:
            self._store.txn_total += 1


class PinnedTxn(ReadTxn):
    """A read transaction that stays readable across steps; use it in a `with` block.

    Compactions accepted inside the block delete nothing until it ends. It holds no
    backend transaction, so it delays neither page reuse nor defragmentation.
    """

    __slots__ = ("_index",)

    def __init__(self, store: KeySpace) -> None:
        super().__init__(store)
        self._index = store.index

    def __enter__(self) -> PinnedTxn:
        self._store._pins.append(self.first_revision)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._store._pins.remove(self.first_revision)

    @property
    def is_stale(self) -> bool:
        """Whether the store's content was replaced; the read must then start over."""
        return self._index is not self._store.index

    def _oldest_revision(self) -> int:
        return self.first_revision


class WriteTxn(ReadTxn):
    """The open write transaction; all its changes have the same main revision.

    Its reads see its earlier changes. After the first change, they also see the new
    main revision as the current one.

    Use it in a `with` block, which ends the transaction. Check the request before the
    first change: if an exception leaves the block after a change, every later call of
    the store raises `StorePoisonedError`. Readers never see the unfinished changes,
    because their revision never became current. After such a failure, the caller must
    close the backend without another commit, and restart from the WAL.

    revision: current revision before this transaction.
    """

    __slots__ = ("_changes", "_deliver", "_has_deletions", "_is_dirty", "_is_open")

    def __init__(self, store: KeySpace) -> None:
        super().__init__(store)
        # An `Event` for each put, but only the key for each deletion. A deletion's
        # event is built on demand, because most events of a large delete are never
        # needed.
        self._changes: list[Event | bytes] = []
        self._has_deletions = False
        self._is_open = True
        self._is_dirty = False  # True once a change has begun
        self._deliver: Callable[[], None] | None = None  # see `prepare_end_steps`

    @property
    def changes(self) -> list[Event]:
        """One event for each change so far; its position is the sub revision."""
        if self._has_deletions:
            return [self._event_of(change) for change in self._changes]
        return self._changes  # type: ignore[return-value]  # only deletions are keys

    def _event_of(self, change: Event | bytes) -> Event:
        if isinstance(change, Event):
            return change
        main = self.revision + 1
        return Event(_DELETE, change, main, 0, encode_deleted(change, main))

    def __enter__(self) -> WriteTxn:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is None:
            self.end()
            return
        self._is_open = False
        self._store._leave_write(poisoned=self._is_dirty)

    def _seen_revision(self) -> int:
        # Reads see the earlier changes of this transaction at its own revision.
        return self.revision + 1 if self._changes else self.revision

    def put(
        self, key: bytes | memoryview, value: bytes | memoryview, lease: int = 0
    ) -> int:
        """Put a key-value pair, and move the key from its old lease to `lease`.

        Args:
            key: 1 byte or more; copied if it is new.
            value: copied into the encoded pair.
            lease: id of the lease; 0 = no lease.
        Returns:
            The main revision of this transaction.
        Raises:
            RequestError: `lease` does not exist (the lessor's error); nothing changed.
        Memory: an index entry for a new key, otherwise 17 bytes. The encoded key-value
            pair stays in memory while `changes` or a watcher refers to it.
        """
        self._require_open()
        store = self._store
        main = self.revision + 1
        if type(key) is not bytes:
            key = bytes(key)
        self._count_operation()
        held_by = store.lessor.lease_of(key)
        if held_by != lease:
            if lease:
                store.lessor.attach(lease, key)
            else:
                store.lessor.detach(held_by, key)
        self._is_dirty = True
        changes = self._changes
        sub = len(changes)
        entry = store.index.put(key, main, sub)
        if store.index_observer is not None:
            store.index_observer.on_put(entry)
        key, created = entry.key, entry.created_main
        kv = encode_key_value(key, created, main, entry.version, value, lease)
        store.batch_tx.append(KEY_BUCKET, revision_key(main, sub), kv)
        changes.append(Event(_PUT, key, main, created, kv))
        store.put_total += 1
        store.put_size_bytes_total += len(key) + len(value)
        if store.key_observers and entry.version == 1:
            for observer in store.key_observers:
                observer.on_create(key, main, len(kv))
        return main

    def delete_range(self, key: bytes, range_end: bytes = b"") -> tuple[int, int]:
        """Delete all keys in a range, in key order.

        Args:
            key, range_end: as in `RangeQuery`.
        Returns:
            (number of deleted keys, revision). The revision is this transaction's if it
            has changed anything so far, otherwise the store's current revision.
        """
        return finish(self.delete_range_steps(key, range_end))

    def delete_range_steps(
        self, key: bytes, range_end: bytes = b""
    ) -> Steps[tuple[int, int]]:
        """Run `delete_range` in steps; readers see no change until the txn ends."""
        before = len(self._changes)
        if range_end:
            self._begin_delete()
            for entries in self._store.index.scan(key, range_end):
                self._delete([entry for entry in entries if entry.revisions])
                yield len(entries)
        else:
            self.delete_keys([key])
        return len(self._changes) - before, self._seen_revision()

    def delete_keys(self, keys: list[bytes]) -> None:
        """Delete single keys in the given order; skip those that do not exist."""
        index = self._store.index
        live: dict[KeyIndex, None] = {}
        for key in keys:
            self._begin_delete()
            entry = index.entry(key)
            if entry is not None and entry.revisions:
                live[entry] = None
        self._delete(list(live))

    def _begin_delete(self) -> None:
        self._require_open()
        self._count_operation()
        self._store.delete_total += 1

    def _delete(self, entries: list[KeyIndex]) -> None:
        if not entries:
            return
        self._is_dirty = self._has_deletions = True
        store, lessor = self._store, self._store.lessor
        for observer in store.key_observers:
            observer.on_delete(entries)
        if store.index_observer is not None:
            store.index_observer.on_delete(entries)
        keys = [entry.key for entry in entries]
        backend_keys = store.index.tombstone_all(
            entries, self.revision + 1, len(self._changes)
        )
        values = [encode_tombstone(key) for key in keys]
        store.batch_tx.append_all(
            KEY_BUCKET, list(zip(backend_keys, values, strict=True))
        )
        self._changes += keys
        for key in keys:
            held_by = lessor.lease_of(key)
            if held_by:
                lessor.detach(held_by, key)
        checkpoint()

    def prepare_end_steps(self) -> Steps[None]:
        """Prepare the watch events in interruptible steps; call it just before `end`.

        Even a few events take a long time if they have many watchers.
        """
        prepare = self._store.prepare_changes
        if prepare is not None and len(self._changes) > 1:
            events = map(self._event_of, self._changes)
            self._deliver = yield from prepare(self.revision + 1, events)

    def end(self) -> None:
        """Make the changes visible, then pass them to `Store.on_changes`.

        Raises:
            InvariantError: the transaction has ended already.
        """
        self._require_open()
        self._is_open = False
        if self._deliver is None:
            self._store._leave_write(changes=self.changes)
        else:
            self._store._leave_prepared_write(self._deliver)

    def _require_open(self) -> None:
        if not self._is_open:
            raise InvariantError("the write transaction has ended")
