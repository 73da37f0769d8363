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
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import pairwise
from random import Random
from typing import TYPE_CHECKING, Any, cast

from miniet.common.callbacks import check_function, check_result
from miniet.common.keys import key_text, to_bytes
from miniet.testing.api import (
    CompareTarget,
    DeleteRange,
    Grant,
    History,
    Outcome,
    Put,
    PutAnswer,
    Range,
    RangeAnswer,
    Reason,
    Request,
    Revoke,
    Txn,
    TxnAnswer,
)
from miniet.testing.arguments import check_outage_arguments
from miniet.testing.cache_view import CacheView
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.generator import has_default_data, operations_of, puts_of
from miniet.testing.model import in_range
from miniet.testing.outages import (
    BACKOFF_ADVICE,
    cannot_resume,
    compacted_before_watch,
    cut_after_created,
    eventually,
    is_watched,
    patience,
    wait_for_watcher,
)
from miniet.testing.remote import Remote
from miniet.testing.responses import describe
from miniet.testing.targets import UNUSED_KEY
from miniet.testing.validation import normalized

if TYPE_CHECKING:
    from miniet.embedded.proxy.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

_WRITES = Put, DeleteRange, Txn, Grant, Revoke
_Block = AbstractContextManager[Any]
_Change = Put | DeleteRange
_Write = Callable[[], None]
"""A function that writes during an outage. A faulty cache misses these writes."""


def check_cache(
    history: History,
    server: "Server",
    endpoint: "SecondEndpoint",
    read: Callable[[], Mapping[Any, Any]],
    *,
    timeout_s: float | None = None,
) -> None:
    """Send the writes of a history, and check that a cache stays in sync with them.

    The check disconnects the cache's client in several kinds of outage. Some writes
    happen during a plain reconnection. Others happen during `cannot_resume` and
    `compacted_before_watch`, and are compacted before the outage ends. Each of these
    outages occurs at least once. If the history has enough writes, the connection also
    drops while the client is catching up on a backlog of events. After each outage, and
    after each write between outages, the client must be watching, and the cache must
    match the server. The same history always gets the same outages.

    A watcher or a Range call belongs to the cache if it comes through `endpoint`, and
    its key range contains a key that the history puts. The check ignores all others.

    If too few writes are left for an outage, the check repeats earlier writes. If all
    keys and values look like the defaults of `histories`, such as `a` and `v1`, it puts
    the filler key `-` instead. The check deletes only keys that the history deletes. In
    the end, each key has the value and lease that the history alone would give it.

    An outage can only expose a bug if a key changes during it. To supply a change for
    every outage, a history must either write two keys and also update or delete a key,
    or write four keys in separate requests.

    The cache need not contain the filler key `-`. Leases on the history's keys do not
    expire before the last outage. A txn that reads an old revision fails if the check
    has compacted that revision.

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
        ValueError: an outage disconnected no client, all of the history's puts failed,
            or the server rejected a write that the check added to the history.
        InvalidRequestError: the server rejects a write as invalid or too large.
        RuntimeError: the call has blocked the cache's event loop.
    """
    __tracebackhide__ = True
    check_outage_arguments(server, endpoint, reads_keys=True)
    check_function("read", read)
    check = _Check(normalized(history), server, endpoint, read, patience(timeout_s))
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
        self,
        history: History,
        server: "Server",
        endpoint: "SecondEndpoint",
        read: Callable[[], Mapping[Any, Any]],
        timeout_s: float,
    ) -> None:
        self._server, self._endpoint, self._read = server, endpoint, read
        self._timeout_s = timeout_s
        self._remote = Remote(EmbeddedHost(server))
        self._writes = deque(each for each in history if isinstance(each, _WRITES))
        self._fillers = _fillers(history)
        self._keys = {put.key for put in puts_of(history)}
        # The states that the history has given each key, in order.
        self._changes_by_key: dict[bytes, list[_Change]] = defaultdict(list)
        stored = self._data()
        for put in _plain_puts(history):
            if stored.get(put.key) == put.value:
                self._changes_by_key[put.key] = [put]
        # The cache's watcher is recognized by the keys that the history puts. If it
        # puts none, use the stored keys that it deletes.
        keys = self._keys - {UNUSED_KEY} or self._leases_and_keys()[1] - {UNUSED_KEY}
        self._view = cast("Server", CacheView(server, endpoint, keys))
        self._watched = (
            f"a key of the history, such as {_text(min(keys))},"
            if keys
            else "the server"
        )
        self._has_put = False  # whether one of the history's puts has succeeded
        self._first_failure = ""  # of a put
        self._result: dict[bytes, Put] = {}  # the keys after the history's last write
        self._random = Random(repr(history))
        self._steps: list[str] = []
        self.has_reconnected = False

    def run(self) -> None:
        # Defer lease expiry. It would delete the stale key that exposes a bug, and make
        # later puts with that lease fail.
        defer = partial(self._server._deferring_expiry, *self._leases_and_keys())
        with ExitStack() as deferral:

            def expire() -> None:
                self._steps.append("overdue leases expire")
                deferral.close()
                deferral.enter_context(defer())

            deferral.enter_context(defer())
            self._run_outages()
            if self._keys and self._server.statistics().lease.attached_key_count:
                self._compact_away(expire)

    def _leases_and_keys(self) -> tuple[set[int], set[bytes]]:
        """Return the leases that the history uses, and the keys that it may change."""
        stored = self._data()
        deleted = {
            key
            for request in self._writes
            for each in operations_of(request)
            if isinstance(each, DeleteRange)
            for key in stored
            if in_range(key, each.key, each.range_end)
        }
        return {put.lease for put in puts_of(self._writes)}, self._keys | deleted

    def _run_outages(self) -> None:
        outages = [self._cannot_resume, self._compacted_before_watch, self._reconnect]
        self._random.shuffle(outages)
        with self._explained():
            watched = f"{self._watched} through the second endpoint"
            wait_for_watcher(self._view, self._endpoint, self._timeout_s, watched)
        # A bug in resuming a watch can show in any outage. Start with an outage that
        # has no compaction, where such a bug is easiest to diagnose.
        if _may_only_create_keys([*self._writes]):
            self._lose_first_changes()
        else:
            self._reconnect(write_counts=[1])
        while True:
            for outage in outages:
                self._follow()
                outage()
            if not self._writes:
                break
        self._repeat_changes()

    # ---- outages that each contain a change that a faulty cache would miss

    def _lose_first_changes(self) -> None:
        """Run each kind of outage with just one of the history's changes in it.

        This is for a history that might never update or delete a key. The check cannot
        repeat the creation of a key, so each outage must leave some creations for the
        later outages.
        """
        outages = [self._cut_after_created, self._cut_in_backlog]
        # Order the two outages so that few of the history's writes are used up. The
        # backlog outage needs one extra write. If it runs second, that write can repeat
        # the put of the first outage. It runs first if there already is a put to
        # repeat, or if repeating a put could change the outcome of a later txn.
        if self._changes_by_key or self._has_pending_comparison():
            outages.reverse()
        for outage in (*outages, self._compact_after_list, self._write_after_list):
            if self._writes:
                outage(partial(self._send_until_changed, self._data))

    def _repeat_changes(self) -> None:
        """Repeat the history's changes in each outage, then restore the final state."""
        deletes: list[tuple[_Change, _Change]] = []
        updates: list[tuple[_Change, _Change]] = []
        for key, changes in self._changes_by_key.items():
            puts = _distinct_puts(changes)
            updates += pairwise(puts)
            if puts and DeleteRange(key) in changes:
                deletes.append((puts[-1], DeleteRange(key)))
        if not (deletes or updates):
            return
        self._result = self._stored_puts()
        old, new = (deletes or updates)[0]
        # Also store a second key, if possible, to reveal a cache that wrongly drops or
        # keeps the unchanged keys.
        with self._compared():
            self._restore([old, *[put for put, _ in deletes[1:2]]])
        with self._reconnection(cannot_resume):
            # Write nothing during this outage. If the cache wrongly drops a key when it
            # reconnects, an event for that key would hide the bug.
            pass
        self._repeat(self._cut_in_backlog, old, new)
        self._repeat(self._cut_after_created, new, old)
        self._repeat(self._write_before_watch, old, new)
        self._repeat(self._write_after_list, new, old)
        self._repeat(self._compact_after_list, old, new)
        # Hide changes behind a compaction, so that the cache can learn of them only by
        # listing the keys. The changes are, in order: the return to `old`, an update,
        # the deletion of one key, and the deletion of all keys.
        self._repeat(self._compact_away, new, old)
        for old, new in (*updates[:1], *deletes[:1]):
            self._repeat(self._compact_away, old, new)
        rest = [DeleteRange(key) for key in self._data() if key != UNUSED_KEY]
        if rest and {*rest} <= {delete for _, delete in deletes}:
            self._compact_away(partial(self._restore, rest))
        with self._compared():
            self._restore(
                self._result.get(key, DeleteRange(key)) for key in self._changes_by_key
            )

    def _repeat(
        self, outage: Callable[[_Write], None], old: _Change, new: _Change
    ) -> None:
        """Let the cache see a key's old state, and write the new one in an outage."""
        with self._compared():
            self._restore([old])
        outage(partial(self._restore, [new]))

    def _cut_after_created(self, write: _Write) -> None:
        with self._reconnection(cut_after_created):
            write()
            self._steps.append("its Watch is created, and cut before any event")

    def _cut_in_backlog(self, write: _Write) -> None:
        with self._reconnection(partial(cut_after_created, in_backlog=True), "backlog"):
            self._add_watched_revision()
            write()
            self._steps.append(
                "its Watch gets only the first revision, with the header revision "
                f"{self._revision()}, and is cut again"
            )

    def _write_before_watch(self, write: _Write) -> None:
        with self._held_watch():
            write()

    def _write_after_list(self, write: _Write) -> None:
        """Compact so that the client lists again, then write before its next Watch."""
        with self._held_watch() as hold_next:
            self._compact(self._write(0, self._revision() + 2))
            hold_next()
            if not is_watched(self._view):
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
            faults.enter_context(self._view.failing("Range", times=1))

        with ExitStack() as faults:
            self._write_after_list(write_and_compact)

    def _compact_away(self, write: _Write) -> None:
        with self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with self._outage(cannot_resume):
                self._compact_writes(write)
            self._steps.append("it can reconnect")

    def _compact_writes(self, write: _Write) -> None:
        oldest, before = self._revision() + 2, self._data()
        write()
        # The events of `write` must be compacted, but a compaction keeps the events at
        # the compact revision itself. So add a later revision that writes a different
        # key, and compact there.
        self._add_revision(
            avoided={key for key, _ in before.items() ^ self._data().items()}
        )
        self._compact(self._write(0, oldest))

    # ---- outages with a random number of the history's writes

    def _follow(self) -> None:
        for write in self._take(self._random.choice([0, 1, 2, 4])):
            with self._compared():
                self._send(write)

    def _reconnect(self, write_counts: Sequence[int] = (1, 2, 3, 5)) -> None:
        def write() -> None:
            self._write(self._random.choice(write_counts), self._revision() + 1)

        if self._random.choice([False, True]):
            self._cut_after_created(write)
        else:
            with self._reconnection(cannot_resume):
                write()

    def _cannot_resume(self) -> None:
        failures = self._random.choice([0, 0, 1])
        with self._view.failing("Range", times=failures), self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with self._outage(cannot_resume):
                self._write_and_compact()
            self._steps.append("it can reconnect" + "; one Range fails" * failures)

    def _compacted_before_watch(self) -> None:
        with self._held_watch() as hold_next:
            self._write_and_compact()
            for _ in range(self._random.choice([0, 1, 1, 2])):
                hold_next()
                self._write_and_compact()

    def _write_and_compact(self) -> None:
        """Write during an outage, then compact so that the client cannot resume.

        The compaction discards at least the first revision that the client missed.
        """
        oldest = self._revision() + 2
        newest = self._write(self._random.choice([0, 1, 2, 3, 5]), oldest)
        revision = self._random.choice([newest, self._random.randint(oldest, newest)])
        self._compact(revision)

    # ---- connections

    def _outage(self, outage: Callable[..., _Block]) -> _Block:
        return outage(self._view, self._endpoint, timeout_s=self._timeout_s)

    @contextmanager
    def _reconnection(
        self, outage: Callable[..., _Block], name: str = "reconnection"
    ) -> Iterator[None]:
        with self._compared():
            self._steps.append(f"{name}: the client is cut off")
            with self._outage(outage):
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
            with self._outage(compacted_before_watch) as hold_next:
                yield note_and_hold_next
            self._steps.append("the Watch runs")

    # ---- writes

    def _compact(self, revision: int) -> None:
        self._steps.append(f"Compact(revision={self._server.compact(revision)})")

    def _write(self, count: int, revision: int) -> int:
        """Send up to `count` of the history's writes, and return the new revision.

        Add extra writes if they are needed to reach `revision`.
        """
        for write in self._take(count):
            self._send(write)
        while (newest := self._revision()) < revision:
            self._add_revision()
        return newest

    def _add_revision(self, avoided: Collection[bytes] = ()) -> None:
        """Advance the server's revision without changing the history's final state."""
        if self._fillers == [Put(UNUSED_KEY)] and not self._has_pending_comparison():
            self._add(Put(UNUSED_KEY))
        else:
            self._add_watched_revision(avoided)

    def _add_watched_revision(self, avoided: Collection[bytes] = ()) -> None:
        """Advance the revision with a write that the cache's watch receives.

        If possible, leave all values as they are: either put a key's current value
        again, or put a deleted key and then delete it again.
        """
        stored = self._data()
        puts = [
            put
            for changes in self._changes_by_key.values()
            for put in _distinct_puts(changes)[:1]
        ]
        if puts and not self._has_pending_comparison():
            put = min(puts, key=lambda put: (put.key in avoided, put.key not in stored))
            if put.key in stored:
                self._add(Put(put.key, stored[put.key], ignore_lease=True))
            else:
                self._add(put)
                self._add(DeleteRange(put.key))
        elif self._writes:
            self._send_until_changed(self._revision)
        else:  # the history has no put that could be repeated
            self._add(self._fillers[0])

    def _has_pending_comparison(self) -> bool:
        """Return whether an unsent txn compares a key's version or revision.

        A write that the check adds could change the outcome of such a txn.
        """
        return any(map(_compares_revisions, self._writes))

    def _restore(self, changes: Iterable[_Change]) -> None:
        """Bring each key to the given state, skipping keys that are already in it.

        Each key may occur only once. A put gets the lease that its key has at the end
        of the history.
        """
        stored = self._data()
        for change in changes:
            if isinstance(change, Put) and change.key in self._result:
                change = replace(change, lease=self._result[change.key].lease)
            value = change.value if isinstance(change, Put) else None
            if stored.get(change.key) != value:
                self._add(change)

    def _take(self, count: int) -> History:
        return [self._writes.popleft() for _ in range(min(count, len(self._writes)))]

    def _send_until_changed(self, state: Callable[[], object]) -> None:
        before = state()
        while self._writes and state() == before:
            self._send(self._writes.popleft())

    def _send(self, write: Request) -> None:
        """Send one of the history's writes, and record its changes."""
        before = self._data()
        outcome = self._remote.send(write)  # a history may have writes that fail
        self._note(write)
        self._require_a_put(write, outcome)
        after = self._data()
        for key in sorted(self._keys & (before.keys() - after.keys() - {UNUSED_KEY})):
            self._changes_by_key[key].append(DeleteRange(key))
        for key, value in sorted(after.items() - before.items()):
            if key in self._keys:  # Ignore keys that another client has put.
                self._changes_by_key[key].append(Put(key, value))

    def _require_a_put(self, write: Request, outcome: Outcome) -> None:
        """After the history's last write, raise `ValueError` if all its puts failed."""
        self._has_put |= _has_put(outcome)
        if puts_of([write]) and not self._first_failure:
            is_txn = isinstance(outcome, TxnAnswer)
            reason = (
                "its put is in a branch that did not run"
                if is_txn
                else describe(outcome)[0]
            )
            self._first_failure = f"{write!r:.200} ({reason})"
        if self._first_failure and not (self._has_put or self._writes):
            raise ValueError(
                "no put of the history succeeded, so the cache was not checked; the "
                f"first was {self._first_failure}"
            )

    def _add(self, write: _Change) -> None:
        """Send a write that is not in the history; raise ValueError if it fails."""
        outcome = self._remote.send(write)
        if isinstance(outcome, Reason | str):
            raise ValueError(
                f"the server refused {write!r:.200}, which the check added "
                f"({describe(outcome)[0]}); during check_cache, nothing else may "
                "revoke the history's leases, delete its keys or make writes fail"
            )
        self._note(write, "; added to the history")

    def _note(self, write: Request, note: str = "") -> None:
        self._steps.append(f"{write!r:.200}  # revision {self._revision()}{note}")

    # ---- comparison

    def _data(self) -> dict[bytes, bytes]:
        return self._server.dump(b"")

    def _stored_puts(self) -> dict[bytes, Put]:
        """Return the put that gives each key its current value and lease."""
        # Send the Range inside a txn, so that it does not count as a Range call. The
        # user's test may be counting the Range calls of its cache.
        txn = cast(TxnAnswer, self._remote.send(Txn((), (Range(b"\0", b"\0"),))))
        pairs = cast(RangeAnswer, txn.answers[0]).pairs
        return {kv.key: Put(kv.key, kv.value or b"", kv.lease) for kv in pairs}

    def _revision(self) -> int:
        return self._server.statistics().store.current_revision

    @contextmanager
    def _compared(self) -> Iterator[None]:
        """Run a block, then wait until the cache matches the server."""
        with self._explained():
            yield
            if not eventually(lambda: not self._faults(), self._timeout_s):
                faults = "; ".join(self._faults())
                raise AssertionError(f"after {self._timeout_s:g} s, {faults}")

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """If a block fails, add the writes and outages in it to the exception.

        If the cache has crashed, raise the cache's own exception, with the same list.
        """
        self._steps.clear()
        try:
            try:
                yield
            except AssertionError, ValueError:
                check_result("read", self._read(), may_yield=True)
                raise
        except Exception as error:
            steps = "\n    ".join(["The last steps:", *self._steps])
            if type(error) is AssertionError:
                error.args = (f"{error}\n{steps}",)
            elif self._steps:
                error.add_note(steps)
            raise

    def _faults(self) -> list[str]:
        cache = self._read()
        check_result("read", cache, may_yield=True)
        cached = _encoded(cache)
        stored = self._data()
        faults = [
            f"{key_text(key)} is {_text(cached.get(key))} in the cache, but "
            f"{_text(stored.get(key))} in etcd"
            for key in sorted({*cached, *stored} - {UNUSED_KEY})
            if cached.get(key) != stored.get(key)
        ]
        if not is_watched(self._view):
            faults.append(
                "the client is not watching: it has no watcher, or each new one starts "
                f"at a compacted revision. {BACKOFF_ADVICE}"
            )
        return faults


def _may_only_create_keys(writes: History) -> bool:
    """Return whether the history has several writes but might never update a key.

    An update is certain only if two unconditional puts give one key different values.
    """
    certain = {
        (put.key, put.value)
        for put in _distinct_puts(writes)
        if not (put.lease or put.ignore_lease or put.ignore_value)
    }
    has_second_value = len(certain) > len({key for key, _ in certain})
    return not has_second_value and len(writes) > 1


def _compares_revisions(request: Request) -> bool:
    """Return whether a txn compares a version or a revision, other than with 0."""
    if not isinstance(request, Txn):
        return False
    targets = CompareTarget.VERSION, CompareTarget.CREATE, CompareTarget.MOD
    if any(each.target in targets and each.operand for each in request.compare):
        return True
    return any(map(_compares_revisions, (*request.success, *request.failure)))


def _distinct_puts(writes: Iterable[Request]) -> list[Put]:
    return [*dict.fromkeys(each for each in writes if isinstance(each, Put))]


def _fillers(history: History) -> list[Put]:
    """Return the puts to add to an outage when the history has too few writes left.

    If the history has custom keys or values, these are the history's own puts.
    Otherwise, the result is one put of an unrelated key. That put also tests that the
    cache survives the compaction of writes that it does not watch, such as another
    application's.
    """
    puts = _plain_puts(history)
    return [Put(UNUSED_KEY)] if has_default_data(puts) else puts


def _has_put(outcome: Outcome) -> bool:
    if isinstance(outcome, TxnAnswer):
        return any(map(_has_put, outcome.answers))
    return isinstance(outcome, PutAnswer)


def _plain_puts(history: History) -> list[Put]:
    return [Put(put.key, put.value) for put in puts_of(history) if not put.ignore_value]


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
