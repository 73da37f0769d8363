"""`EtcdCosts`: what reads and clients would cost etcd, and do not cost miniet.

A trace would otherwise make them look cheap. The sizes of reads come from a count
and a small sample, which is read without mapping the backend's pages.
"""

from bisect import bisect_left
from random import Random

from miniet.backend.extents import Extents
from miniet.inspection.live_store import record_size
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.mvcc import RangeQuery, SortTarget
from miniet.mvcc.range_query import passes_filters
from miniet.mvcc.revision import TOMBSTONE_MARK, revision_key
from miniet.predict import Profile, profile_of
from miniet.predict.history import History
from miniet.predict.live_heap import live_heap
from miniet.predict.process import stacks
from miniet.releases import Release
from miniet.schema import KEY_BUCKET
from miniet.server.member.bootstrap import BuiltMember
from miniet.units import MIB, rough_size

_NOTICED_BYTES = 2 * MIB
_SAMPLED_KEYS, _SAMPLED_REVISIONS = 48, 16


class EtcdCosts:
    """Observes a store, and keeps the largest read of each kind.

    range_bytes: what etcd would load for one range, if that is far more than it
        returns; else 0.
    history_bytes: what etcd would load in one pass for a watcher that is behind.
    queued_bytes: the part of that history which miniet has held too.
    """

    def __init__(self, member: BuiltMember, release: Release) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._release, self._random = release, Random(0)
        self.range_bytes = self.history_bytes = self.queued_bytes = 0
        self._history = range(0)

    def on_range(self, query: RangeQuery, at: int) -> None:
        """Estimate the values that etcd reads before it filters, sorts and limits."""
        is_unlimited = query.has_filter or self._sorts_all(query)
        if query.keys_only:
            is_by_value = query.sort_target == SortTarget.VALUE
            is_wasteful = self._release.reads_values_for_keys or is_by_value
        else:
            is_wasteful = query.has_filter or (is_unlimited and query.limit > 0)
        if query.count_only or not is_wasteful or self._stored_bytes() < _NOTICED_BYTES:
            return
        index, extents = self._store.index, self._backend.extents(KEY_BUCKET)
        count = index.key_count_in(query.key, query.range_end)
        if query.limit > 0 and not is_unlimited:
            count = min(count, query.limit + 1)
        room = 0 if query.keys_only else query.limit if query.limit > 0 else count
        loaded_bytes = returned_bytes = 0
        for offset, weight in self._sample(range(count), _SAMPLED_KEYS):
            if found := index.entry_after(query.key, offset).get(at):
                size_bytes = self._size(extents, found[0], found[1])
                loaded_bytes += weight * size_bytes
                # The first keys stand in for those that a sort would select.
                if room > 0 and passes_filters(query, found):
                    returned_bytes += min(weight, room) * size_bytes
                    room -= weight
        if loaded_bytes > 2 * returned_bytes:
            loaded_bytes = min(loaded_bytes, self._stored_bytes())
            self.range_bytes = max(self.range_bytes, loaded_bytes)

    def on_history(self, first: int, last: int) -> None:
        """Estimate the history of all keys that etcd reads for an unsynced watcher."""
        if first in self._history or self._stored_bytes() < _NOTICED_BYTES:
            return
        self._history = range(max(first, 0), last + 1)
        extents = self._backend.extents(KEY_BUCKET)
        sample = self._sample(self._history, _SAMPLED_REVISIONS)
        total = sum(weight * self._txn_bytes(extents, main) for main, weight in sample)
        self.history_bytes = max(self.history_bytes, min(total, self._stored_bytes()))

    def notes(self, start: Capture, busiest: Counts, end: Capture) -> list[str]:
        """Return one line for each cost that miniet has avoided."""
        unread_bytes = end.past.unread_event_bytes if end.past else 0
        profile = profile_of(end.profile)
        client_bytes = _client_bytes(busiest, profile) - _client_bytes(
            start.counts, profile
        )
        costs = (
            (self.range_bytes, "load {} of values that a range omits"),
            (
                self.history_bytes - self.queued_bytes,
                "load {} more history for a watcher",
            ),
            (unread_bytes, "hold {} more for slow watchers"),
            (client_bytes, "need {} for the connections and watchers"),
        )
        return [
            f"Unlike miniet, etcd {end.profile} would "
            f"{text.format(f'about {rough_size(size_bytes)}')}."
            for size_bytes, text in costs
            if size_bytes >= _NOTICED_BYTES
        ]

    def _sorts_all(self, query: RangeQuery) -> bool:
        is_key_order = query.sort_target == SortTarget.KEY and not query.is_descending
        if is_key_order and self._release.limits_range_in_key_order:
            return False
        return bool(query.sort_order)

    def _sample(self, items: range, count: int) -> list[tuple[int, int]]:
        """Split `items` evenly; return a random item and the length of each part."""
        length = len(items) // count + 1
        parts = (items[n : n + length] for n in range(0, len(items), length))
        return [(self._random.choice(part), len(part)) for part in parts]

    def _txn_bytes(self, extents: Extents, main: int) -> int:
        """Count the records of a main revision by bisection, and measure one."""
        end = 1
        while self._size(extents, main, end):
            end *= 2
        count = bisect_left(
            range(end),
            True,
            end // 2 + 1,
            key=lambda n: not self._size(extents, main, n),
        )
        return count * self._size(extents, main, self._random.randrange(count))

    def _size(self, extents: Extents, main: int, sub: int) -> int:
        """Return the size of a put or a tombstone; 0 if there is none."""
        key, backend = revision_key(main, sub), self._backend
        put_bytes = record_size(backend, extents, key)
        return put_bytes or record_size(backend, extents, key + TOMBSTONE_MARK)

    def _stored_bytes(self) -> int:
        backend = self._backend.statistics()
        return backend.size_in_use_bytes + backend.uncommitted_bytes


def _client_bytes(counts: Counts, profile: Profile) -> int:
    """Predict the heap and the stacks of an etcd that has only these clients."""
    clients = Counts(
        connection_count=counts.connection_count,
        stream_count=counts.stream_count,
        watcher_count=counts.watcher_count,
        range_watcher_count=counts.range_watcher_count,
        watched_key_count=counts.watched_key_count,
    )
    heap = live_heap(clients, profile, History(profile)).values()
    return sum(part.likely for part in (*heap, stacks(clients, profile)))
