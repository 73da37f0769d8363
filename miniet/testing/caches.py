"""`check_cache`: compares a user's cache with the server, across compactions."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from miniet.keys import key_text, to_bytes
from miniet.testing.api import DeleteRange, Grant, History, Put, Request, Revoke, Txn
from miniet.testing.generator import has_default_data, operations_of
from miniet.testing.outages import (
    cannot_resume,
    compacted_before_watch,
    cut_after_created,
    eventually,
    is_watched,
    patience,
    wait_for_watcher,
)
from miniet.testing.remote import UNUSED_KEY, EmbeddedHost, Remote

if TYPE_CHECKING:
    from miniet.embedded.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

_WRITES = Put, DeleteRange, Txn, Grant, Revoke
_ADDED = "; added to the history"
_Block = AbstractContextManager[Any]


def check_cache(
    history: History,
    server: "Server",
    endpoint: "SecondEndpoint",
    read: Callable[[], Mapping[Any, Any]],
    *,
    timeout_s: float | None = None,
) -> None:
    """Send the writes of a history, and check that a cache follows them.

    Some writes happen during a plain reconnection. Others happen during `cannot_resume`
    and `compacted_before_watch`, and are compacted there. Each outage occurs at least
    once. If the writes allow it, the connection also drops between two responses of a
    backlog. After each outage, and after every other write, the client must be
    watching, and the cache must equal the server. The same history always gets the same
    outages.

    An outage with too few writes repeats some of the history's puts. It puts the key
    `-` instead if all keys and values look like the defaults of `histories`, such as
    `a` and `v1`. A key is deleted only if the history deletes it. For every outage to
    have a visible change, a history needs two keys and a second value or a delete, or
    else four keys, each in its own request.

    It blocks. For a cache on an event loop, call it with `asyncio.to_thread`.

    Args:
        history: such as one from `histories`, with the cache's prefix. Only its writes
            are used; its restarts, reads and compactions are not.
        server: it must have no keys but those that the cache follows.
        endpoint: the second endpoint of `server` that the cache's client uses.
        read: returns the cache's keys and values as etcd stores them, as `bytes` or
            `str`. If the cache has died, let it raise the cache's exception; the check
            then raises that.
        timeout_s: how long the cache may take to reconnect or catch up; 10 by default.
    Raises:
        AssertionError: the cache is wrong; the message lists what led to that.
        ValueError: an outage reached no client.
        InvalidRequestError: the server rejects a write as invalid or too large.
        RuntimeError: the call has blocked the cache's event loop.
    """
    __tracebackhide__ = True
    if not hasattr(endpoint, "black_hole"):
        raise TypeError(
            f"endpoint must come from server.second_endpoint(), not be {endpoint!r:.80}"
        )
    check = _Check(history, server, endpoint, read, patience(timeout_s))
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

    has_reconnected: whether the cache has passed an outage, so it can run.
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
        self._changes_by_key: dict[bytes, History] = defaultdict(list)
        self._fillers = _fillers(history)
        # Puts that cannot fail. `_send` adds the others once they have taken effect.
        self._effective = {
            Put(each.key, each.value)
            for each in history
            if isinstance(each, Put)
            and not (each.lease or each.ignore_lease or each.ignore_value)
        }
        self._random = Random(repr(history))
        self._steps: list[str] = []
        self.has_reconnected = False

    def run(self) -> None:
        outages = [self._cannot_resume, self._compacted_before_watch, self._reconnect]
        self._random.shuffle(outages)
        with self._explained():
            wait_for_watcher(self._server, self._endpoint, self._timeout_s)
        # A bug in resuming can fail any outage, but is clearest without a compaction.
        if self._needs_first_backlog():
            self._cut_in_backlog(self._take_two_changes())
            self.has_reconnected = True
            for lose in self._cut_after_created, self._compact_away:
                lose(self._take_until_changed(self._data))
        else:
            self._reconnect(write_counts=[1])
            self.has_reconnected = True
        while True:
            for outage in outages:
                self._follow()
                outage()
            if not self._writes:
                break
        self._repeat_two_changes()

    def _repeat_two_changes(self) -> None:
        """Change a key and change it back in each outage that can lose an event."""
        pairs = [
            (earlier, changes[-1])
            for changes in self._changes_by_key.values()
            for earlier in changes
            if earlier != changes[-1]
        ]
        if not pairs:
            return
        pair = max(pairs, key=lambda pair: DeleteRange in map(type, pair))
        self._cut_in_backlog(pair, _ADDED)
        outages = [self._cut_after_created, self._compact_away]
        if isinstance(pair[0], DeleteRange):  # a new list must drop the deleted key
            outages.reverse()
        for lose, change in zip(outages, pair, strict=True):
            lose([change], _ADDED)

    def _needs_first_backlog(self) -> bool:
        """Return whether there may be two changes, but no key is sure to have both.

        If no key has a second value, a lost put shows only if it creates its key. The
        outages then need new keys, so they cannot wait until all keys exist.
        """
        stored = {Put(*each) for each in self._data().items()}
        keys = [put.key for put in self._effective - stored]
        possible = stored.union(_plain_puts([*self._writes]))
        return len(keys) == len({*keys}) and len(possible) > 1

    def _take_two_changes(self) -> Iterator[Request]:
        """Yield writes to send, until the data differs from their first revision's."""
        yield from self._take_until_changed(self._revision)
        yield from self._take_until_changed(self._data)

    def _take_until_changed(self, state: Callable[[], object]) -> Iterator[Request]:
        before = state()
        while self._writes and state() == before:
            yield self._writes.popleft()

    def _effective_fillers(self) -> list[Put]:
        return [put for put in self._fillers if put in self._effective] or self._fillers

    def _follow(self) -> None:
        for write in self._take(self._random.choice([0, 1, 2, 4])):
            with self._compared():
                self._send(write)

    def _outage(self, outage: Callable[..., _Block]) -> _Block:
        return outage(self._server, self._endpoint, timeout_s=self._timeout_s)

    def _reconnect(self, write_counts: Sequence[int] = (1, 2, 3, 5)) -> None:
        with self._reconnection(is_cut_twice=self._random.choice([False, True])):
            self._write(self._random.choice(write_counts), self._revision() + 1)

    def _cut_after_created(self, writes: Iterable[Request], note: str = "") -> None:
        """Send writes, and cut the client off before their first event."""
        with self._reconnection(is_cut_twice=True):
            for write in writes:
                self._send(write, note)

    @contextmanager
    def _reconnection(self, *, is_cut_twice: bool) -> Iterator[None]:
        with self._compared():
            self._steps.append("reconnection: the client is cut off")
            with self._outage(cut_after_created if is_cut_twice else cannot_resume):
                yield
            if is_cut_twice:
                self._steps.append("its Watch is created, and cut before any event")
            self._steps.append("it can reconnect; nothing was compacted meanwhile")

    def _compact_away(self, writes: Iterable[Request], note: str = "") -> None:
        """Send writes while the client is cut off, and compact their events."""
        with self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with self._outage(cannot_resume):
                oldest, cached = self._revision() + 2, self._data()
                for write in writes:
                    self._send(write, note)
                # The events at the compact revision survive, so put another key there.
                stored = self._data()
                for put in self._effective_fillers():
                    if cached.get(put.key) == stored.get(put.key):
                        self._send(put, _ADDED)
                        break
                self._compact(self._write(0, oldest))
            self._steps.append("it can reconnect")

    def _cut_in_backlog(self, writes: Iterable[Request], note: str = "") -> None:
        """Send writes, and cut the client off after their first revision."""
        with self._compared():
            self._steps.append("backlog: the client is cut off")
            with self._outage(partial(cut_after_created, in_backlog=True)):
                for write in writes:
                    self._send(write, note)
            self._steps.append(
                "its Watch gets only the first revision, with the header revision "
                f"{self._revision()}, and is cut again"
            )
            self._steps.append("it can reconnect; nothing was compacted meanwhile")

    def _cannot_resume(self) -> None:
        failures = self._random.choice([0, 0, 1])
        with self._server.failing("Range", times=failures), self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with self._outage(cannot_resume):
                cached = self._data()
                self._write_and_compact()
                self._outdate_a_value(cached)
            self._steps.append("it can reconnect" + "; one Range fails" * failures)

    def _outdate_a_value(self, cached: Mapping[bytes, bytes]) -> None:
        """Change a cached value with a filler, unless one has changed already."""
        stored = self._data()
        kept = cached.keys() & stored.keys()
        if any(cached[key] != stored[key] for key in kept):
            return
        for put in self._effective_fillers():
            if put.key in kept and put.value != cached[put.key]:
                self._send(put, _ADDED)
                return

    def _compacted_before_watch(self) -> None:
        with self._compared():
            self._steps.append("compacted_before_watch: the client's Watch is held")
            with self._outage(compacted_before_watch) as hold_next:
                self._write_and_compact()
                for _ in range(self._random.choice([0, 1, 1, 2])):
                    self._steps.append("the Watch runs, and the next one is held")
                    hold_next()
                    self._write_and_compact()
            self._steps.append("the Watch runs")

    def _write_and_compact(self) -> None:
        """Compact at least the first revision that the client lacks."""
        oldest = self._revision() + 2
        newest = self._write(self._random.choice([0, 1, 2, 3, 5]), oldest)
        revision = self._random.choice([newest, self._random.randint(oldest, newest)])
        self._compact(revision)

    def _compact(self, revision: int) -> None:
        self._steps.append(f"Compact(revision={self._server.compact(revision)})")

    def _write(self, count: int, revision: int) -> int:
        """Send writes, and fillers up to `revision`; return the new revision."""
        for write in self._take(count):
            self._send(write)
        while (newest := self._revision()) < revision:
            filler = self._random.choice(self._effective_fillers())
            self._send(filler, _ADDED)
        return newest

    def _take(self, count: int) -> History:
        return [self._writes.popleft() for _ in range(min(count, len(self._writes)))]

    def _send(self, write: Request, note: str = "") -> None:
        before = self._data()
        self._remote.send(write)
        after = self._data()
        for key in sorted(before.keys() - after.keys() - {UNUSED_KEY}):
            self._changes_by_key[key].append(DeleteRange(key))
        for key, value in sorted(after.items() - before.items()):
            self._changes_by_key[key].append(Put(key, value))
            self._effective.add(Put(key, value))
        self._steps.append(f"{write!r:.200}  # revision {self._revision()}{note}")

    def _data(self) -> dict[bytes, bytes]:
        return self._server.dump(b"")

    def _revision(self) -> int:
        return self._server.statistics().store.current_revision

    @contextmanager
    def _compared(self) -> Iterator[None]:
        """Wait for the cache after a block."""
        with self._explained():
            yield
            if not eventually(lambda: not self._faults(), self._timeout_s):
                faults = "; ".join(self._faults())
                raise AssertionError(f"after {self._timeout_s:g} s, {faults}")

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Add a block's steps to its failure, or to the exception of a dead cache."""
        self._steps.clear()
        try:
            try:
                yield
            except (AssertionError, ValueError):
                self._read()
                raise
        except Exception as error:
            steps = "\n    ".join(["The last steps:", *self._steps])
            if type(error) is AssertionError:
                error.args = (f"{error}\n{steps}",)
            elif self._steps:
                error.add_note(steps)
            raise

    def _faults(self) -> list[str]:
        cached = _encoded(self._read())
        stored = self._data()
        faults = [
            f"{key_text(key)} is {_text(cached.get(key))} in the cache, but "
            f"{_text(stored.get(key))} in etcd"
            for key in sorted({*cached, *stored} - {UNUSED_KEY})
            if cached.get(key) != stored.get(key)
        ]
        if not is_watched(self._server):
            faults.append(
                "the client is not watching: it has no watcher, or each new one starts "
                "at a compacted revision"
            )
        return faults


def _fillers(history: History) -> list[Put]:
    """Return extra puts for an outage, if the history has too few writes left.

    A cache that has its own keys or values gets only those. Any other must also cope
    with a compaction of writes that it does not watch, as by another application.
    """
    puts = _plain_puts(history)
    return [Put(UNUSED_KEY)] if has_default_data(puts) else puts


def _plain_puts(history: History) -> list[Put]:
    operations = (each for request in history for each in operations_of(request))
    puts = [each for each in operations if isinstance(each, Put)]
    return [Put(each.key, each.value) for each in puts if not each.ignore_value]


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
