"""`check_cache`: compares a user's cache with the server, across compactions."""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from random import Random
from typing import TYPE_CHECKING, Any

from miniet.keys import key_text, to_bytes
from miniet.testing import outages
from miniet.testing.api import DeleteRange, Grant, History, Put, Request, Revoke, Txn
from miniet.testing.outages import (
    cannot_resume,
    compacted_before_watch,
    eventually,
    is_watched,
    wait_for_watcher,
)
from miniet.testing.remote import UNUSED_KEY, EmbeddedHost, Remote

if TYPE_CHECKING:
    from miniet.embedded.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

_WRITES = Put, DeleteRange, Txn, Grant, Revoke


def check_cache(
    history: History,
    server: "Server",
    endpoint: "SecondEndpoint",
    read: Callable[[], Mapping[Any, Any]],
) -> None:
    """Send the writes of a history, and check that a cache follows them.

    Some writes happen during `cannot_resume` and `compacted_before_watch`, and are
    compacted there. Each outage occurs at least once. After it, and after every other
    write, the client must be watching, and the cache must equal the server, within
    10 s. The same history always gets the same outages.

    Args:
        history: such as one from `histories`, with the cache's prefix.
        server: it must have no keys but those that the cache follows.
        endpoint: the second endpoint of `server` that the cache's client uses.
        read: returns the cache's keys and values, as `bytes` or `str`.
    Raises:
        AssertionError: the cache is wrong; the message lists what led to that.
        ValueError: an outage reached no client.
    """
    __tracebackhide__ = True
    _Check(history, server, endpoint, read).run()


class _Check:
    """One run of `check_cache`."""

    def __init__(
        self,
        history: History,
        server: "Server",
        endpoint: "SecondEndpoint",
        read: Callable[[], Mapping[Any, Any]],
    ) -> None:
        self._server, self._endpoint, self._read = server, endpoint, read
        self._remote = Remote(EmbeddedHost(server))
        self._writes = deque(each for each in history if isinstance(each, _WRITES))
        self._random = Random(repr(history))
        self._steps: list[str] = []

    def run(self) -> None:
        both = [self._cannot_resume, self._compacted_before_watch]
        self._random.shuffle(both)
        wait_for_watcher(self._server, self._endpoint)
        while True:
            for outage in both:
                self._follow()
                outage()
            if not self._writes:
                return

    def _follow(self) -> None:
        for write in self._take(self._random.choice([0, 1, 2, 4])):
            with self._compared():
                self._send(write)

    def _cannot_resume(self) -> None:
        failures = self._random.choice([0, 0, 1])
        with self._server.failing("Range", times=failures), self._compared():
            self._steps.append("cannot_resume: the client is cut off")
            with cannot_resume(self._server, self._endpoint):
                self._write_and_compact()
            self._steps.append("it can reconnect" + "; one Range fails" * failures)

    def _compacted_before_watch(self) -> None:
        with self._compared():
            self._steps.append("compacted_before_watch: the client's Watch is held")
            with compacted_before_watch(self._server, self._endpoint) as hold_next:
                self._write_and_compact()
                for _ in range(self._random.choice([0, 1, 1, 2])):
                    self._steps.append("the Watch runs, and the next one is held")
                    hold_next()
                    self._write_and_compact()
            self._steps.append("the Watch runs")

    def _write_and_compact(self) -> None:
        """Compact at least the first revision that the client lacks."""
        oldest = self._revision() + 2
        for write in self._take(self._random.choice([0, 1, 2, 3, 5])):
            self._send(write)
        while (newest := self._revision()) < oldest:
            self._send(Put(UNUSED_KEY))  # as another application does
        revision = self._random.choice([newest, self._random.randint(oldest, newest)])
        self._steps.append(f"Compact(revision={self._server.compact(revision)})")

    def _take(self, count: int) -> History:
        return [self._writes.popleft() for _ in range(min(count, len(self._writes)))]

    def _send(self, write: Request) -> None:
        self._remote.send(write)
        note = "; only to advance the revision" * (write == Put(UNUSED_KEY))
        self._steps.append(f"{write!r:.200}  # revision {self._revision()}{note}")

    def _revision(self) -> int:
        return self._server.statistics().store.current_revision

    @contextmanager
    def _compared(self) -> Iterator[None]:
        """Wait for the cache after a block; a failure lists the block's steps."""
        self._steps.clear()
        try:
            yield
            if not eventually(lambda: not self._faults()):
                faults = "; ".join(self._faults())
                raise AssertionError(f"after {outages.PATIENCE_S:g} s, {faults}")
        except AssertionError as error:
            steps = "".join(f"\n    {step}" for step in self._steps)
            raise AssertionError(f"{error}\nThe last steps:{steps}") from None

    def _faults(self) -> list[str]:
        cached = {to_bytes(k): to_bytes(v) for k, v in dict(self._read()).items()}
        stored = self._server.dump(b"")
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


def _text(value: bytes | None) -> str:
    return "missing" if value is None else f"'{key_text(value)}'"
