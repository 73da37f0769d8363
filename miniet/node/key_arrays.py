"""`KeyArrays`: the arrays in etcd's keyIndex, with what compactions leave in them.

etcd keeps a key's generations in a Go slice. Each generation has a slice of revisions.
A compaction only moves the start of these slices, so their arrays stay allocated:

                   revisions   slots   left over
    5 puts                 5       8           0
    compaction             1       8           7   one revision needs only one slot
    3 more puts            4       8           4
    1 more put             5       8           0   a new array replaces the full one

Compacted generations and their revisions stay allocated in the same way. Each delete of
the key appends a generation, and the old ones are freed when their array is full.
Everything is freed once the key leaves the index, or etcd restarts.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from operator import attrgetter
from random import Random
from struct import Struct

from miniet.memory.predict.go_sizes import Go, grown_capacity, next_capacity
from miniet.memory.predict.live_heap import GENERATION_BYTES, REVISION_BYTES
from miniet.mvcc import TreeIndex, packed
from miniet.mvcc.key_index import Generation, KeyIndex

_SAMPLES_MAX = 128
"""The number of live keys that are tracked, and also that of deleted keys."""
_DELETED_AT = attrgetter("deleted_main")
_grown = grown_capacity.__wrapped__  # without its cache, which tracemalloc would show


@dataclass(slots=True)
class _Sample:
    """The two arrays of a key that a compaction can cut, as etcd would have them.

    revision_slots: the size of the oldest generation's array.
    revision_capacity: the number of revisions that this generation can reach before its
        array is replaced.
    generation_bytes: the array of generations, plus the compacted ones' revisions.
    generation_capacity: the number of generations that the key can reach before that
        array is replaced.
    weight: the leftover bytes of the key's whole group, divided by those of the key.
    """

    entry: KeyIndex
    revision_slots: int
    revision_capacity: int
    generation_bytes: int
    generation_capacity: int
    weight: float


_Group = tuple[float, bytes, _Sample]
"""Keys that share one sample, as (their leftover bytes, the tracked key, its sample).
The bytes come first, so that a heap of groups yields the smallest one."""
_Versions = tuple[int, int, int]
"""(version, start, end): a key is at `version`, and its array of revisions has slots
for the versions `start + 1` to `end`. After 5 puts, that is (5, 0, 8)."""


class _SampleTable:
    """Stores samples in memory that it allocates once.

    Users compare tracemalloc snapshots from before and after a compaction. Samples that
    were allocated in between would appear there as memory that the compaction added.
    """

    _ROW = Struct("4qd")

    def __init__(self, row_count: int) -> None:
        self._entries: list[KeyIndex | None] = [None] * row_count
        self._rows = bytearray(row_count * self._ROW.size)

    def __iter__(self) -> Iterator[_Sample]:
        rows = self._ROW.iter_unpack(self._rows)
        for entry, row in zip(self._entries, rows, strict=True):
            if entry is None:
                return
            yield _Sample(entry, *row)

    def replace(self, samples: Iterable[_Sample]) -> None:
        self._entries[:] = [None] * len(self._entries)
        for position, sample in enumerate(samples):
            self._entries[position] = sample.entry
            self._ROW.pack_into(
                self._rows,
                position * self._ROW.size,
                sample.revision_slots,
                sample.revision_capacity,
                sample.generation_bytes,
                sample.generation_capacity,
                sample.weight,
            )


class KeyArrays:
    """Estimates the arrays of generations and revisions that etcd has for all keys.

    The smallest arrays that hold the contents are computed from the index. The
    *leftovers* are the bytes beyond that, and depend on the past compactions.

    Tracking the arrays of every key could take more memory than a compaction frees. So
    if there are many keys, those with small leftovers form groups. One key of each
    group is tracked, as a `_Sample`. No compaction is too small to be counted.
    A group's leftovers are freed in the same proportion as those of its sampled key.
    """

    def __init__(self, go: Go) -> None:
        self._go = go
        self._revision_sizes = _array_sizes(REVISION_BYTES, go)
        self._generation_sizes = _array_sizes(GENERATION_BYTES, go)
        self._random = Random(0)
        self._samples = _SampleTable(2 * _SAMPLES_MAX)

    def restart(self) -> None:
        """Record a restart, which frees what compactions left in etcd's arrays."""
        self._samples.replace(())

    def size_bytes(self, index: TreeIndex) -> int:
        """Return the bytes of all arrays, leftovers included. Cost: O(generations)."""
        needed_bytes = 0
        for entry in map(index.entry, index.keys()):
            if entry is None:  # Ctrl-C has stopped a compaction halfway
                continue
            slots = _fitting(self._generation_sizes, entry.generation_count)
            needed_bytes += GENERATION_BYTES * slots
            for each in _generations(entry):
                slots = _fitting(self._revision_sizes, packed.count(each.revisions))
                needed_bytes += REVISION_BYTES * slots
        return needed_bytes + round(sum(map(self._group_bytes, self._samples)))

    def add_compaction(self, index: TreeIndex, revision: int) -> None:
        """Record a compaction at `revision`; call this before it changes `index`."""
        # Deleted keys form their own groups, because a compaction frees only them.
        live: list[_Group] = []
        deleted: list[_Group] = []
        for sample, size_bytes in self._cut_all(index, revision):
            if size_bytes:
                groups = live if sample.entry.revisions else deleted
                heapq.heappush(groups, (size_bytes, sample.entry.key, sample))
                if len(groups) > _SAMPLES_MAX:
                    self._merge_two_smallest(groups)
        self._samples.replace(sample for _, _, sample in live + deleted)

    def _merge_two_smallest(self, groups: list[_Group]) -> None:
        """Let one sample stand for both groups; that of the larger is more likely."""
        first, second = heapq.heappop(groups), groups[0]
        total_bytes = first[0] + second[0]
        is_first = self._random.random() * total_bytes < first[0]
        size_bytes, key, sample = first if is_first else second
        sample.weight *= total_bytes / size_bytes
        heapq.heapreplace(groups, (total_bytes, key, sample))

    def _cut_all(
        self, index: TreeIndex, revision: int
    ) -> Iterator[tuple[_Sample, float]]:
        """Yield (sample, its group's bytes) for each key that may have leftovers."""
        tracked = {sample.entry: sample for sample in self._samples}
        known = sorted(map(self._versions_of, tracked.values()))
        first_kept_tombstone = revision if index.keeps_deletes else revision + 1
        for entry in index.entries():
            sample = tracked.get(entry)
            if _is_cut(entry, revision):
                closed = entry.closed or ()
                dropped = bisect_left(closed, first_kept_tombstone, key=_DELETED_AT)
                if entry.revisions or dropped < len(closed):  # the key stays
                    sample = sample or self._new_sample(entry, known)
                    yield sample, self._cut(sample, dropped, revision)
            elif sample:
                yield sample, self._group_bytes(sample)

    def _cut(self, sample: _Sample, dropped_count: int, revision: int) -> float:
        """Compact a sample's arrays, and return its group's new leftover bytes.

        Args:
            dropped_count: the number of generations that the compaction drops.
        """
        generations = _generations(sample.entry)
        length, count = packed.count(generations[0].revisions), len(generations)
        before_bytes = self._key_bytes(sample, length, count)
        if length > sample.revision_capacity:
            slots = _grown(sample.revision_capacity, length, REVISION_BYTES, self._go)
            sample.revision_slots = sample.revision_capacity = slots
        if count > sample.generation_capacity:
            slots = _grown(
                sample.generation_capacity, count, GENERATION_BYTES, self._go
            )
            sample.generation_capacity = slots
            sample.generation_bytes = GENERATION_BYTES * slots

        for following in generations[1 : dropped_count + 1]:
            sample.generation_bytes += REVISION_BYTES * sample.revision_slots
            length = packed.count(following.revisions)
            sample.revision_slots = _fitting(self._revision_sizes, length)
            sample.revision_capacity = sample.revision_slots
        sample.generation_capacity -= dropped_count
        oldest = generations[dropped_count]
        cut_count = max(packed.count_up_to(oldest.revisions, revision) - 1, 0)
        sample.revision_capacity -= cut_count

        key_bytes = self._key_bytes(sample, length - cut_count, count - dropped_count)
        # The group's other keys add their own new leftovers, so these count only once.
        group_bytes = sample.weight * before_bytes + key_bytes - before_bytes
        sample.weight = group_bytes / key_bytes if key_bytes else 0
        return group_bytes

    def _versions_of(self, sample: _Sample) -> _Versions:
        """Return which versions a tracked key's array of revisions has room for."""
        oldest = _oldest(sample.entry)
        length = packed.count(oldest.revisions)
        capacity = _grown(sample.revision_capacity, length, REVISION_BYTES, self._go)
        is_replaced = capacity > sample.revision_capacity
        slots = capacity if is_replaced else sample.revision_slots
        end = oldest.version - length + capacity
        return oldest.version, end - slots, end

    def _new_sample(self, entry: KeyIndex, known: list[_Versions]) -> _Sample:
        """Begin to track a key. Its earlier leftovers belong to other samples.

        If the key has lost revisions before, its array's size depends on when that
        happened. The tracked key with the nearest version probably has the same
        history, so assume that key's array if the revisions fit into it. Otherwise
        assume the smallest array that holds them.
        """
        oldest = _oldest(entry)
        length = packed.count(oldest.revisions)
        cut_count = oldest.version - length
        slots = capacity = _fitting(self._revision_sizes, length)
        if cut_count and known:
            position = bisect_left(known, (oldest.version,))
            neighbors = known[max(position - 1, 0) : position + 1]
            _, start, end = min(neighbors, key=lambda n: abs(n[0] - oldest.version))
            if start <= cut_count and oldest.version <= end:
                slots, capacity = end - start, end - cut_count
        generation_slots = _fitting(self._generation_sizes, entry.generation_count)
        return _Sample(
            entry,
            revision_slots=slots,
            revision_capacity=capacity,
            generation_bytes=GENERATION_BYTES * generation_slots,
            generation_capacity=generation_slots,
            weight=0,
        )

    def _group_bytes(self, sample: _Sample) -> float:
        """Return the current leftover bytes of the group that a sample stands for."""
        entry = sample.entry
        length = packed.count(_oldest(entry).revisions)
        return sample.weight * self._key_bytes(sample, length, entry.generation_count)

    def _key_bytes(self, sample: _Sample, length: int, generation_count: int) -> int:
        """Return a key's leftover bytes, given the length of its oldest generation."""
        size_bytes = 0
        if length <= sample.revision_capacity:
            needed = _fitting(self._revision_sizes, length)
            size_bytes += REVISION_BYTES * max(sample.revision_slots - needed, 0)
        if generation_count <= sample.generation_capacity:
            needed = _fitting(self._generation_sizes, generation_count)
            size_bytes += max(sample.generation_bytes - GENERATION_BYTES * needed, 0)
        return size_bytes


def _is_cut(entry: KeyIndex, revision: int) -> bool:
    """Whether a compaction at `revision` may drop a revision of a key."""
    revisions = _oldest(entry).revisions
    if packed.count(revisions) == 1:
        return bool(entry.closed)  # a tombstone that the last compaction has kept
    second_main, _ = packed.item(revisions, 1)
    return second_main <= revision


def _generations(entry: KeyIndex) -> tuple[Generation | KeyIndex, ...]:
    """Return a key's generations, oldest first. The entry itself holds the newest."""
    return (*(entry.closed or ()), entry)


def _oldest(entry: KeyIndex) -> Generation | KeyIndex:
    return entry.closed[0] if entry.closed else entry


@cache
def _array_sizes(item_bytes: int, go: Go) -> tuple[int, ...]:
    """Return the sizes, in slots, through which single appends grow a Go slice."""
    sizes = [0]
    while sizes[-1] < 1 << 32:
        sizes.append(next_capacity(sizes[-1], sizes[-1] + 1, item_bytes, go))
    return tuple(sizes)


def _fitting(sizes: tuple[int, ...], length: int) -> int:
    """Return the slots that Go allocates for `length` items; see `_array_sizes`."""
    return sizes[bisect_left(sizes, length)]
