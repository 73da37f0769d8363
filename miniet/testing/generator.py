"""Random histories, biased toward the boundaries of a compaction.

Every decision is one call of `choose`, so a history can come from a seed or from
Hypothesis. The first option of each decision is the simplest.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import permutations
from random import Random
from typing import TypeVar

from miniet.keys import prefix_range
from miniet.testing.api import (
    CancelWatcher,
    Compact,
    Compare,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    History,
    OpenWatcher,
    Operation,
    Put,
    Range,
    ReadEvents,
    Request,
    RequestProgress,
    Restart,
    Revoke,
    StopReading,
    Txn,
    Watch,
)
from miniet.testing.model import Model, in_range

_Option = TypeVar("_Option")
_KEYS = (b"a", b"b", b"ab", b"c")
_IDLE_KEY = b"0"
"""It sorts before `_KEYS`, so that no range of those has it."""
_FROM_KEY = b"\0"
_SOMETIMES = (False, False, True)
_CROWD = 48
"""Watchers for which three writes fill etcd's queue of 128 responses per stream."""
_LARGE_BYTES = 20_000
"""Sent to a crowd, one such value fills the buffers of HTTP/2 and of the sockets."""


def random_history(random: Random, steps: int, *, restarts: bool = True) -> History:
    """Return a history that depends only on the state of `random`.

    One watcher stays idle until the end: no compaction may cancel it. Servers drop
    progress requests while a watcher is behind, so one more follows the last read.
    """
    generator = Generator(restarts=restarts, watchers=True)
    for _ in range(steps):
        generator.step(random.randrange)
    ending: History = [RequestProgress(), Put(_IDLE_KEY, b"v"), ReadEvents()]
    return [OpenWatcher(0, _IDLE_KEY), *generator.finish(), *ending]


def has_last_event(model: Model, watch: Watch) -> bool:
    """Return whether the watch ends with an event that no compaction may touch.

    That event shows when the server has sent everything. Without it, a lost event would
    look like a slow server.
    """
    return any(each.revision > model.compact_revision for each in model.wanted(watch))


def endless_watchers(model: Model) -> list[Watch]:
    """Return the open watchers whose last event a compaction may have taken."""
    return [
        watch
        for watch in model.watchers.values()
        if any(each.revision in model.compactions for each in model.wanted(watch)[-1:])
    ]


def overlaps(put: Put, other: Operation) -> bool:
    """Return whether `other` writes the key of `put`."""
    if isinstance(other, DeleteRange):
        return in_range(put.key, other.key, other.range_end)
    return isinstance(other, Put) and other.key == put.key


def writes_a_key_twice(txn: Txn) -> bool:
    """Return whether a branch of a txn puts a key that it also deletes or puts."""
    return any(
        isinstance(put, Put) and overlaps(put, other)
        for branch in (txn.success, txn.failure)
        for put, other in permutations(branch, 2)
    )


def _conflicts(first: Operation, second: Operation) -> bool:
    """Return whether etcd rejects a txn with both; it overlooks deletes from a key."""
    return any(
        isinstance(put, Put)
        and overlaps(put, other)
        and not (isinstance(other, DeleteRange) and other.range_end == _FROM_KEY)
        for put, other in ((first, second), (second, first))
    )


class Generator:
    """Appends requests to `history`; a model tells it where the boundaries are.

    Args:
        restarts, watchers, prefix, double_writes: as for `histories`.
    """

    def __init__(
        self,
        *,
        restarts: bool,
        watchers: bool = False,
        prefix: bytes = b"",
        double_writes: bool = True,
    ) -> None:
        self.history: History = []
        self._model = Model()
        self._restarts = restarts
        self._watchers = watchers
        self._double_writes = double_writes
        self._keys = [prefix + key for key in _KEYS]
        self._everything = min(self._keys), _FROM_KEY
        self._put_count = self._watcher_count = self._crowd_id = 0

    def step(self, choose: Callable[[int], int]) -> None:
        """Append one request, and the reads that check it.

        Args:
            choose: returns a number from 0 to below its argument.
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

    def _run_one(self, weights: Mapping[Callable[[], None], int]) -> None:
        self._pick([step for step, count in weights.items() for _ in range(count)])()

    def finish(self) -> History:
        """Check the watchers that are still open, and return the history."""
        if self._model.watchers:
            self._read_events()
        return self.history

    def _pick(self, options: Sequence[_Option]) -> _Option:
        return options[self._choose(len(options))]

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
        return Put(key, b"v%d" % self._put_count, lease)

    # ---- writes

    def _put(self) -> None:
        self._add(self._new_put(self._pick(self._keys)))

    def _delete(self) -> None:
        interval = self._interval(self._live_key())
        self._add(DeleteRange(*interval, prev_kv=self._pick(_SOMETIMES)))

    def _txn(self) -> None:
        key, before = self._live_key(), self._model.revision
        if self._pick(_SOMETIMES):
            self._add(Txn((Compare(key),), self._branch(key), self._branch(key)))
        else:
            self._add(Txn(success=self._branch(key)))
        # A revision with several changes is a boundary of its own.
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
                new = self._new_put(target)
            elif kind is DeleteRange:
                new = DeleteRange(*self._interval(target))
            else:
                new = Range(*self._interval(target), revision=self._revision())
            if any(_conflicts(new, other) for other in operations):
                continue
            if self._double_writes or not writes_a_key_twice(
                Txn((), (*operations, new))
            ):
                operations.append(new)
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
        """Compact mostly where a key was deleted, or at the newest revision."""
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
            self._add(Range(*self._everything, revision=oldest))
        if self._pick(_SOMETIMES):
            self._add(Range(*self._everything, revision=oldest - 1))
        if self._pick(_SOMETIMES):
            self._add(HashKV(self._pick([oldest, oldest, 0])))
        if self._pick([False, False, False, True]):
            self._add_watch(
                Watch(*self._everything, max(oldest - self._pick([0, 0, 1]), 1))
            )

    def _read(self) -> None:
        interval = self._interval(self._pick(self._keys))
        self._add(Range(*interval, self._pick([0, 0, 1]), self._revision()))

    def _hash(self) -> None:
        self._add(HashKV(self._revision()))

    def _watch(self) -> None:
        interval = self._interval(self._pick(self._keys))
        start = min(self._revision(), self._model.revision + 1)
        self._add_watch(Watch(*interval, start, prev_kv=self._pick([False, True])))

    def _add_watch(self, watch: Watch) -> None:
        if not has_last_event(self._model, watch):
            self._add(self._new_put(watch.key))
        self._add(watch)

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

    def _read_events(self) -> None:
        while endless := endless_watchers(self._model):
            self._add(self._new_put(endless[0].key))
        self._add(ReadEvents())

    def _fill_stream(self) -> None:
        """Write more than the server can queue for a client that does not read."""
        if self._crowd_id not in self._model.watchers:
            self._crowd_id = self._watcher_count = self._watcher_count + 1
            self._add(OpenWatcher(self._crowd_id, *self._everything, count=_CROWD))
        self._add(StopReading())
        self._put_count += 1
        value = str(self._put_count).zfill(_LARGE_BYTES).encode()
        self._add(Put(self._pick(self._keys), value))
        for _ in range(self._pick([4, 6, 8])):
            self._put()
