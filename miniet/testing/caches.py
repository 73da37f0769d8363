"""`check_cache`: compares a user's cache with the server, across compactions.

The check disconnects the cache's client in four ways, and writes keys meanwhile:

- A reconnection: the connection drops, and nothing is compacted. Sometimes it drops
  again between the `created` response and the first event. This catches a cache that
  loses keys, or resumes from the revision in `created`.
- `cannot_resume`: the client is cut off until after a compaction. Sometimes the next
  Range fails too. This catches a cache that skips compacted events, or keeps deleted
  keys when it lists again.
- `compacted_before_watch`: the connection drops, and the client's next Watch is held
  until after a compaction. The server then cancels that Watch as compacted, and the
  following Watch is held in the same way. This catches a cache that ignores such a
  cancellation right after listing the keys, or does not watch from the list's revision.
- A backlog: the connection drops between two responses of a backlog, which etcd splits
  every 1,000 revisions. This catches a cache that resumes from a header's revision.

The history's writes are sent during randomly chosen outages. Then each of the cache's
watchers goes through the fixed list of outages in `_Check._check_watcher`.
"""

import asyncio
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import chain, cycle
from random import Random
from typing import TYPE_CHECKING, Any

from miniet.common.callbacks import check_function, check_result
from miniet.common.keys import key_text, to_bytes
from miniet.embedded.faults.methods import Interval
from miniet.embedded.processes.process import pause
from miniet.testing.api import DeleteRange, History, Put
from miniet.testing.cache_writes import Writes
from miniet.testing.generator import puts_of
from miniet.testing.model import in_range
from miniet.testing.outages import (
    BACKOFF_ADVICE,
    DELIVERY_S,
    OTHERS_ADVICE,
    Outages,
    eventually,
)
from miniet.testing.validation import normalized

if TYPE_CHECKING:
    from miniet.embedded.proxy.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

_Write = Callable[[], None]
"""A function that writes during an outage. A faulty cache misses these writes."""
_NOT_WATCHING = (
    "the client is not watching: it has no watcher, or each new one starts at a "
    f"compacted revision. {BACKOFF_ADVICE}"
)


def check_cache(
    history: History,
    server: "Server",
    endpoint: "SecondEndpoint",
    read: Callable[[], Mapping[Any, Any]],
    *,
    timeout_s: float | None = None,
) -> None:
    """Send the writes of a history, and check that a cache stays in sync with them.

    The check disconnects the cache's client in several kinds of outage, with and
    without a compaction, and sends the history's writes during and between them. After
    each step, the client must be watching, and the cache must match the server.

    Then each of the cache's watchers goes through every kind of outage, with a change
    in its own range. The check supplies the keys, values and deletes that the history
    lacks for this. "What it checks" in docs/compaction.md lists these writes, and says
    which watchers count as the cache's.

    In the end, each key has the value and lease that the history alone would give it.
    These leases do not expire before the last outage. A txn that reads an old revision
    fails if the check has compacted that revision.

    This function blocks. If the cache runs on an event loop, call the function with
    `asyncio.to_thread`.

    Args:
        history: a list of requests for keys under the cache's prefix, for example from
            `histories`. Only its writes are used, not restarts, reads or compactions.
        server: a server that contains only keys that the cache tracks.
        endpoint: the second endpoint of `server` that the cache's client uses.
        read: returns the cache's keys and values as etcd stores them, as `bytes` or
            `str`. If the cache has crashed, `read` should raise the cache's exception,
            which the check propagates.
        timeout_s: how long the cache may take to reconnect or catch up; 10 by default.
    Raises:
        AssertionError: the cache is wrong; the message lists the preceding steps.
        TypeError, ValueError: a request is invalid, as for `check_history`.
        TypeError: `read` is async, or `server` is not a `Server` or a cluster's member.
        ValueError: the cache could not be checked; the message says why.
        InvalidRequestError: the server rejects a write as invalid or too large.
        RuntimeError: the call has blocked the cache's event loop.
    """
    __tracebackhide__ = True
    outages = Outages.of(server, endpoint, timeout_s)
    check_function("read", read)
    check = _Check(normalized(history), outages, read)
    try:
        check.run()
    except (AssertionError, ValueError) as error:
        if not check.has_reconnected and _blocks_other_tasks():
            raise RuntimeError(
                "check_cache was called on an event loop, so a cache on that loop "
                "could not run; use `await asyncio.to_thread(check_cache, ...)`"
            ) from error
        raise


def _blocks_other_tasks() -> bool:
    try:
        return len(asyncio.all_tasks()) > 1
    except RuntimeError:  # this thread runs no event loop
        return False


class _Check:
    """One run of `check_cache`.

    has_reconnected: whether the cache has recovered from an outage, which shows that
        the check is not blocking the cache's event loop.
    """

    def __init__(
        self, history: History, outages: Outages, read: Callable[[], Mapping[Any, Any]]
    ) -> None:
        self._server, self._read = outages.server, read
        self._steps: list[str] = []
        self._writes = Writes(history, self._server, self._steps)
        self._random = Random(repr(history))
        self._puts = puts_of(history)
        self._shown: set[bytes] = set()  # every key that `read` has returned
        self._keys = {put.key for put in (*self._puts, *self._writes.known)}
        self._endpoint = outages  # for every watcher of the endpoint
        self._outages = outages.within(keys=tuple(sorted(self._keys)))
        self._probed: set[Interval] = set()
        self.has_reconnected = False

    def run(self) -> None:
        # Defer lease expiry. It would delete the stale key that exposes a bug, and make
        # later puts with that lease fail.
        leases = {put.lease for put in self._puts}
        defer = partial(self._server._deferring_expiry, leases, self._keys)
        with ExitStack() as deferral:

            def expire() -> None:
                self._steps.append("overdue leases expire")
                deferral.close()
                deferral.enter_context(defer())

            deferral.enter_context(defer())
            with self._explained():
                self._outages.wait_for_watcher()
                pause(DELIVERY_S)  # the cache's other watchers may just be starting
                self._cached()
                self._find_watchers()
            self._play_history()
            self._check_watchers()
            if self._server.statistics().lease.attached_key_count:
                self._compact_away(expire)
        self._writes.add(*map(DeleteRange, sorted(self._writes.scratch)))

    def _play_history(self) -> None:
        """Send the history's writes, some while the cache's client is disconnected."""
        outages = [
            self._reconnect,
            self._cut_after_created,
            self._write_after_list,
            self._compact_after_list,
            self._compact_away,
        ]
        self._random.shuffle(outages)
        # A bug in resuming a watch can show in any outage. Start with an outage that
        # has no compaction, where such a bug is easiest to diagnose.
        for outage in chain([self._reconnect], cycle(outages)):
            if not self._writes.unsent:
                return
            outage(partial(self._writes.send, self._random.choice([1, 2, 3, 5])))
            for _ in range(self._random.choice([0, 1, 2, 4])):
                with self._compared():
                    self._writes.send(1)

    # ---- which watchers are the cache's

    def _find_watchers(self) -> None:
        """Record the ranges that are watched through the endpoint.

        Put one key into each new range that is not known to be the cache's. If `read`
        ever returns that key, the range is the cache's.
        """
        writes = self._writes
        intervals = sorted({each.interval for each in self._endpoint.watchers()})
        writes.watched += [each for each in intervals if each not in writes.watched]
        for interval in intervals:
            if interval in self._probed or writes.has_pending_comparison:
                continue
            self._probed.add(interval)
            own, probe = self._own_intervals(), writes.samples(interval)[0]
            # A key inside one of the cache's ranges proves nothing about this watcher.
            # Only the innermost ranges count: a wider one may be another client's.
            inner = [
                a for a in own if not any(in_range(b[0], *a) for b in {*own} - {a})
            ]
            if interval in own or any(in_range(probe.key, *each) for each in inner):
                continue
            self._cached()  # an earlier crash must not be blamed on the probe
            writes.scratch.add(probe.key)
            with self._supplying(probe, interval):
                pause(DELIVERY_S)
                self._cached()

    def _own_intervals(self) -> list[Interval]:
        keys = self._keys | self._shown
        watched = self._writes.watched
        return [each for each in watched if any(in_range(key, *each) for key in keys)]

    @contextmanager
    def _supplying(
        self, write: Put | DeleteRange, interval: Interval
    ) -> Iterator[None]:
        """Send a write, and run a block that checks whether the cache has followed it.

        If the history has no such write, a correct cache may reject it. The block's
        error then becomes a `ValueError`.
        """
        writes = self._writes
        is_known = write in writes.known if type(write) is Put else writes.has_deleted
        writes.add(write)
        try:
            yield
        except Exception as error:
            if is_known:
                raise
            raise ValueError(
                f"the cache did not follow {write!r:.200}, which the history lacks and "
                f"the check supplied: {error!r:.200}. Either the cache has a bug, or "
                f"the history needs two keys in {_range_text(interval)}, a second "
                "value for one of them, and a delete. If another watcher of the "
                "application follows that range, connect it to the server's endpoint"
            ) from error

    # ---- the outages that every watcher of the cache goes through

    def _check_watchers(self) -> None:
        def has_own_watcher() -> bool:
            self._find_watchers()
            self._cached()
            return bool(self._own_intervals())

        if not eventually(has_own_watcher, self._endpoint.timeout_s):
            raise ValueError(
                "read() returned none of the keys that the check put for the second "
                "endpoint's watchers. Either the cache has a bug, or the history needs "
                "puts that the cache tracks"
            )
        done: list[Interval] = []
        while left := [each for each in self._own_intervals() if each not in done]:
            done.append(max(left))  # before any range that contains it
            self._check_watcher(done[-1])
        for key in sorted(self._shown & {put.key for put in self._puts}):
            if not any(in_range(key, *each) for each in done):
                raise self._endpoint.bypassed(key)

    def _check_watcher(self, interval: Interval) -> None:
        """Empty a watcher's range, change it in each kind of outage, and refill it."""
        writes = self._writes
        old, new, *others = writes.samples(interval)
        kept = [p for p in writes.stored_in(interval) if p.key not in writes.scratch]
        self._outages = self._endpoint.within(keys=(old.key,))
        with self._compared():
            pass
        writes.scratch = {k for k in writes.scratch if not in_range(k, *interval)}
        delete, empty = DeleteRange(old.key), DeleteRange(*interval)
        self._follow_supplied([empty, *others, old], interval)
        # Write nothing during this outage. If the cache wrongly drops a key when it
        # reconnects, an event for that key would hide the bug.
        self._reconnect(lambda: None)
        self._follow_supplied([new, empty, *others], interval)
        replaced = [DeleteRange(each.key) for each in others]
        # Hide a new key, its replacement, an update and a deletion; then a key swap.
        for changes in [old], [delete, new], [old], [delete]:
            self._compact_away(partial(writes.add, *changes))
        if self._aim_at(interval, partial(writes.add, *replaced, old), new):
            self._cut_in_backlog((*others, new)[0], partial(writes.add, old))
            self._cut_after_created(partial(self._overtake, delete, interval))
            self._write_before_watch(partial(writes.add, new))
            self._write_after_list(partial(writes.add, old))
            self._compact_after_list(partial(writes.add, new))
        with self._failing_list():
            self._compact_away(partial(writes.add, empty), "; one Range fails")
        if kept:
            self._compact_away(partial(writes.restore, kept))

    def _follow_supplied(
        self, changes: Sequence[Put | DeleteRange], interval: Interval
    ) -> None:
        """Send changes without an outage, which shows that the cache accepts them."""
        for change in changes:
            with self._explained(), self._supplying(change, interval):
                self._compare()
            if isinstance(change, Put):
                self._writes.known[change] = None

    def _aim_at(self, interval: Interval, hidden: _Write, put: Put) -> bool:
        """Limit the next outages to the watchers of exactly this range.

        To find those watchers, run one outage that compacts the writes of `hidden`,
        then send `put` and wait until the cache has it.

        Return False if nothing watches this range through the second endpoint any
        longer. The cache has received `put` anyway, so it does not need that watcher.
        """
        with self._server.recording("Watch", key=put.key) as watches:
            self._compact_away(hidden)
            store = self._server.statistics().store
            # A Watch from before the compaction is that of a client that is stuck.
            starts = range(store.compact_revision, sys.maxsize)
            aimed = self._outages.within(interval=interval, starts=starts)
            # Count the watch streams before and after the put. The first count can miss
            # a slow client. The second can miss a long-polling client, which closes its
            # watcher after each event.
            pause(DELIVERY_S)
            before = aimed.synced_count()
            self._follow_through_endpoint(put)
        starts = range(store.compact_revision, store.current_revision + 2)
        after = aimed.within(starts=starts).synced_count()
        creates = [each.request.create_request for each in watches]
        is_requested = any(
            aimed.scope.covers(c.key, c.range_end, c.start_revision) for c in creates
        )
        # A recorded Watch may have used the server's own endpoint, so also wait for a
        # watcher on the second endpoint.
        if not (is_requested and eventually(aimed.is_watching, aimed.timeout_s)):
            return False
        self._outages = replace(aimed, stream_count=max(before, after, 1))

        def has_own_streams() -> bool:
            watchers = self._outages.watchers()
            return len({each.stream for each in watchers}) == len(watchers)

        if not eventually(has_own_streams, self._outages.timeout_s):
            raise ValueError(
                f"one stream has several watchers of {_range_text(interval)}, so the "
                f"check cannot tell which is the cache's. {OTHERS_ADVICE}"
            )
        return True

    def _follow_through_endpoint(self, put: Put) -> None:
        """Require the cache to follow a put while the server's other watchers wait."""
        outages = self._outages
        with self._compared(), self._server._delaying_other_watchers(outages.scope):
            self._writes.add(put)
            has_followed = eventually(
                lambda: self._cached().get(put.key) == put.value, outages.timeout_s
            )
        if not has_followed:
            raise outages.bypassed(put.key)

    def _overtake(self, write: DeleteRange, interval: Interval) -> None:
        """Send `write` to one shard's range, then write a key of each other shard.

        If all shards resume from one shared revision, the first then misses `write`.
        """
        self._writes.add(write)
        for other in self._own_intervals():
            if not in_range((put := self._writes.samples(other)[0]).key, *interval):
                self._writes.rewrite(put)

    def _reconnect(self, write: _Write) -> None:
        with self._reconnection(self._outages.cannot_resume()):
            write()

    def _cut_after_created(self, write: _Write) -> None:
        with self._reconnection(self._outages.cut_after_created()):
            write()
            self._steps.append("its Watch is created, and cut before any event")

    def _cut_in_backlog(self, first: Put, write: _Write) -> None:
        outage = self._outages.cut_after_created(in_backlog=True)
        with self._reconnection(outage, "backlog"):
            self._writes.add(first)
            write()
            self._steps.append(
                "its Watch gets only the first revision, with the header revision "
                f"{self._writes.revision()}, and is cut again"
            )

    def _write_before_watch(self, write: _Write) -> None:
        with self._held_watch():
            write()

    def _write_after_list(self, write: _Write) -> None:
        """Compact so that the client lists again, then write before its next Watch."""
        with self._held_watch() as hold_next:
            self._compact(self._writes.advance_to(self._writes.revision() + 2))
            hold_next()
            if not self._outages.is_watching():
                write()
                return
        # The client is already watching again, so its Watch probably has no start
        # revision and cannot be canceled as compacted. Such a client has to list the
        # keys whenever it reconnects, so write during a reconnection instead.
        self._write_before_watch(write)

    def _compact_after_list(self, write: _Write) -> None:
        def write_and_compact() -> None:
            self._compact_writes(write)
            self._steps.append("the next Range fails")
            faults.enter_context(self._failing_list())

        with ExitStack() as faults:
            self._write_after_list(write_and_compact)

    def _compact_away(self, write: _Write, note: str = "") -> None:
        with self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with self._outages.cannot_resume():
                self._compact_writes(write)
            self._steps.append(f"it can reconnect{note}")

    def _compact_writes(self, write: _Write) -> None:
        writes = self._writes
        oldest, before = writes.revision() + 2, writes.data()
        write()
        # The events of `write` must be compacted, but a compaction keeps the events at
        # the compact revision itself. So add a later revision that writes a different
        # key, and compact there.
        changed = {key for key, _ in before.items() ^ writes.data().items()}
        self._compact(writes.advance_to(max(oldest, writes.revision() + 1), changed))

    def _compact(self, revision: int) -> None:
        self._steps.append(f"Compact(revision={self._server.compact(revision)})")

    def _failing_list(self) -> AbstractContextManager[object]:
        scope: Any = self._outages.within(interval=None).scope
        return self._server.failing(
            "Range", key=scope, times=self._outages.stream_count
        )

    @contextmanager
    def _reconnection(
        self, outage: AbstractContextManager[None], name: str = "reconnection"
    ) -> Iterator[None]:
        with self._compared():
            self._steps.append(f"{name}: the client is cut off")
            with outage:
                yield
            self._steps.append("it can reconnect; nothing was compacted meanwhile")
        self.has_reconnected = True

    @contextmanager
    def _held_watch(self) -> Iterator[Callable[[], None]]:
        def note_and_hold_next() -> None:
            self._steps.append("the Watch runs, and the next one is held")
            hold_next()

        with self._compared():
            self._steps.append("compacted_before_watch: the client's Watch is held")
            with self._outages.compacted_before_watch() as hold_next:
                yield note_and_hold_next
            self._steps.append("the Watch runs")

    # ---- comparison

    @contextmanager
    def _compared(self) -> Iterator[None]:
        """Run a block, then wait until the cache matches the server."""
        with self._explained():
            yield
            self._compare()

    def _compare(self) -> None:
        """Wait until the cache matches the server, and its client is watching.

        The timeout restarts when there are fewer differences than at any earlier poll.
        """

        def has_fewer_faults_than(count: int) -> bool:
            faults[:] = self._faults()
            return len(faults) < count

        faults, timeout_s = self._faults(), self._outages.timeout_s
        while faults:
            if not eventually(partial(has_fewer_faults_than, len(faults)), timeout_s):
                if faults == [_NOT_WATCHING]:
                    self._outages.refuse_if_others_watch()
                raise AssertionError(f"after {timeout_s:g} s, {'; '.join(faults)}")

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """If a block fails, add the writes and outages in it to the exception.

        If the cache has crashed, raise the cache's own exception, with the same list.
        """
        self._steps.clear()
        try:
            try:
                yield
            except (AssertionError, ValueError) as error:
                if error.__cause__ is None:  # `_supplying` has not explained it
                    check_result("read", self._read(), may_yield=True)
                raise
        except Exception as error:
            steps = "\n    ".join(["The last steps:", *self._steps])
            if type(error) is AssertionError:
                error.args = (f"{error}\n{steps}",)
            elif self._steps:
                error.add_note(steps)
            raise

    def _cached(self) -> dict[bytes, bytes]:
        cache = self._read()
        check_result("read", cache, may_yield=True)
        cached = _encoded(cache)
        self._shown.update(cached)
        return cached

    def _faults(self) -> list[str]:
        self._find_watchers()
        cached, stored = self._cached(), self._writes.data()
        faults = [
            f"{key_text(key)} is {_text(cached.get(key))} in the cache, but "
            f"{_text(stored.get(key))} in etcd"
            for key in sorted({*cached, *stored} - self._writes.scratch)
            if cached.get(key) != stored.get(key)
        ]
        return faults if self._outages.is_watching() else [*faults, _NOT_WATCHING]


def _encoded(cache: Mapping[Any, Any]) -> dict[bytes, bytes]:
    try:
        return {to_bytes(key): to_bytes(value) for key, value in dict(cache).items()}
    except TypeError as error:
        raise TypeError(
            "read() must return a mapping of whole keys to values as etcd stores them; "
            f"if the cache parses its values, serialize them again ({error})"
        ) from None


def _text(value: bytes | None) -> str:
    return "missing" if value is None else f"'{key_text(value)}'"


def _range_text(interval: Interval) -> str:
    key, range_end = interval
    return f"[{_text(key)}, {_text(range_end)})" if range_end else _text(key)
