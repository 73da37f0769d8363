"""`StoredPuts`: find what remains of the puts in the backend, live or as history.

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
from miniet.mvcc.key_index import MOD_REVISION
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
        self._count_max, self._is_estimate = _RECENT_MAX, False
        self._unconfirmed: dict[bytes, _Put] = {}
        self._revision = self._start_revision + 1
        self._put_total = self._store.put_total

    def add(self, name: Name, key: bytes, size_bytes: int) -> None:
        """Note a put of the request that is about to be applied; size 0 is unknown."""
        key = name[0] if name[0] == key else own_copy(key)
        put = name, self._revision, key, size_bytes, size_bytes
        if self._unconfirmed.setdefault(key, put) != put:
            # Both branches of a txn put this key, and only one of them will run.
            self._unconfirmed[key] = name, self._revision, key, 0, 0

    def confirm(self) -> None:
        """Before each request, keep those puts of the last one that were stored."""
        store, puts = self._store, self._unconfirmed
        # A request can fail, and a txn takes only one branch.
        has_all = store.put_total - self._put_total == len(puts)
        for name, revision, key, size_bytes, _ in puts.values():
            if has_all or self._has(key, revision):
                size_bytes = size_bytes or self._record_bytes(key, revision) or len(key)
                self._puts.append((name, revision, key, size_bytes, size_bytes))
        if store.current_revision < self._revision - 1:  # a test has reset the server
            self._puts, self._start_revision = [], store.current_revision
        puts.clear()
        self._revision, self._put_total = store.current_revision + 1, store.put_total
        if len(self._puts) >= self._count_max:
            self._puts = [put for puts in self._by_fate() for put in self._thin(puts)]
            self._count_max = len(self._puts) + _RECENT_MAX

    def split(self) -> Stored:
        """Return the bytes that remain, by key."""
        self.confirm()
        current, replaced = self._by_fate()
        live = [(name, weight) for name, _, _, _, weight in current]
        history = [(name, weight) for name, _, _, _, weight in replaced]
        for name, _, key, size_bytes, weight in current:
            # If the key is older than the trace, its value from then is history, too.
            old_bytes = self._record_bytes(key, self._start_revision)
            history.append((name, old_bytes * weight // size_bytes))
        return Stored(live, history, self._is_estimate)

    def _record_bytes(self, key: bytes, at: int) -> int:
        """Return about the size of a key and its value at a revision; 0 if missing."""
        if not (found := self._store.index.get(key, at)):
            return 0
        self._is_estimate = True  # a record also has a few bytes of metadata
        extents = self._backend.extents(KEY_BUCKET)
        return record_size(self._backend, extents, revision_key(*found[:2]))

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
        self._is_estimate = True
        puts.sort()
        keys = [name[0] for name, _, _, _, _ in puts]
        weights = [weight for _, _, _, _, weight in puts]
        step = sum(weights) / _SAMPLED_PUTS
        for group in similar_keys(keys, [weights], _GROUP_COUNT):
            yield from self._sample([puts[n] for n in group], step)

    def _sample(self, puts: list[_Put], step: float) -> Iterator[_Put]:
        """Replace each run of up to `step` bytes by one put; a larger is likelier."""
        puts.sort(key=itemgetter(1))  # compaction treats puts of the same age alike
        totals = [0, *accumulate(weight for _, _, _, _, weight in puts)]
        start = 0
        while start < len(puts):
            stop = max(bisect_right(totals, totals[start] + step) - 1, start + 1)
            weight = totals[stop] - totals[start]
            byte = totals[start] + self._random.randrange(weight)
            _, revision, key, size_bytes, _ = puts[bisect_right(totals, byte) - 1]
            run = puts[start:stop]
            name = common_name(min(run)[0], max(run)[0])
            yield name, revision, key, size_bytes, weight
            start = stop
