"""Outages for a client that watches through a server's second endpoint.

Each outage is a context manager that verifies that the client was disconnected. Write
keys inside its block. To keep the client from resuming its watch, compact there too.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from miniet.clock import monotonic, to_seconds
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
_BYPASS_ADVICE = (
    "stop it from switching to the member list, which has the server's own address"
)
_POLL_S_MIN, _POLL_S_MAX = 0.002, 0.05
_DELIVERY_S = 0.03
"""Time allowed for a response to reach the client, which the server cannot observe."""


@contextmanager
def cannot_resume(
    server: "Server", endpoint: "SecondEndpoint", *, timeout_s: float | None = None
) -> Iterator[None]:
    """Drop the connections of `endpoint`, and keep it silent until the block ends.

    If you write and compact inside the block, a client that resumes its watch has the
    watch canceled as compacted. A client that lists the keys after every disconnection
    avoids that cancellation; test such a client with `compacted_before_watch`.

    The outage begins once the server has any watcher, whatever its key or endpoint.

    Args:
        timeout_s: the longest time to wait for the client at each step; 10 by default.
    Raises:
        ValueError: no client watches through `endpoint`.
    """
    check_outage_arguments(server, endpoint)
    wait_for_watcher(server, endpoint, timeout_s)
    with _cut_off(server, endpoint, timeout_s):
        yield


@contextmanager
def _cut_off(
    server: "Server", endpoint: "SecondEndpoint", timeout_s: float | None
) -> Iterator[None]:
    with endpoint.black_hole():
        count = _watcher_count(server)
        endpoint.drop_connections()
        if count and not eventually(lambda: _watcher_count(server) < count, timeout_s):
            raise ValueError(
                "the outage reached no client: the watch does not use the second "
                f"endpoint. Connect the client to {endpoint.endpoint}, and "
                f"{_BYPASS_ADVICE}"
            )
        yield


@contextmanager
def compacted_before_watch(
    server: "Server", endpoint: "SecondEndpoint", *, timeout_s: float | None = None
) -> Iterator[Callable[[], None]]:
    """Drop the connections of `endpoint`, and hold the next Watch until the block ends.

    If you write and compact inside the block, the client's watch is canceled as
    compacted, even if the client has just listed the keys.

    A client that resumes its watch lists the keys only after that cancellation. The
    context manager yields a function that releases the held Watch and holds the next
    one. Call it after a compaction, and you can compact again between the client's list
    and its next Watch.

    The first Watch to arrive is held, whatever its key or endpoint. While any other
    watcher is active, the block does not wait for that Watch.

    Args:
        timeout_s: the longest time to wait for the client at each step; 10 by default.
    Raises:
        ValueError: no client watches through `endpoint`.
        AssertionError: the client did not watch again.
    """

    held: HeldCalls

    def hold() -> "HeldCalls":
        return holds.enter_context(server.holding_calls("Watch", times=1))

    def wait(cause: str) -> None:
        # Wait until the client's Watch call is held, or the client has a synced
        # watcher. The second case is for a client that starts its watch before it lists
        # the keys: it may be watching already, and then sends no further Watch.
        _await_watch(lambda: _is_holding(held) or is_watched(server), cause, timeout_s)

    def hold_next() -> None:
        nonlocal held
        previous, held = held, hold()
        previous.release()
        wait("a compaction notice")

    with ExitStack() as holds:
        with cannot_resume(server, endpoint, timeout_s=timeout_s):
            held = hold()
        wait("its connection was dropped")
        yield hold_next


@contextmanager
def cut_after_created(
    server: "Server",
    endpoint: "SecondEndpoint",
    *,
    timeout_s: float | None = None,
    in_backlog: bool = False,
) -> Iterator[None]:
    """Hold the client's next Watch during the block, then disconnect the client again.

    At the second disconnection, the client has received the `created` response, but no
    event for the block's writes.

    Args:
        in_backlog: also deliver the first revision of those writes, in a response whose
            header has the latest revision. etcd splits a backlog like this after 1,000
            revisions.
    """
    with ExitStack() as stack:
        with compacted_before_watch(server, endpoint, timeout_s=timeout_s):
            yield
            stack.enter_context(server._holding_catch_up())
        cause = "its connection was dropped"
        _await_watch(lambda: _watcher_count(server) > 0, cause, timeout_s)
        if in_backlog:
            server._catch_up_one_revision()
        pause(_DELIVERY_S)
        stack.enter_context(_cut_off(server, endpoint, timeout_s))


def _await_watch(
    has_watched: Callable[[], bool], cause: str, timeout_s: float | None
) -> None:
    if not eventually(has_watched, timeout_s):
        raise AssertionError(
            f"the client did not watch again within {patience(timeout_s):g} s "
            f"after {cause}. {BACKOFF_ADVICE}"
        )


def wait_for_watcher(
    server: "Server",
    endpoint: "SecondEndpoint",
    timeout_s: float | None = None,
    watched: str = "the server",
) -> None:
    """Wait until a client is watching; raise `ValueError` on timeout."""
    if not eventually(lambda: is_watched(server), timeout_s):
        raise ValueError(
            f"the outage would reach no client: nothing watched {watched} within "
            f"{patience(timeout_s):g} s; start a client that watches through "
            f"{endpoint.endpoint}, and {_BYPASS_ADVICE}"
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


def is_watched(server: "Server") -> bool:
    """Return whether the server has at least one synced watcher."""
    return server.statistics().watch.synced_count > 0


def _watcher_count(server: "Server") -> int:
    return server.statistics().watch.watcher_count


def _is_holding(held: "HeldCalls") -> bool:
    try:
        held.wait(timeout_s=0)
    except TimeoutError:
        return False
    return True
