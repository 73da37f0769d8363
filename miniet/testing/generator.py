"""Random histories, biased toward the boundaries of a compaction.

Every decision is one call of `choose`, so a history can come from a seed or from
Hypothesis. The first option of each decision is the simplest.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import cycle, permutations
from random import Random
from typing import Any

from miniet.common.keys import prefix_range
from miniet.testing.api import (
    CancelWatcher,
    Change,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    History,
    MeasureSpace,
    OpenWatcher,
    Operation,
    Put,
    Range,
    ReadEvents,
    Request,
    RequestProgress,
    Restart,
    Revoke,
    SortOrder,
    SortTarget,
    StopReading,
    Txn,
    Watch,
)
from miniet.testing.model import COMPARED, SORT_KEYS, Model, in_range

_KEYS = (b"a", b"b", b"ab", b"c")
_IDLE_KEY = b"0"
"""The idle watcher's key. It sorts before `_KEYS`, so their ranges never contain it."""
_FROM_KEY = b"\0"
_SOMETIMES = (False, False, True)
_TXNS_BEFORE, _TXNS_AFTER = (0, 1, 2, 3, 4, 5), (0, 1, 0, 1, 2)
"""How many txns `cycle_keys` writes before each compact revision, and after the last.

One txn creates a key and the next deletes it, so two txns make one closed generation.
"""
_CROWD = 48
"""How many identical watchers to open so that three writes fill their stream's queue of
128 responses."""
_LARGE_BYTES = 20_000
"""A value size that fills the HTTP/2 and socket buffers when it is sent to `_CROWD`
watchers."""
SPACE_BYTES = 125_000
"""Size of the values that test freed space; small enough for an etcdctl argument."""
_SPACE_KEYS = (b"1", b"2", b"1", b"3".zfill(SPACE_BYTES))
"""Unwatched keys for testing freed space.

One key is large, so that even its tombstone affects the database size.
"""


def random_history(random: Random, steps: int, *, restarts: bool = True) -> History:
    """Return a history that depends only on the state of `random`.

    One watcher stays idle until the end, to check that no compaction cancels it.
    Servers drop progress requests while a watcher is behind, so an extra progress
    request is sent after the watchers have caught up. The history ends either by
    reading back the remaining data, or by writing large records to check that
    compaction frees their space.
    """
    generator = Generator(restarts=restarts, watchers=True, all_fields=True)
    for _ in range(steps):
        generator.step(random.randrange)
    ending: History = [RequestProgress(), Put(_IDLE_KEY, b"v"), ReadEvents()]
    generator.finish()
    # A server sends no progress response while any watcher of the stream is at a
    # compacted revision. So sometimes cancel the open watchers before the final
    # progress request.
    if random.randrange(6) == 0:
        generator.cancel_watchers()
    generator.extend(ending)
    if random.randrange(2):
        generator.free_space()
    else:
        generator.extend([Defragment()] * (random.randrange(4) == 0))
        generator.read_back()
    return [OpenWatcher(0, _IDLE_KEY), *generator.history]


def read_back(history: History) -> History:
    """Return requests that check the data that a history leaves on the server.

    They read at and just outside both ends of the readable range of revisions. They
    also write, and then delete all keys; see `Generator.read_back`.
    """
    generator = Generator(restarts=False)
    generator.extend(history)
    generator.read_back()
    return generator.history[len(history) :]


def operations_of(request: Request) -> Iterator[Request]:
    """Yield a request; for a txn, the operations of all its branches instead."""
    if isinstance(request, Txn):
        for each in (*request.success, *request.failure):
            yield from operations_of(each)
    else:
        yield request


def puts_of(history: Iterable[Request]) -> list[Put]:
    """Return every `Put` in a history, even one in a txn branch that never runs."""
    operations = (each for request in history for each in operations_of(request))
    return [each for each in operations if isinstance(each, Put)]


def is_large(request: Request) -> bool:
    """Return whether a request has a key or value of exactly `SPACE_BYTES`.

    Such requests test that a compaction frees space.
    """
    return any(
        len(getattr(each, name, b"")) == SPACE_BYTES
        for each in operations_of(request)
        for name in ("key", "value")
    )


def has_last_event(model: Model, watch: Watch) -> bool:
    """Return whether the watch has an event above the compact revision.

    The check needs such an event to know when the server has sent everything. Otherwise
    it could not distinguish a lost event from a slow server.
    """
    return any(each.revision > model.compact_revision for each in model.wanted(watch))


def endless_watchers(model: Model) -> list[Watch]:
    """Return the open watchers whose last event is exactly at a compact revision.

    The compaction may have discarded that event, so a check could wait for it forever.
    """
    return [
        watch
        for watch in model.watchers.values()
        if any(each.revision in model.compactions for each in model.wanted(watch)[-1:])
    ]


def overlaps(put: Put, other: Request) -> bool:
    """Return whether `other` writes the key of `put`."""
    if isinstance(other, DeleteRange):
        return in_range(put.key, other.key, other.range_end)
    return isinstance(other, Put) and other.key == put.key


def writes_a_key_twice(txn: Txn) -> bool:
    """Return whether a branch of a txn puts a key that it also deletes or puts."""
    return any(
        isinstance(put, Put) and overlaps(put, other)
        for branch in (txn.success, txn.failure)
        for put, other in permutations(operations_of(Txn(success=branch)), 2)
    )


def _conflicts(first: Operation, second: Operation) -> bool:
    """Return whether two operations must not appear in the same txn branch.

    etcd rejects a branch that writes a key twice, except if one of the writes is an
    open-ended (`--from-key`) delete. Even that delete conflicts with a put that sets
    `ignore_value` or `ignore_lease`, because such a put needs the key to exist.
    """
    return any(
        isinstance(put, Put)
        and overlaps(put, other)
        and (
            not (isinstance(other, DeleteRange) and other.range_end == _FROM_KEY)
            or put.ignore_value
            or put.ignore_lease
        )
        for put, other in ((first, second), (second, first))
    )


def _comparison(pair: Change, target: CompareTarget) -> Compare:
    """Return an equality comparison on `target` that is true for a key-value pair."""
    return Compare(pair.key, target=int(target), operand=COMPARED[target](pair))


class Generator:
    """Appends random requests to `history`.

    It applies each request to a model, to track the current and compact revisions.

    Args:
        restarts, watchers, prefix, double_writes, all_fields: as for `histories`.
        keys: the few keys to use; `prefix` is prepended to each.
        new_value: returns the value of the next put.
    """

    def __init__(
        self,
        *,
        restarts: bool,
        watchers: bool = False,
        prefix: bytes = b"",
        double_writes: bool = True,
        all_fields: bool = False,
        keys: Sequence[bytes] = _KEYS,
        new_value: Callable[[], bytes] | None = None,
    ) -> None:
        self.history: History = []
        self._model = Model()
        self._restarts = restarts
        self._watchers = watchers
        self._double_writes = double_writes
        self._all_fields = all_fields
        self._keys = [prefix + key for key in keys]
        self._new_value = new_value
        self._everything = min(self._keys), _FROM_KEY
        self._put_count = self._watcher_count = self._crowd_id = 0

    def step(self, choose: Callable[[int], int]) -> None:
        """Append one request, and the reads that check it.

        Args:
            choose: given `n`, returns an integer in `range(n)`.
        """
        self._choose = choose
        weights: dict[Callable[[], None], int] = {
            self._put: 8,
            self._delete: 2,
            self._compact: 4,
            self._txn: 9,
            self._read: 2,
            self._lease: 2,
            self._hash: 1,
            self._watch: 1,
            self._maintain: 1,
            self._use_stream: 7 * self._watchers,
        }
        self._run_one(weights)

    def cycle_keys(
        self,
        choose: Callable[[int], int],
        all_keys: bool,
        compaction_count: int,
        steps_max: int,
    ) -> int:
        """Create and delete the keys repeatedly, then compact among their generations.

        Each txn creates the missing keys and deletes the live ones. At a revision that
        is compacted later, only the first and the fourth key do so; the other two are
        updated or stay deleted. So each compaction meets a creation, a tombstone, an
        update and an earlier tombstone. Without `all_keys`, only the first is written.

        Return the number of steps. Compactions are left out to fit `steps_max`.
        """
        self._choose = choose
        keys = self._keys if all_keys else self._keys[:1]
        plan = [False] * self._pick(_TXNS_AFTER)  # whether to compact at each txn
        for _ in range(compaction_count):
            longer = [False] * self._pick(_TXNS_BEFORE) + [True, *plan]
            plan = longer if len(longer) + sum(longer) <= steps_max else plan
        if not any(plan):
            return 0
        live, revisions = {*keys[2:]}, []
        # Reuse the caller's values: so many new ones would exceed Hypothesis's limits.
        values = cycle([each.value for each in puts_of(self.history)])
        put = (lambda key: Put(key, next(values))) if self._new_value else self._new_put
        for is_compacted in plan:
            live ^= {*keys[::3]} if is_compacted else {*keys}
            writes = [put(k) if k in live else DeleteRange(k) for k in keys]
            self._add(Txn(success=tuple(writes)) if writes[1:] else writes[0])
            revisions += [self._model.revision] * is_compacted
        for at in revisions:
            self.extend([Compact(at), Range(*self._everything, revision=at)])
        return len(plan) + len(revisions)

    def discard_a_revision(self, choose: Callable[[int], int], steps_max: int) -> None:
        """Append a compaction that discards a revision, unless the history has one.

        Up to two puts may be needed first. Each put and the compaction count as one
        step. If that takes more than `steps_max` steps, nothing is appended.
        """
        self._choose, model = choose, self._model
        longest = max(model.histories.values(), key=len, default=[])
        put_count = max(0, 2 - len(longest))
        if put_count + 1 > steps_max:
            return
        for _ in range(put_count):
            self._add(self._new_put(longest[0].key if longest else self._keys[0]))
        # Find the lowest revision at which a compaction discards something: the
        # earliest revision that changes some key for the second time.
        first = min(each[1].revision for each in model.histories.values() if each[1:])
        if first > model.compact_revision:
            self._compact_at(self._pick(range(model.revision, first - 1, -1)))

    def _run_one(self, weights: Mapping[Callable[[], None], int]) -> None:
        self._pick([step for step, count in weights.items() for _ in range(count)])()

    def finish(self) -> History:
        """Append a final read for any open watchers, and return the history."""
        if self._model.watchers:
            self._read_events()
        return self.history

    @property
    def is_compacted(self) -> bool:
        """Whether the history is compacted up to its current revision."""
        return self._model.compact_revision == self._model.revision

    def extend(self, requests: History) -> None:
        """Append given requests."""
        for request in requests:
            self._add(request)

    def _pick[Option](self, options: Sequence[Option]) -> Option:
        return options[self._choose(len(options))]

    def _varies(self) -> bool:
        """Randomly decide whether to set an optional field of a request.

        The result is always False if `all_fields` is off.
        """
        return self._all_fields and self._pick(_SOMETIMES)

    def _add(self, request: Request) -> None:
        self.history.append(request)
        self._model.apply(request)

    def _interval(self, key: bytes) -> tuple[bytes, bytes]:
        return self._pick([(key, b""), prefix_range(key), (key, _FROM_KEY)])

    def _live_key(self) -> bytes:
        """Pick a key that exists, if there is one."""
        live = [pair.key for pair in self._model.pairs(self._model.revision)]
        return self._pick(live or self._keys)

    def _revision(self) -> int:
        """Pick a revision at or next to one of the two ends of the readable history."""
        now, oldest = self._model.revision, self._model.compact_revision
        near = [now, oldest, oldest, oldest - 1, oldest + 1, now - 1, now + 1]
        earlier = self._model.compactions[-2:-1] or [1]
        return max(self._pick([*near, (oldest + now) // 2, *earlier]), 1)

    def _new_put(self, key: bytes, lease: int = 0) -> Put:
        self._put_count += 1
        value = self._new_value() if self._new_value else b"v%d" % self._put_count
        return Put(key, value, lease)

    def _varied_put(self, key: bytes) -> Put:
        put = self._new_put(key)
        if self._varies():
            put = replace(put, prev_kv=True)
        if self._varies() and self._pick(_SOMETIMES):
            kept = Put(key, prev_kv=put.prev_kv, ignore_value=True)
            return self._pick([replace(put, ignore_lease=True), kept])
        return put

    def _range_options(self, revision: int) -> list[dict[str, Any]]:
        """Return the alternative options for a range request, as keyword arguments.

        Sorts that would have ties are left out: etcd does not specify their order.
        """
        oldest = max(self._model.compact_revision, 2)
        pairs = self._model.pairs(revision)
        targets = [
            target
            for target, value_of in SORT_KEYS.items()
            if len({*map(value_of, pairs)}) == len(pairs)
            and (revision or target == SortTarget.KEY)
        ]
        orders = SortOrder.ASCEND, SortOrder.DESCEND
        return [
            {"limit": 1},
            {"count_only": True},
            {"keys_only": True},
            {"serializable": True},
            {"min_mod_revision": oldest},
            {"max_mod_revision": oldest},
            {"min_create_revision": oldest},
            {"max_create_revision": oldest - 1},
            *(
                {"sort_order": int(orders[(t + revision) % 2]), "sort_target": int(t)}
                for t in targets
            ),
        ]

    def _varied_range(self, interval: tuple[bytes, bytes], revision: int) -> Range:
        options: dict[str, Any] = {}
        while len(options) < 3 and self._varies():
            options |= self._pick(self._range_options(revision))
        return Range(*interval, revision=revision, **options)

    def _condition(self, key: bytes) -> Compare:
        if not self._all_fields:
            return Compare(key)
        pair = self._model.pair(key, self._model.revision) or Change(0, 0, key, b"")
        compare = _comparison(pair, self._pick([*CompareTarget]))
        result = self._pick([CompareResult.EQUAL, *CompareResult])
        return replace(compare, range_end=self._interval(key)[1], result=int(result))

    # ---- writes

    def put(self, key_index: int = 0) -> None:
        """Append a plain put."""
        self._add(self._new_put(self._keys[key_index]))

    def _put(self) -> None:
        self._add(self._varied_put(self._pick(self._keys)))

    def _delete(self) -> None:
        interval = self._interval(self._live_key())
        self._add(DeleteRange(*interval, prev_kv=self._pick(_SOMETIMES)))

    def _txn(self) -> None:
        key, before = self._live_key(), self._model.revision
        if self._pick(_SOMETIMES):
            conditions = (self._condition(key),)
            self._add(Txn(conditions, self._branch(key), self._branch(key)))
        else:
            self._add(Txn(success=self._branch(key)))
        # Compacting exactly at a revision with several changes is another edge case.
        changes = [each for each in self._model.changes() if each.revision > before]
        if len(changes) > 1 and self._pick([False, True]):
            self._compact_at(self._model.revision)

    def _branch(self, key: bytes) -> tuple[Operation, ...]:
        """Return operations that a server accepts together; many touch `key`."""
        operations: list[Operation] = []
        for _ in range(self._pick([1, 2, 3, 4, 5])):
            target = self._pick([key, key, key, *self._keys])
            kind = self._pick([Put, Put, DeleteRange, DeleteRange, Range])
            new: Operation
            if kind is Put:
                new = self._varied_put(target)
            elif kind is DeleteRange:
                new = DeleteRange(*self._interval(target), prev_kv=self._varies())
            else:
                revision = 0 if self._varies() else self._revision()
                new = self._varied_range(self._interval(target), revision)
            if any(_conflicts(new, other) for other in operations):
                continue
            if self._double_writes or not writes_a_key_twice(
                Txn((), (*operations, new))
            ):
                operations.append(new)
        if self._varies() and self._pick(_SOMETIMES):
            operations[-1] = Txn((self._condition(key),), (operations[-1],))
        return tuple(operations)

    def _lease(self) -> None:
        lease = self._pick([1, 1, 2])
        if lease not in self._model.leases:
            self._add(Grant(lease))
        elif self._pick([True, True, False]):
            self._add(Revoke(lease))
            return
        for _ in range(self._pick([1, 2])):
            self._add(self._new_put(self._pick(self._keys), lease))

    # ---- compaction and maintenance

    def _compact(self) -> None:
        """Append a compaction, usually at a deletion or at the newest revision."""
        model = self._model
        now, oldest = model.revision, model.compact_revision
        deletions = [
            each.revision
            for each in model.changes()
            if each.is_deletion and each.revision > oldest
        ] or [now]
        usual = [now, now, deletions[0], deletions[-1], deletions[-1], now - 1]
        self._compact_at(max(self._pick([*usual, self._revision()]), 1))

    def _compact_at(self, revision: int) -> None:
        physical = self._pick([True, False])
        self._add(Compact(revision, physical))
        if not physical and self._pick(_SOMETIMES):
            self._maintain()  # while the compaction is running
        self._check_boundary()

    def _maintain(self) -> None:
        restarts: History = [Restart(), Restart(kill=True), Restart(kill=True)]
        options: History = [Defragment(), *restarts * self._restarts]
        self._add(self._pick(options))
        self._add(Range(*self._everything))
        self._check_boundary()

    # ---- reads

    def _check_boundary(self) -> None:
        oldest = max(self._model.compact_revision, 1)
        if self._pick([False, True, True]):
            self._add(self._varied_range(self._everything, oldest))
        if self._pick(_SOMETIMES):
            self._add(self._varied_range(self._everything, oldest - 1))
        if self._pick(_SOMETIMES):
            self._add(HashKV(self._pick([oldest, oldest, 0])))
        if self._pick([False, False, False, True]):
            self._add_watch(
                Watch(*self._everything, max(oldest - self._pick([0, 0, 1]), 1))
            )

    def _read(self) -> None:
        interval = self._interval(self._pick(self._keys))
        read = self._varied_range(interval, self._revision())
        self._add(replace(read, limit=self._pick([0, 0, 1])))

    def _hash(self) -> None:
        self._add(HashKV(self._revision()))

    def _watch(self) -> None:
        interval = self._interval(self._pick(self._keys))
        start = min(self._revision(), self._model.revision + 1)
        no_put = self._varies()
        no_delete = not no_put and self._varies()
        prev_kv = self._pick([False, True])
        self._add_watch(Watch(*interval, start, no_put, no_delete, prev_kv))

    def _add_watch(self, watch: Watch) -> None:
        if not has_last_event(self._model, watch):
            self._add(self._new_put(watch.key))
        if not has_last_event(self._model, watch):
            self._add(DeleteRange(watch.key))
        self._add(watch)

    def read_back(self) -> None:
        """Append every kind of read around the compact and current revisions.

        Then delete all keys, and check them with watches and reads of an old revision.
        """
        model, everything = self._model, self._everything
        now, oldest = model.revision, max(model.compact_revision, 1)
        edges = sorted({oldest - 1, oldest, oldest + 1, now, now + 1})
        keys = sorted(key for key in model.histories if key >= everything[0])
        for at in edges:
            read = Range(*everything, revision=at)
            self.extend([read, Txn(success=(read,))])
        for at in (oldest - 1, oldest):
            for options in self._range_options(at):
                self._add(Range(*everything, revision=at, **options))
            self.extend([Range(key, revision=at) for key in keys])
        self.extend([HashKV(at) for at in sorted({*edges, *model.compactions})])
        for at in (max(oldest - 1, 1), now + 9):
            nested = Txn(success=(Range(self._keys[0], revision=at),))
            self._add(Txn(success=(self._new_put(self._keys[0]), nested)))
        for pair in model.pairs(model.revision):
            self._add(Txn(tuple(_comparison(pair, each) for each in CompareTarget)))
        self.extend([replace(self._new_put(key), prev_kv=True) for key in keys[::2]])
        self.extend([Put(k, ignore_value=True, ignore_lease=True) for k in keys[1:2]])
        self.extend([*map(Revoke, model.leases), self._new_put(self._keys[-1])])
        self._add(DeleteRange(*everything, prev_kv=True))
        self._add(Watch(*everything, oldest, prev_kv=True))
        self._add(Watch(*everything, oldest + 1, no_put=True, prev_kv=True))
        self._add(Watch(*everything, max(oldest - 1, 1), no_delete=True))
        self._read_events()
        self._read_deleted(model.revision - 1)

    def _read_deleted(self, at: int) -> None:
        """Compact at `at`, then read at that revision the keys that were deleted later.

        Each read filters on the key's exact create and mod revisions. A server may
        evaluate these filters with the revisions in its index, so an unfiltered read
        would not reveal a wrong revision there.
        """
        self._add(Compact(at))
        for pair in self._model.pairs(at, *self._everything):
            created, modified = pair.create_revision, pair.revision
            read = Range(pair.key, revision=at)
            read = replace(read, min_mod_revision=modified, max_mod_revision=modified)
            self._add(
                replace(read, min_create_revision=created, max_create_revision=created)
            )

    # ---- space

    def free_space(self) -> None:
        """Append two rounds of large writes, a compaction and a size measurement."""
        for _ in range(2):
            begun = self._model.revision
            for _ in range(self._pick([3, 4, 5])):
                self._write_large()
            now = self._model.revision
            revision = self._pick([now, now, now - 1, (begun + now + 1) // 2])
            self._add(Compact(revision, physical=self._pick([True, False])))
            if self._restarts and self._pick([False, *_SOMETIMES]):
                self._add(Restart(kill=self._pick([True, False])))
                self._add(Range(*self._everything))
            self._add(MeasureSpace())

    def _write_large(self) -> None:
        key, lease = self._pick(_SPACE_KEYS), self._model.revision + 100
        put = Put(key, b"v") if len(key) > 1 else self._large_put(key)
        options: list[History] = [
            [put],
            [put, DeleteRange(key)],
            [Txn(success=(Put(b"4", b"v"), put))],
            [put, DeleteRange(b"00", b"5")],
            [Grant(lease), replace(put, lease=lease), Revoke(lease)],
        ]
        self.extend(self._pick([[put], *options]))

    def _large_put(self, key: bytes, size: int = SPACE_BYTES) -> Put:
        put = self._new_put(key)
        return put if self._new_value else Put(key, put.value[1:].zfill(size))

    # ---- watchers that stay open

    def _use_stream(self) -> None:
        weights: dict[Callable[[], None], int] = {
            self._open_watcher: 3 if len(self._model.watchers) < 4 else 0,
            self._read_events: 3,
            partial(self._add, RequestProgress()): 3,
            partial(self._add, StopReading()): 1,
            self._cancel_watcher: 1,
            self._fill_stream: 1,
        }
        self._run_one(weights if self._model.watchers else {self._open_watcher: 1})

    def _open_watcher(self) -> None:
        interval = self._pick([self._everything, self._interval(self._live_key())])
        start = self._pick([0, self._revision(), self._revision()])
        self._watcher_count += 1
        prev_kv = self._pick(_SOMETIMES)
        self._add(OpenWatcher(self._watcher_count, *interval, start, prev_kv))

    def _cancel_watcher(self) -> None:
        self._add(CancelWatcher(self._pick([*self._model.watchers])))

    def cancel_watchers(self) -> None:
        """Cancel every open watcher."""
        self.extend([*map(CancelWatcher, self._model.watchers)])

    def _read_events(self) -> None:
        while endless := endless_watchers(self._model):
            self._add(self._new_put(endless[0].key))
        self._add(ReadEvents())

    def _fill_stream(self) -> None:
        """Write more than the server can queue for a client that does not read.

        If the queued events include previous values, compact some of those values, and
        watch from a second client. The events that the server keeps for the slow client
        must not affect the second client's responses.
        """
        if self._crowd_id not in self._model.watchers:
            self._crowd_id = self._watcher_count = self._watcher_count + 1
            crowd = OpenWatcher(self._crowd_id, *self._everything, count=_CROWD)
            prev_kv = self._all_fields and self._pick([False, True])
            self._add(replace(crowd, prev_kv=prev_kv))
        prev_kv = self._model.watchers[self._crowd_id].prev_kv
        self._add(StopReading())
        key = self._live_key() if prev_kv else self._pick(self._keys)
        self._add(self._large_put(key, _LARGE_BYTES))
        first = self._model.revision
        for _ in range(self._pick([4, 6, 8])):
            self._put()
        if prev_kv:
            self._add(Compact(first, physical=self._pick([True, False])))
            self._add_watch(Watch(*self._everything, first, prev_kv=True))
