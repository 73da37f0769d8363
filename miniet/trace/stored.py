"""`StoredPuts`: split what the puts have added to the backend into live and history.

It lists every put. When the list is full, it asks the keyIndex what became of each, and
drops the compacted ones. If too many remain, a few puts stand for each group of similar
keys. Live values are grouped apart from history, so no busy key can displace a leak.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate
from operator import itemgetter
from random import Random

from miniet.inspection.live_store import record_size
from miniet.mvcc.key_index import CREATE_REVISION, MOD_REVISION
from miniet.mvcc.revision import revision_key
from miniet.schema import KEY_BUCKET
from miniet.server.member.bootstrap import BuiltMember
from miniet.trace.key_tally import Name, common_name, own_copy, similar_keys
from miniet.trace.usage import Stored

_RECENT_MAX = 768
_GROUP_COUNT = 64
_SAMPLED_PUTS = 128
"""About this many puts are kept in proportion to size, and one more for each group."""

_Put = tuple[Name, int, bytes, int, int]
"""A put's name, revision, key, size and weight.

The name and the weight in bytes cover all puts that this one stands for.
"""


class StoredPuts:
    """Follows the puts of one member."""

    def __init__(self, member: BuiltMember) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._start_revision, self._random = self._store.current_revision, Random(0)
        self._puts: list[_Put] = []
        self._count_max, self._is_sampled = _RECENT_MAX, False
        self._unconfirmed: dict[bytes, _Put] = {}
        self._revision = self._start_revision + 1
        self._put_total = self._store.put_total

    def add(self, name: Name, key: bytes, size_bytes: int) -> None:
        """Note a put of the request that is about to be applied."""
        key = name[0] if name[0] == key else own_copy(key)
        # Both branches of a txn can put the same key, but only one of them runs.
        self._unconfirmed.setdefault(
            key, (name, self._revision, key, size_bytes, size_bytes)
        )

    def confirm(self) -> None:
        """Before each request, keep those puts of the last one that were stored."""
        store, puts = self._store, self._unconfirmed
        if store.current_revision < self._revision - 1:  # a test has reset the server
            self._puts, self._start_revision = [], store.current_revision
        elif store.put_total - self._put_total == len(puts):
            self._puts += puts.values()
        else:  # an error, or the branch that a txn did not take
            self._puts += (puts[k] for k in puts if self._has(k, self._revision))
        puts.clear()
        self._revision, self._put_total = store.current_revision + 1, store.put_total
        if len(self._puts) >= self._count_max:
            self._puts = [put for puts in self._by_fate() for put in self._thin(puts)]
            self._count_max = len(self._puts) + _RECENT_MAX

    def split(self) -> Stored:
        """Return the bytes that remain, by key."""
        self.confirm()
        current, replaced = self._by_fate()
        stored, index = Stored(is_estimate=self._is_sampled), self._store.index
        stored.history = [(name, weight) for name, _, _, _, weight in replaced]
        for name, revision, key, size_bytes, weight in current:
            found = index.get(key, revision)
            if old := index.get(key, self._start_revision):
                # This put is live, but a value from before the trace became history.
                extents, at = self._backend.extents(KEY_BUCKET), revision_key(*old[:2])
                old_bytes = record_size(self._backend, extents, at)
                moved = round(weight * min(old_bytes / size_bytes, 1.0))
                stored.history.append((name, moved))
                stored.live.append((name, weight - moved))
                stored.is_estimate = True
            elif found and found[CREATE_REVISION] > self._start_revision:
                stored.live.append((name, weight))
            # Otherwise, it has only replaced an older value, which is compacted.
        return stored

    def _by_fate(self) -> tuple[list[_Put], list[_Put]]:
        """Return the puts that are current, and those that are uncompacted history."""
        current, replaced = list[_Put](), list[_Put]()
        store = self._store
        self._puts.sort(key=itemgetter(1))  # by revision
        newest = {key: revision for _, revision, key, _, _ in self._puts}
        for put in self._puts:
            _, revision, key, _, _ = put
            if revision == newest[key] and self._has(
                key, revision, store.current_revision
            ):
                current.append(put)
            elif revision > store.compact_revision or self._has(key, revision):
                replaced.append(put)
        return current, replaced

    def _has(self, key: bytes, revision: int, at: int = 0) -> bool:
        """Return whether a read sees a put, by default at its own revision."""
        found = self._store.index.get(key, at or revision)
        return found is not None and found[MOD_REVISION] == revision

    def _thin(self, puts: list[_Put]) -> Iterator[_Put]:
        if len(puts) <= _SAMPLED_PUTS + _GROUP_COUNT:
            yield from puts
            return
        self._is_sampled = True
        puts.sort()
        keys = [name[0] for name, _, _, _, _ in puts]
        weights = [weight for _, _, _, _, weight in puts]
        step = sum(weights) / _SAMPLED_PUTS
        for group in similar_keys(keys, [weights], _GROUP_COUNT):
            yield from self._sample([puts[n] for n in group], step)

    def _sample(self, puts: list[_Put], step: float) -> Iterator[_Put]:
        """Replace each run of about `step` bytes by one put; a larger is likelier."""
        totals = [0, *accumulate(weight for _, _, _, _, weight in puts)]
        start = 0
        while start < len(puts):
            stop = max(bisect_right(totals, totals[start] + 2 * step) - 1, start + 1)
            weight = totals[stop] - totals[start]
            byte = totals[start] + self._random.randrange(weight)
            _, revision, key, size_bytes, _ = puts[bisect_right(totals, byte) - 1]
            name = common_name(puts[start][0], puts[stop - 1][0])
            yield name, revision, key, size_bytes, weight
            start = stop
