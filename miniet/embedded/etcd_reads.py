"""`EtcdReads`: the values that etcd would load for a read, and miniet does not.

A trace of such a read would otherwise make it look cheap.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice

from miniet.memory.sampler import Budget
from miniet.mvcc import RangeQuery, SortTarget
from miniet.mvcc.range_query import passes_filters
from miniet.mvcc.records import read_pairs, scan_records
from miniet.mvcc.revision import revision_key
from miniet.releases import Release
from miniet.server.member.bootstrap import BuiltMember
from miniet.units import MIB, rough_size

_NOTICED_BYTES = 2 * MIB


class EtcdReads:
    """Observes a store, and keeps the largest read of each kind.

    range_bytes: what etcd would load for one range, if that is far more than it
        returns; else 0.
    history_bytes: what etcd would load in one pass for a watcher that is behind.
    """

    def __init__(self, member: BuiltMember, release: Release) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._release, self._budget = release, Budget()
        self.range_bytes = self.history_bytes = 0
        self._history = range(0)

    def on_range(self, query: RangeQuery, at: int) -> None:
        """Measure the values that etcd reads before it filters, sorts and limits."""
        is_unlimited = query.has_filter or self._sorts_all(query)
        if query.keys_only:
            is_by_value = query.sort_target == SortTarget.VALUE
            is_wasteful = self._release.reads_values_for_keys or is_by_value
        else:
            is_wasteful = query.has_filter or (is_unlimited and query.limit > 0)
        if (
            query.count_only
            or not is_wasteful
            or not self._budget.allows(is_urgent=True)
        ):
            return
        with self._measuring():
            found = self._store.index.alive(query.key, query.range_end, at)
            count = None if is_unlimited or query.limit <= 0 else query.limit + 1
            loaded_bytes = returned_bytes = returned_count = 0
            for each in islice(found, count):
                key = revision_key(each[0], each[1])
                size_bytes = len(read_pairs(self._store.batch_tx, [key])[0])
                loaded_bytes += size_bytes
                # The first keys stand in for those that a sort would select.
                has_room = not 0 < query.limit <= returned_count
                if has_room and not query.keys_only and passes_filters(query, each):
                    returned_bytes += size_bytes
                    returned_count += 1
        if loaded_bytes > 2 * returned_bytes:
            self.range_bytes = max(self.range_bytes, loaded_bytes)

    def on_history(self, first: int, last: int) -> None:
        """Measure the revisions of all keys that etcd reads for an unsynced watcher."""
        if first in self._history or not self._budget.allows(is_urgent=True):
            return
        self._history = range(first, last + 1)
        start, end = revision_key(max(first, 0), 0), revision_key(last + 1, 0)
        with self._measuring():
            batches = scan_records(self._store.batch_tx, start, end)
            size_bytes = sum(len(pair) for batch, _ in batches for _, pair in batch)
        self.history_bytes = max(self.history_bytes, size_bytes)

    def notes(self, version: str, unread_bytes: int) -> list[str]:
        """Return one line for each cost that miniet has avoided.

        Args:
            unread_bytes: events that only etcd would hold for slow watchers.
        """
        costs = (
            (self.range_bytes, "load {} of values that a range omits"),
            (self.history_bytes, "load {} of history for a watcher"),
            (unread_bytes, "hold {} more for slow watchers"),
        )
        return [
            f"Unlike miniet, etcd {version} would "
            f"{text.format(f'about {rough_size(size_bytes)}')}."
            for size_bytes, text in costs
            if size_bytes >= _NOTICED_BYTES
        ]

    def _sorts_all(self, query: RangeQuery) -> bool:
        is_key_order = query.sort_target == SortTarget.KEY and not query.is_descending
        if is_key_order and self._release.limits_range_in_key_order:
            return False
        return bool(query.sort_order)

    @contextmanager
    def _measuring(self) -> Iterator[None]:
        """Read lengths only, and do not let that count as a client's read."""
        tx = self._backend.batch_tx
        read_bytes = tx.read_bytes
        with self._budget.spending():
            yield
        tx.read_bytes = read_bytes
