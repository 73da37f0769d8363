"""`TreeIndex`: all keys in memory, as an ordered map from key to `KeyIndex`.

The map is a dict to find one key, and a `SortedList` of the keys for ranges. etcd uses
a B-tree of degree 32.

Source: etcd v3.4.9 mvcc/index.go.
"""

from collections.abc import Iterable, Iterator
from itertools import islice, repeat

from sortedcontainers import SortedList

from miniet.common.dict_like import DictLike
from miniet.common.keys import key_text, to_bytes
from miniet.common.steps import Steps, step_items
from miniet.common.units import listed
from miniet.errors import InvariantError
from miniet.mvcc.bulk import Columns
from miniet.mvcc.counting import RangeCounter, count_between
from miniet.mvcc.key_index import Found, KeyIndex
from miniet.mvcc.packed import LAST_KEY, BackendKey
from miniet.mvcc.revision import TOMBSTONE_MARK, revision_key


class TreeIndex(DictLike[bytes, KeyIndex]):
    """All keys that exist, and deleted keys that are not yet compacted.

    It reads like a sorted dict: `index["key"]` is the key's `KeyIndex`, not a copy.

    Memory: for each key its bytes, a `KeyIndex`, its packed revisions, and a slot in
    dict and list; 17 bytes for each further change, and a `Generation` per deletion.

    Args:
        keeps_deletes: whether to keep tombstones at exactly the compacted revision.

    live_count: keys that exist now.
    generation_count: generations of all keys; a deleted key has an empty one, too.
    revision_count: revisions in all generations.
    key_bytes: sum of the lengths of all keys in the index.
    newest_main: main revision of the last change; 0 before the first.
    """

    __slots__ = (
        "_counter",
        "_entries",
        "_keys",
        "_unsorted",
        "generation_count",
        "keeps_deletes",
        "key_bytes",
        "live_count",
        "newest_main",
        "revision_count",
    )

    def __init__(self, *, keeps_deletes: bool = False) -> None:
        self.keeps_deletes = keeps_deletes
        # The ordered map: a dict for lookups, and a sorted list of its keys for ranges.
        self._entries: dict[bytes, KeyIndex] = {}
        self._keys: SortedList[bytes] = SortedList()
        # Two optimizations: `_counter` speeds up counting the keys in a range, and
        # `_unsorted` speeds up loading the index at startup.
        self._counter = RangeCounter(self._keys, self._entries)
        self._unsorted: list[bytes] | None = None  # new keys of a bulk load
        self.newest_main = 0
        # Statistics.
        self.live_count = 0
        self.generation_count = 0
        self.revision_count = 0
        self.key_bytes = 0

    def __len__(self) -> int:
        return len(self._entries)

    def keys(self) -> list[bytes]:
        return list(self._keys)

    def __contains__(self, key: str | bytes) -> bool:
        return to_bytes(key) in self._entries

    def __getitem__(self, key: str | bytes) -> KeyIndex:
        return self._entries[to_bytes(key)]

    def __repr__(self) -> str:
        keys = [key_text(key, 24) for key in self._keys[:3]]
        return (
            f"<TreeIndex live={self.live_count} revisions={self.revision_count}:"
            f" {listed(keys, len(self._entries)) or 'empty'}>"
        )

    # One key

    def entry(self, key: str | bytes) -> KeyIndex | None:
        """Return the history of `key`, or None if the key is not in the index."""
        return self._entries.get(key if type(key) is bytes else to_bytes(key))

    def get(self, key: str | bytes, at: int) -> Found | None:
        """Find `key` at main revision `at`; None if it did not exist then."""
        entry = self._entries.get(key if type(key) is bytes else to_bytes(key))
        return None if entry is None else entry.get(at)

    def put(self, key: bytes, main: int, sub: int) -> KeyIndex:
        """Record a put; `key` is copied only if it is new.

        Returns:
            The key's entry; its `created_main` and `version` are those of this put.
        Raises:
            InvariantError: the revision is not above the newest one of the key.
        Memory: 17 bytes, or a whole `KeyIndex` for a new key.

        Cost: O(1), or O(log n) for a new key.
        """
        entry = self._entries.get(key)
        if entry is None:
            # The index must keep every key in memory, as etcd does in `keyIndex.key`.
            # The backend is ordered by revision, so it cannot look up a key.
            key_copy = bytes(memoryview(key))  # until compacted past its delete
            entry = self._insert(key_copy, main, sub, main, 1)
        else:
            entry.put(main, sub)
            if entry.version == 1:  # this put creates a deleted key again
                self.live_count += 1
                self._counter.recreated(entry.key, main)
            self.revision_count += 1
            self.newest_main = main
        return entry

    def tombstone(self, key: bytes, main: int, sub: int) -> KeyIndex:
        """Record the deletion of a live key; it stays in the map until a compaction.

        Raises:
            InvariantError: the key is not in the index, or is deleted already.
        """
        entry = self._entries.get(key)
        if entry is None:
            raise InvariantError(
                f"cannot delete an unknown key at revision {main}.{sub}"
            )
        entry.tombstone(main, sub)
        self._count_deleted([entry.key], main)
        self.revision_count += 1
        return entry

    def _insert(
        self, key: bytes, main: int, sub: int, created: int, version: int
    ) -> KeyIndex:
        """Add a key. The dict and the sorted list stand in for etcd's B-tree.

        Memory: the new `KeyIndex` stays until the key is deleted and a later revision
            is compacted. If `keeps_deletes` is False, compacting the deletion's own
            revision is enough.
        """
        new = KeyIndex(key, main, sub, created, version)  # until compacted past delete
        self._entries[key] = new  # a dict's table; deletes do not shrink it
        if self._unsorted is None:
            self._keys.add(key)
            self._counter.created(key, main)
        else:
            self._unsorted.append(key)
        self._count_new(1, len(key), main)
        return new

    # Ranges

    def walk(self, key: bytes, range_end: bytes) -> Iterator[KeyIndex]:
        """Iterate over the histories of the keys in a range, in key order.

        Args:
            range_end: as in `RangeQuery`.
        Do not change the index while iterating. Cost: O(log keys + keys in range).
        """
        if not range_end:
            entry = self._entries.get(key)
            return iter(() if entry is None else (entry,))
        keys = self._between(key, _end_of(key, range_end))
        return map(self._entries.__getitem__, keys)

    def entries(self) -> Iterator[KeyIndex]:
        """Iterate over all entries in key order; do not change the index meanwhile."""
        return self.walk(b"", b"\x00")

    def scan(
        self, key: bytes, range_end: bytes, expected: int = 0, *, reverse: bool = False
    ) -> Iterator[list[KeyIndex]]:
        """Yield the `KeyIndex` of each key in a range, in batches.

        The index may change between batches.

        Args:
            expected: number of keys after which the caller will probably stop; it
                limits the size of the first batch. 0: unknown.
            reverse: start with the last key.
        """
        end = _end_of(key, range_end)
        size = min(expected or step_items(), step_items())
        while True:
            keys = islice(self._between(key, end, reverse), size)
            batch = list(map(self._entries.__getitem__, keys))
            if batch:
                yield batch
            if len(batch) < size:
                return
            if reverse:
                end = batch[-1].key
            else:
                key = batch[-1].key + b"\x00"
            size = min(2 * size, step_items())

    def _between(
        self, start: bytes, end: bytes | None, reverse: bool = False
    ) -> Iterator[bytes]:
        keys: Iterator[bytes] = self._keys.irange(
            start, end, inclusive=(True, False), reverse=reverse
        )
        return keys

    def alive(self, key: bytes, range_end: bytes, at: int) -> Iterator[Found]:
        """Find the keys in a range that existed at main revision `at`, in key order.

        Arguments and cost are those of `walk`.
        """
        return filter(None, map(KeyIndex.get, self.walk(key, range_end), repeat(at)))

    def backend_keys(self, entries: Iterable[KeyIndex], at: int) -> list[BackendKey]:
        """Return the backend key of the put that a read at `at` sees in each entry.

        Entries that did not exist then are left out. A key that is unchanged since `at`
        needs no search of its history, so it costs a third as much as with `get`.
        """
        too_new = revision_key(max(at + 1, 0), 0)
        is_current = at >= self.newest_main
        keys: list[BackendKey] = []
        for entry in entries:
            last_key = entry.revisions[LAST_KEY]
            if last_key and (is_current or last_key < too_new):
                keys.append(last_key)
            elif found := entry.get(at):
                main, sub, _, _ = found
                keys.append(revision_key(main, sub))
        return keys

    def tombstone_all(
        self, entries: list[KeyIndex], main: int, sub: int
    ) -> list[bytes]:
        """Delete live keys, and return the backend keys of their tombstones.

        The tombstones get consecutive sub revisions, starting at `sub`.
        """
        backend_keys = [
            entry.tombstone(main, number) + TOMBSTONE_MARK
            for number, entry in enumerate(entries, sub)
        ]
        self._count_deleted([entry.key for entry in entries], main)
        self.revision_count += len(entries)
        return backend_keys

    # Compaction

    def compact(
        self, at: int, keep: set[bytes], start: bytes = b"", limit: int = 0
    ) -> bytes | None:
        """Compact up to `limit` keys from `start` on; writes may happen between calls.

        Args:
            keep: the backend keys that must survive are added to this set.
            start: the first key to compact; empty = begin a new compaction.
            limit: 0 = all keys.
        Returns:
            The `start` for the next call, or None if all keys are compacted.
        """
        keys = list(islice(self._keys.irange(start), limit + 1 if limit else None))
        resume = keys.pop() if limit and len(keys) > limit else None
        if not start:
            self._counter.forget(at)
        without_history = []
        for entry in map(self._entries.__getitem__, keys):
            if entry.has_history:
                self._compact_entry(entry, at, keep)
            else:
                without_history.append(entry)
        keep.update(map(bytes, self.backend_keys(without_history, at)))
        return resume

    def _compact_entry(self, entry: KeyIndex, at: int, keep: set[bytes]) -> None:
        generations, revisions = entry.compact(at, keep, self.keeps_deletes)
        self.generation_count -= generations
        self.revision_count -= revisions
        if entry.is_empty:
            del self._entries[entry.key]
            self._keys.remove(entry.key)
            self._counter.removed(entry.key)
            self.generation_count -= 1
            self.key_bytes -= len(entry.key)

    def keep_steps(self, at: int) -> Steps[set[bytes]]:
        """Return the backend keys of all puts that a read at `at` sees.

        Memory: about 100 bytes per key, while the caller holds the set. Cost: O(keys).
        """
        keep: set[bytes] = set()
        for entries in self.scan(b"", b"\x00"):
            keep.update(map(bytes, self.backend_keys(entries, at)))
            yield len(entries)
        return keep

    # Counts

    def key_count_in(self, key: bytes, range_end: bytes) -> int:
        """Count the keys that `walk` would yield, live or deleted. Cost: O(log n)."""
        return count_between(self._keys, key, _end_of(key, range_end))

    def entry_after(self, key: bytes, offset: int) -> KeyIndex:
        """Return the entry `offset` places after the first key >= `key`.

        Cost: O(log n).
        """
        return self._entries[self._keys[self._keys.bisect_left(key) + offset]]

    def count_steps(self, key: bytes, range_end: bytes, at: int) -> Steps[int]:
        """Count the keys in a range that existed at main revision `at`."""
        known = yield from self._counter.count_steps(key, _end_of(key, range_end), at)
        if known is not None:
            return known
        count = 0
        for entries in self.scan(key, range_end):
            count += len(self.backend_keys(entries, at))
            yield len(entries)
        return count

    def _count_new(self, count: int, key_bytes: int, main: int) -> None:
        self.key_bytes += key_bytes
        self.live_count += count
        self.generation_count += count
        self.revision_count += count
        self.newest_main = main

    def _count_deleted(self, keys: list[bytes], main: int) -> None:
        self._counter.deleted(keys, main)
        self.live_count -= len(keys)
        self.generation_count += len(keys)
        self.newest_main = main

    # Startup

    def restore(
        self, key: bytes, main: int, sub: int, *, created_main: int, version: int
    ) -> None:
        """Record a put that was read from the backend at start-up.

        Args:
            created_main, version: the create revision and version stored with the put.
                They are needed for a key's first restored put, because earlier puts may
                have been compacted.
        """
        if key in self._entries:
            self.put(key, main, sub)
        else:
            key_copy = bytes(memoryview(key))  # until compacted past its delete
            self._insert(key_copy, main, sub, created_main, version)

    def restore_all(self, puts: Columns, subs: list[int]) -> None:
        """Call `restore` for each of `puts`; `subs` has their sub revisions."""
        entries, unsorted, mains = self._entries, self._unsorted, puts.mod_revisions
        rows = zip(
            puts.keys, mains, subs, puts.create_revisions, puts.versions, strict=True
        )
        new_keys: list[bytes] = []
        for key, main, sub, created, version in rows:
            if unsorted is None or key in entries:
                self.restore(key, main, sub, created_main=created, version=version)
            else:
                entries[key] = KeyIndex(key, main, sub, created, version)
                new_keys.append(key)
        if unsorted is not None:
            unsorted += new_keys
        self._count_new(len(new_keys), sum(map(len, new_keys)), mains[-1])

    def restore_tombstone(self, key: bytes, main: int, sub: int) -> None:
        """Record a tombstone read at startup, whose key's puts were all compacted."""
        key_copy = bytes(memoryview(key))  # until the next compaction
        self._insert(key_copy, main, sub, main, 1).close()
        self._count_deleted([key_copy], main)

    def begin_bulk_load(self) -> None:
        """Stop sorting new keys; ranges do not work until `end_bulk_load`."""
        self._unsorted = []

    def end_bulk_load(self) -> None:
        """Sort the keys added since `begin_bulk_load`; this cannot be interrupted."""
        self._keys.update(self._unsorted or ())
        self._unsorted = None
        self._counter.forget(self.newest_main)

    def free_steps(self) -> Steps[None]:
        """Free the entries of an index that is no longer used."""
        self._keys.clear()
        self._counter = RangeCounter(self._keys, self._entries)
        while self._entries:
            count = min(len(self._entries), step_items())
            for _ in range(count):
                self._entries.popitem()
            yield count


def _end_of(key: bytes, range_end: bytes) -> bytes | None:
    """Return the exclusive upper bound of a range, not below `key`; None: unbounded."""
    if not range_end:
        return key + b"\x00"
    return None if range_end == b"\x00" else max(key, range_end)
