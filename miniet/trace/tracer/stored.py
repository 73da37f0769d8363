"""`StoredPuts`: find what remains of the puts in the backend, live or as history.

It keeps a list of all puts. When the list is full, it looks each put up in the keyIndex
and drops the compacted ones. If too many remain, it keeps only a weighted sample from
each group of similar keys. Live values and history are sampled separately, so that a
frequently overwritten key cannot push leaked keys out of the sample.

A value from before the trace becomes history when its key is overwritten or deleted.
Its size is unknown until it is read from the backend at the end of the trace. Deleted
keys are therefore sampled with equal weights.

A sampled size can be off by a factor of two. The error of the `History` column can be
larger if that column is far smaller than `Live`, or if many older keys were deleted and
only a few of them had large values.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from operator import itemgetter
from random import Random

from miniet.backend.record_size import record_size
from miniet.common.schema import KEY_BUCKET
from miniet.mvcc.key_index import MOD_REVISION, KeyIndex
from miniet.mvcc.revision import revision_key
from miniet.server.member.bootstrap import BuiltMember
from miniet.trace.data.usage import Stored
from miniet.trace.keys.key_tally import (
    Name,
    common_name,
    items_at,
    own_copy,
    range_name,
    similar_keys,
)

_RECENT_MAX = 768
_GROUP_COUNT = 64
_SAMPLED_PUTS = 128
"""Approximate number of puts that remain after sampling. The puts that one sampled put
replaces make up at most 1/128 of all bytes, and 1/128 of all puts."""
_SAMPLED_DELETES_MIN = 16
"""Minimum number of keys to sample when keys from before the trace are deleted
together."""

_Put = tuple[Name, int, bytes, int, int, int]
"""A put's name (key or prefix), revision, key, size, weight and count.

After sampling, one put stands for several. The name is then their common prefix, the
weight their total bytes, and the count their number.
"""
_NAME, _REVISION, _KEY, _SIZE, _WEIGHT, _COUNT = map(itemgetter, range(6))


class StoredPuts:
    """Tracks which puts of one member are still stored."""

    def __init__(self, member: BuiltMember) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._start_revision, self._random = self._store.current_revision, Random(0)
        self._puts: list[_Put] = []
        self._replaced: list[_Put] = []  # puts known to be history; not in `_puts`
        # A sample of the deleted keys that existed before the trace. Their value sizes
        # are read only at the end, so each has a placeholder size of 1.
        self._older_deleted: list[_Put] = []
        self._older_deleted_total = 0
        self._count_max = _RECENT_MAX
        self._is_estimate = self._are_keys_sampled = False
        self._unconfirmed: dict[bytes, _Put] = {}
        self._revision = self._start_revision + 1
        self._put_total = self._store.put_total

    def add(self, name: Name, key: bytes, size_bytes: int) -> None:
        """Record a put that is about to be applied; `size_bytes` is 0 if unknown."""
        key = name[0] if name[0] == key else own_copy(key)
        put = name, self._revision, key, size_bytes, size_bytes, 1
        if self._unconfirmed.setdefault(key, put) != put:
            # Both branches of a txn put this key. Only one will run, so the size is
            # unknown.
            self._unconfirmed[key] = name, self._revision, key, 0, 0, 1

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Sample the keys from before the trace that are about to be deleted."""
        keys = sorted(e.key for e in entries if e.created_main <= self._start_revision)
        self._older_deleted_total += len(keys)
        run_length = 1 + min(
            self._older_deleted_total // _RECENT_MAX, len(keys) // _SAMPLED_DELETES_MIN
        )
        for start in range(0, len(keys), run_length):
            run = keys[start : start + run_length]
            name = common_name(range_name(run[0]), range_name(run[-1]))
            key, count = own_copy(self._random.choice(run)), len(run)
            self._older_deleted.append((name, self._revision, key, 1, count, count))
        if len(self._older_deleted) >= _RECENT_MAX:
            self._older_deleted = [*self._thin(self._older_deleted)]

    def confirm(self) -> None:
        """Record the previous request's puts that were really stored.

        Call this before each request.
        """
        store, puts = self._store, self._unconfirmed
        # Some puts may not have been stored, because a request can fail and a txn takes
        # only one branch.
        has_all = store.put_total - self._put_total == len(puts)
        for name, revision, key, size_bytes, _, _ in puts.values():
            if has_all or self._has(key, revision):
                if not size_bytes:
                    size_bytes = self._record_bytes(key, revision) or len(key)
                    self._is_estimate = True
                self._puts.append((name, revision, key, size_bytes, size_bytes, 1))
        if store.current_revision < self._revision - 1:  # a test has reset the server
            self._puts, self._replaced, self._older_deleted = [], [], []
            self._start_revision = store.current_revision
        puts.clear()
        self._revision, self._put_total = store.current_revision + 1, store.put_total
        if len(self._puts) >= self._count_max:
            current, replaced = self._by_fate()
            self._puts, self._replaced = [*self._thin(current)], [*self._thin(replaced)]
            self._are_keys_sampled |= len(self._puts) < len(current)
            self._count_max = len(self._puts) + _RECENT_MAX

    def split(self) -> Stored:
        """Return the stored bytes, divided into live data and history."""
        self.confirm()
        current, replaced = self._by_fate()
        stored = Stored(history=[(_NAME(put), _WEIGHT(put)) for put in replaced])
        older = []
        for put in current:
            name, _, _, _, weight, count = put
            stored.live.append((name, weight))
            if self._created(put) <= self._start_revision:
                stored.older_keys.append((name, count))
                older.append(put)
        older_values = [*self._sizes_at_start(older + self._older_deleted)]
        stored.history += older_values
        stored.older_bytes = sum(size_bytes for _, size_bytes in older_values)
        stored.is_estimate = self._is_estimate
        stored.are_keys_sampled = self._are_keys_sampled
        return stored

    def _sizes_at_start(self, puts: list[_Put]) -> Iterator[tuple[Name, int]]:
        """Yield the sizes of these keys' values at the trace's start, if still stored.

        Each size is scaled up to cover all keys that the sampled key represents.
        """
        for name, _, key, size_bytes, weight, _ in puts:
            if old_bytes := self._record_bytes(key, self._start_revision):
                yield name, old_bytes * weight // size_bytes

    def _created(self, put: _Put) -> int:
        """Return the revision that created a put's key; 0 if the key is deleted."""
        entry = self._store.index.entry(_KEY(put))
        return 0 if entry is None else entry.created_main

    def _record_bytes(self, key: bytes, at: int) -> int:
        """Return the size of a key's record at revision `at`; 0 if it has none.

        The size includes the key, the value and some metadata.
        """
        if not (found := self._store.index.get(key, at)):
            return 0
        extents = self._backend.extents(KEY_BUCKET)
        return record_size(self._backend, extents, revision_key(*found[:2]))

    def _by_fate(self) -> tuple[list[_Put], list[_Put]]:
        """Return the puts that are current, and those that are uncompacted history."""
        current, replaced = list[_Put](), list[_Put]()
        store = self._store
        newest = {_KEY(put): _REVISION(put) for put in self._puts}
        for put in self._replaced + self._puts:
            _, revision, key, _, _, _ = put
            if revision == newest.get(key) and self._has(
                key, revision, store.current_revision
            ):
                current.append(put)
            elif revision > store.compact_revision or self._has(key, revision):
                replaced.append(put)
        return current, replaced

    def _has(self, key: bytes, revision: int, at: int = 0) -> bool:
        """Return whether a read at revision `at` sees the put of `key` at `revision`.

        By default, `at` equals `revision`.
        """
        found = self._store.index.get(key, at or revision)
        return found is not None and found[MOD_REVISION] == revision

    def _thin(self, puts: list[_Put]) -> Iterator[_Put]:
        if len(puts) <= _SAMPLED_PUTS + _GROUP_COUNT:
            yield from puts
            return
        self._is_estimate = True
        puts.sort()
        keys = [_NAME(put)[0] for put in puts]
        weights = [*map(_WEIGHT, puts)]
        weight_max = sum(weights) / _SAMPLED_PUTS
        count_max = sum(map(_COUNT, puts)) / _SAMPLED_PUTS
        for group in similar_keys(keys, [weights], _GROUP_COUNT):
            for similar in filter(None, _by_size(items_at(puts, group))):
                yield from self._sample(similar, weight_max, count_max)

    def _sample(
        self, puts: list[_Put], weight_max: float, count_max: float
    ) -> Iterator[_Put]:
        """Sample the puts: yield one from each group of nearby revisions.

        The representative is chosen at random, in proportion to its bytes. A group has
        at most `weight_max` bytes and `count_max` puts, unless it is a single put.
        """
        # Group puts with nearby revisions, because they are compacted together.
        puts.sort(key=_REVISION)
        totals = [0, *accumulate(map(_WEIGHT, puts))]
        counts = [0, *accumulate(map(_COUNT, puts))]
        start = 0
        while start < len(puts):
            beyond = min(
                bisect_right(totals, totals[start] + weight_max),
                bisect_right(counts, counts[start] + count_max),
            )
            stop = max(beyond - 1, start + 1)
            run = puts[start:stop]
            if len(run) == 1:
                yield run[0]
            else:
                weight = totals[stop] - totals[start]
                byte = totals[start] + self._random.randrange(weight)
                chosen = puts[bisect_right(totals, byte) - 1]
                _, revision, key, size_bytes, _, _ = chosen
                name = common_name(_NAME(min(run)), _NAME(max(run)))
                yield name, revision, key, size_bytes, weight, sum(map(_COUNT, run))
            start = stop


def _by_size(puts: list[_Put]) -> tuple[list[_Put], list[_Put]]:
    """Split the puts into small and large ones, which are sampled separately.

    Their lifetimes can differ: a job's small marker may outlive its large payload.
    """
    small_bytes = max(map(_SIZE, puts)) // 8
    return (
        [put for put in puts if _SIZE(put) < small_bytes],
        [put for put in puts if _SIZE(put) >= small_bytes],
    )
