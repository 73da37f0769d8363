"""Outages for a client that watches through a server's second endpoint.

Each outage is a context manager that verifies that the client was disconnected. Write
keys inside its block. To keep the client from resuming its watch, compact there too.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from miniet.clock import monotonic, to_seconds
from miniet.common.keys import key_text
from miniet.embedded.faults.methods import Scope, Watching
from miniet.embedded.processes.process import pause
from miniet.testing.arguments import check_outage_arguments

if TYPE_CHECKING:
    from miniet.embedded.faults.results import HeldCalls
    from miniet.embedded.proxy.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

PATIENCE_S = 10.0
"""How long a client may take to reconnect, or to catch up."""
BACKOFF_ADVICE = (
    "If the client's reconnect backoff grows with each outage, cap the backoff in this "
    "test, or raise timeout_s."
)
OTHERS_ADVICE = "Connect all other watchers to the server's own endpoint."
_POLL_S_MIN, _POLL_S_MAX = 0.002, 0.05
DELIVERY_S = 0.03
"""Time allowed for a response to reach the client, which the server cannot observe."""


@contextmanager
def cannot_resume(
    server: "Server", endpoint: "SecondEndpoint", *, timeout_s: float | None = None
) -> Iterator[None]:
    """Drop the connections of `endpoint`, and keep it silent until the block ends.

    If you write and compact inside the block, a client that resumes its watch has the
    watch canceled as compacted. A client that lists the keys after every disconnection
    avoids that cancellation; test such a client with `compacted_before_watch`.

    The outage begins once a client watches through `endpoint`. A compaction keeps the
    events of the compact revision, so write at least twice before it.

    Args:
        timeout_s: the longest time to wait for the client at each step; 10 by default.
    Raises:
        ValueError: no client watches through `endpoint`.
    """
    with Outages.of(server, endpoint, timeout_s).for_all_watchers().cannot_resume():
        yield


@contextmanager
def compacted_before_watch(
    server: "Server", endpoint: "SecondEndpoint", *, timeout_s: float | None = None
) -> Iterator[Callable[[], None]]:
    """Drop the connections of `endpoint`, and hold its Watches until the block ends.

    The block begins once each watch stream that was dropped has sent a new Watch. If
    you write and compact inside it, the client's watch is canceled as compacted, even
    if the client has just listed the keys.

    A client that resumes its watch lists the keys only after that cancellation. The
    context manager yields a function that releases the held Watch and holds the next
    one. Call it after a compaction, and you can compact again between the client's list
    and its next Watch.

    Args:
        timeout_s: the longest time to wait for the client at each step; 10 by default.
    Raises:
        ValueError: no client watches through `endpoint`, or only some watched again.
        AssertionError: the client did not watch again.
    """
    outages = Outages.of(server, endpoint, timeout_s).for_all_watchers()
    with outages.compacted_before_watch() as hold_next:
        yield hold_next


@dataclass(frozen=True)
class Outages:
    """The outages for the watchers in `scope`. Each waits until it has reached them.

    stream_count: how many watch streams must come back after a disconnection.
    """

    server: "Server"
    endpoint: "SecondEndpoint"
    timeout_s: float
    scope: Scope
    stream_count: int = 1

    @classmethod
    def of(cls, server: Any, endpoint: Any, timeout_s: float | None) -> Self:
        """Check the arguments; the scope is every watcher of the endpoint."""
        check_outage_arguments(server, endpoint)
        return cls(
            server, endpoint, patience(timeout_s), Scope(endpoint._lookup_port())
        )

    def within(self, **scope: Any) -> Self:
        """Return the outages for a narrower scope."""
        return replace(self, scope=replace(self.scope, **scope))

    def for_all_watchers(self) -> Self:
        """Wait for a watcher; return outages that wait for each stream now open."""
        self.wait_for_watcher()
        streams = {each.stream for each in self.watchers()}
        return replace(self, stream_count=len(streams) or 1)

    def watchers(self) -> list[Watching]:
        """Return the watchers in the scope, except those canceled as compacted."""
        return self.server._watchers(self.scope)

    def synced_count(self) -> int:
        """Return the number of streams that have a synced watcher in the scope."""
        return len({each.stream for each in self.watchers() if each.is_synced})

    def is_watching(self) -> bool:
        """Return whether each expected stream has a synced watcher."""
        return self.synced_count() >= self.stream_count

    def wait_for_watcher(self) -> None:
        """Wait until a client is watching; raise `ValueError` on timeout."""
        if not eventually(self.is_watching, self.timeout_s):
            keys = self.scope.keys
            watched = f"a key such as '{key_text(keys[0])}'" if keys else "anything"
            raise ValueError(
                f"the outage would reach no client: nothing watched {watched} through "
                f"the second endpoint within {self.timeout_s:g} s. "
                f"Check the client's key range; {self._bypass_advice}"
            )

    def refuse_if_others_watch(self, is_held: bool = False) -> None:
        """Raise `ValueError` if a watcher that is missing may be another client's.

        That is so if its keys still have a watcher, or a held Watch (`is_held`).
        """
        if is_held or self.within(interval=None).synced_count():
            raise ValueError(
                "only some of the second endpoint's watchers watched again within "
                f"{self.timeout_s:g} s, so the outage may have missed your client. "
                f"{OTHERS_ADVICE}"
            )

    def bypassed(self, key: bytes) -> ValueError:
        """Return the error for a cache that gets a key's events in another way."""
        return ValueError(
            f"the cache has '{key_text(key)}', but does not watch it through the "
            f"second endpoint; {self._bypass_advice}"
        )

    @property
    def _bypass_advice(self) -> str:
        return (
            f"connect the client to {self.endpoint.endpoint}, and stop it from "
            "switching to the member list, which has the server's own address"
        )

    @contextmanager
    def cannot_resume(self) -> Iterator[None]:
        """See the function `cannot_resume`."""
        with self.endpoint.black_hole():
            self.endpoint.drop_connections()
            if not eventually(lambda: not self.watchers(), self.timeout_s):
                raise ValueError("a watcher of the second endpoint survived its outage")
            yield

    @contextmanager
    def compacted_before_watch(self) -> Iterator[Callable[[], None]]:
        """See the function `compacted_before_watch`."""
        held: HeldCalls

        def hold() -> "HeldCalls":
            scope: Any = self.scope
            return holds.enter_context(self.server.holding_calls("Watch", key=scope))

        def is_back(count: int) -> bool:
            # A client that starts its watch before it lists the keys may be watching
            # already, and then sends no further Watch.
            missing = count - self.synced_count()
            return missing <= 0 or _is_holding(held, missing)

        def hold_next() -> None:
            nonlocal held
            previous, held = held, hold()
            previous.release()
            self._await_watch(is_back, "a compaction notice")

        with ExitStack() as holds:
            with self.cannot_resume():
                held = hold()
            self._await_watch(is_back, "its connection was dropped")
            yield hold_next

    @contextmanager
    def cut_after_created(self, *, in_backlog: bool = False) -> Iterator[None]:
        """Hold the client's next Watch during the block, then disconnect it again.

        At the second disconnection, the client has received the `created` response, but
        no event for the block's writes.

        Args:
            in_backlog: also deliver the first revision of those writes, in a response
                whose header has the latest revision. etcd splits a backlog like this
                after 1,000 revisions.
        """
        with ExitStack() as stack:
            with self.compacted_before_watch():
                yield
                stack.enter_context(self.server._holding_catch_up())
            self._await_watch(
                lambda count: len(self.watchers()) >= count,
                "its connection was dropped",
            )
            if in_backlog:
                self.server._catch_up_one_revision(self.scope)
            pause(DELIVERY_S)
            stack.enter_context(self.cannot_resume())

    def _await_watch(self, is_back: Callable[[int], bool], cause: str) -> None:
        if eventually(partial(is_back, self.stream_count), self.timeout_s):
            return
        self.refuse_if_others_watch(self.stream_count > 1 and is_back(1))
        raise AssertionError(
            f"the client did not watch again within {self.timeout_s:g} s after "
            f"{cause}. {BACKOFF_ADVICE}"
        )


def patience(timeout_s: float | None) -> float:
    """Return `timeout_s` in seconds, or the default timeout if it is None."""
    return PATIENCE_S if timeout_s is None else to_seconds(timeout_s, "timeout_s")


def eventually(is_true: Callable[[], bool], timeout_s: float | None = None) -> bool:
    """Poll a condition, and return whether it became true before the timeout."""
    deadline_s, poll_s = monotonic() + patience(timeout_s), _POLL_S_MIN
    while True:
        is_late = monotonic() >= deadline_s
        if (holds := is_true()) or is_late:
            return holds
        pause(poll_s)
        poll_s = min(2 * poll_s, _POLL_S_MAX)


def _is_holding(held: "HeldCalls", count: int) -> bool:
    try:
        held.wait(count, timeout_s=0)
    except TimeoutError:
        return False
    return True
