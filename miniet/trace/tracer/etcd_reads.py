"""`EtcdReads`: estimate the bytes that etcd would load where miniet loads less.

Each estimate is extrapolated from a count and a small sample of records. The sample is
read without making the backend's pages resident.
"""

from random import Random

from miniet.backend.record_size import record_size
from miniet.common.schema import KEY_BUCKET
from miniet.common.units import MIB
from miniet.engine.requests import Compare
from miniet.mvcc import RangeQuery
from miniet.mvcc.etcd_range import ignores_limit, loaded_count, loads_values
from miniet.mvcc.revision import revision_key
from miniet.server.member.bootstrap import BuiltMember

LOADED_BYTES_MIN = 2 * MIB
"""A store below this size is too small for etcd's extra reads to matter."""
_SAMPLED_KEYS = 48


class EtcdReads:
    """Estimates the bytes that etcd would load for one member's reads."""

    def __init__(self, member: BuiltMember) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._release, self._random = member.engine.config.release, Random(0)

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
        if self._backend.stored_bytes < LOADED_BYTES_MIN:
            return 0
        index, extents = self._store.index, self._backend.extents(KEY_BUCKET)
        key_count = index.key_count_in(query.key, query.range_end)
        count = loaded_count(query, self._release, key_count)
        loaded_bytes = 0
        for offset, weight in self._sample(range(count), _SAMPLED_KEYS):
            if found := index.entry_after(query.key, offset).get(at):
                loaded_bytes += weight * record_size(
                    self._backend, extents, revision_key(found[0], found[1])
                )
        return min(loaded_bytes, self._backend.stored_bytes)

    def _sample(self, items: range, count: int) -> list[tuple[int, int]]:
        """Split `items` evenly; return (a random item, the length) of each slice."""
        length = len(items) // count + 1
        parts = (items[n : n + length] for n in range(0, len(items), length))
        return [(self._random.choice(part), len(part)) for part in parts]
