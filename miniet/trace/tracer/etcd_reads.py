"""`EtcdReads`: estimate the bytes that etcd would load where miniet loads less.

Each estimate is extrapolated from a count and a small sample of records. The sample is
read without making the backend's pages resident.
"""

from bisect import bisect_left
from random import Random

from miniet.backend.extents import Extents
from miniet.backend.record_size import record_size
from miniet.common.schema import KEY_BUCKET
from miniet.common.units import MIB
from miniet.engine.requests import Compare
from miniet.mvcc import RangeQuery
from miniet.mvcc.etcd_range import ignores_limit, loaded_count, loads_values
from miniet.mvcc.revision import TOMBSTONE_MARK, revision_key
from miniet.server.member.bootstrap import BuiltMember

_NOTICED_BYTES = 2 * MIB
_SAMPLED_KEYS, _SAMPLED_REVISIONS = 48, 16


class EtcdReads:
    """Estimates the bytes that etcd would load for one member's reads."""

    def __init__(self, member: BuiltMember) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._release, self._random = member.engine.config.release, Random(0)
        self._history = range(0)

    def range_bytes(self, query: RangeQuery, at: int) -> int:
        """Return the bytes that etcd would load before it filters and limits a range.

        Returns 0 if etcd would return everything that it loads.
        """
        release = self._release
        exceeds_limit = query.limit > 0 and ignores_limit(query, release)
        discards = query.keys_only or query.has_filter or exceeds_limit
        is_wasteful = discards and loads_values(query, release)
        return self._loaded_bytes(query, at) if is_wasteful else 0

    def compared_bytes(self, compare: Compare) -> int:
        """Return the bytes that etcd would load to compare a range: all its values."""
        query = RangeQuery(compare.key, compare.range_end)
        return self._loaded_bytes(query, self._store.current_revision)

    def _loaded_bytes(self, query: RangeQuery, at: int) -> int:
        if self._backend.stored_bytes < _NOTICED_BYTES:
            return 0
        index, extents = self._store.index, self._backend.extents(KEY_BUCKET)
        key_count = index.key_count_in(query.key, query.range_end)
        count = loaded_count(query, self._release, key_count)
        loaded_bytes = 0
        for offset, weight in self._sample(range(count), _SAMPLED_KEYS):
            if found := index.entry_after(query.key, offset).get(at):
                loaded_bytes += weight * self._size(extents, found[0], found[1])
        return min(loaded_bytes, self._backend.stored_bytes)

    def history_bytes(self, first: int, last: int) -> int:
        """Estimate the bytes of all records from revision `first` to `last`.

        Returns 0 in two cases: the previous estimate already covered revision `first`,
        or the store is too small to matter (below `_NOTICED_BYTES`).
        """
        if first in self._history or self._backend.stored_bytes < _NOTICED_BYTES:
            return 0
        self._history = range(max(first, 0), last + 1)
        extents = self._backend.extents(KEY_BUCKET)
        sample = self._sample(self._history, _SAMPLED_REVISIONS)
        total = sum(weight * self._txn_bytes(extents, main) for main, weight in sample)
        return min(total, self._backend.stored_bytes)

    def _sample(self, items: range, count: int) -> list[tuple[int, int]]:
        """Split `items` evenly; return (a random item, the length) of each slice."""
        length = len(items) // count + 1
        parts = (items[n : n + length] for n in range(0, len(items), length))
        return [(self._random.choice(part), len(part)) for part in parts]

    def _txn_bytes(self, extents: Extents, main: int) -> int:
        """Estimate the bytes of revision `main` as record count times record size.

        The count is found by bisecting the sub-revisions. The size is that of one
        random record.
        """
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
        """Return the record size of a revision's put or tombstone; 0 if it has none."""
        key, backend = revision_key(main, sub), self._backend
        put_bytes = record_size(backend, extents, key)
        return put_bytes or record_size(backend, extents, key + TOMBSTONE_MARK)
