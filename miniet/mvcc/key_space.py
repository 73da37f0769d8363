"""`KeySpace`: the part of the store that transactions read and change."""

from collections.abc import Callable, Iterable

from miniet.common.steps import Steps
from miniet.errors import InvariantError
from miniet.mvcc.errors import StorePoisonedError
from miniet.mvcc.history import OnRecords
from miniet.mvcc.kv import Event
from miniet.mvcc.ports import Backend, IndexObserver, KeyObserver, LeaseAttacher
from miniet.mvcc.tree_index import TreeIndex
from miniet.releases import Release

PrepareChanges = Callable[[int, Iterable[Event]], Steps[Callable[[], None]]]


class KeySpace:
    """Index, backend and revisions of a store, and whether a write is open.

    current_revision: main revision of the last finished write transaction.
    compact_revision: revision of the last accepted compaction, -1 for none. Reads below
        it fail.
    is_poisoned: a write transaction failed half-way (see `StorePoisonedError`).
    on_changes: called at the end of each transaction that changed something, with its
        main revision and its events. The function may keep the events, but not change
        them.
    prepare_changes: replaces `on_changes` for a transaction with several events that
        runs in steps. It receives the events before their revision is published, and
        returns a function to call right afterwards.
    history_observers: called with the first and last revision to be read, before
        `Store.read_events` reads them. Each may return a function for the records.
    key_observers: are called for each key that is created or deleted.
    index_observer: is called for each change of the index.
    is_loading: `Store.restore_steps` is running; nothing can be read or written.
    keeps_deletes: deletions at `compact_revision` are retained for watchers.
    keys_are_in_index: ranges with `keys_only` do not read the backend.
    returns_views, loads_like_etcd: see `Store`.
    """

    def __init__(
        self,
        backend: Backend,
        lessor: LeaseAttacher,
        release: Release,
        returns_views: bool = False,
        loads_like_etcd: bool = False,
    ) -> None:
        self.release = release
        # Copy these two settings from the release, so that they are looked up only
        # once.
        self.keeps_deletes = release.keeps_deletes_at_compaction
        self.keys_are_in_index = not release.reads_values_for_keys
        self.returns_views = returns_views
        self.loads_like_etcd = loads_like_etcd
        self.backend = backend
        self.batch_tx = backend.batch_tx
        self.lessor = lessor
        self.on_changes: Callable[[int, list[Event]], None] | None = None
        self.prepare_changes: PrepareChanges | None = None
        self.history_observers: list[Callable[[int, int], OnRecords | None]] = []
        self.key_observers: list[KeyObserver] = []
        self.index_observer: IndexObserver | None = None
        self.is_loading = False
        # For each open `PinnedTxn`, the store's compact revision when the transaction
        # was opened; oldest first.
        self._pins: list[int] = []
        self.range_total = 0
        self.copied_bytes_total = 0
        self.put_total = 0
        self.delete_total = 0
        self.txn_total = 0
        self.put_size_bytes_total = 0
        self._is_writing = False
        self.is_poisoned = False
        self._clear()

    @property
    def is_writing(self) -> bool:
        """Whether the write transaction is open."""
        return self._is_writing

    def count_copied(self, size_bytes: int) -> None:
        """Add to the total of value bytes that ranges have copied to the heap."""
        self.copied_bytes_total += size_bytes

    def _clear(self) -> None:
        for observer in self.key_observers:
            observer.on_clear()
        if self.index_observer is not None:
            self.index_observer.on_clear()
        self.index = TreeIndex(keeps_deletes=self.keeps_deletes)
        self.current_revision = 1
        self.compact_revision = -1

    def _leave_write(
        self, changes: list[Event] | None = None, *, poisoned: bool = False
    ) -> None:
        """Close the write transaction; only `WriteTxn` calls this."""
        self._is_writing = False
        self.is_poisoned = poisoned
        if changes:
            self.current_revision += 1
            if self.on_changes is not None:
                self.on_changes(self.current_revision, changes)

    def _leave_prepared_write(self, deliver: Callable[[], None]) -> None:
        """Close a write transaction whose events were passed to `prepare_changes`."""
        self._is_writing = False
        self.current_revision += 1
        deliver()

    def _require_readable(self) -> None:
        if self.is_poisoned:
            raise StorePoisonedError("a write failed half-way; restart the member")
        if self.is_loading:
            raise InvariantError("the store is loading")

    def _refuse_inside_write(self) -> None:
        if self.is_poisoned or self.is_loading or self._is_writing:
            self._require_readable()
            raise InvariantError("a write transaction is open")
