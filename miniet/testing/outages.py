"""Two outages after which a watching client must handle a compaction.

Write and compact inside their blocks. They are for a client of a second endpoint, and
check that it was cut off.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from miniet.clock import monotonic
from miniet.embedded.hosting.process import pause

if TYPE_CHECKING:
    from miniet.embedded.results import HeldCalls
    from miniet.embedded.second_endpoint import SecondEndpoint
    from miniet.embedded.server import Server

PATIENCE_S = 10.0
"""How long a client may take to reconnect, or to catch up."""
_POLL_S_MIN, _POLL_S_MAX = 0.002, 0.05


@contextmanager
def cannot_resume(server: "Server", endpoint: "SecondEndpoint") -> Iterator[None]:
    """Drop the connections of `endpoint`, and keep it silent until the block ends.

    A client that then resumes its watch gets a compaction notice. One that lists the
    keys after each disconnection gets none; see `compacted_before_watch`.

    Raises:
        ValueError: no client watches through `endpoint`.
    """
    wait_for_watcher(server, endpoint)
    count = _watcher_count(server)
    with endpoint.black_hole():
        endpoint.drop_connections()
        if not eventually(lambda: _watcher_count(server) < count):
            raise ValueError(
                "the outage reached no client: the watch does not use the second "
                f"endpoint. Connect the client to {endpoint.endpoint}, and stop it "
                "from switching to the member list, which has the server's own address"
            )
        yield


@contextmanager
def compacted_before_watch(
    server: "Server", endpoint: "SecondEndpoint"
) -> Iterator[Callable[[], None]]:
    """Drop the connections of `endpoint`, and hold the next Watch until the block ends.

    The client gets a compaction notice even if it has just listed the keys.

    A client that resumes its watch lists only after that notice. To compact between
    that list and its watch too, call the block's value after a compaction: it lets the
    held Watch run, and holds the next one.

    Raises:
        ValueError: no client watches through `endpoint`.
        AssertionError: the client did not watch again.
    """

    held: HeldCalls

    def hold() -> "HeldCalls":
        return holds.enter_context(server.holding_calls("Watch", times=1))

    def wait(cause: str) -> None:
        # A client that watches first and lists afterwards needs no further Watch.
        if not eventually(lambda: _is_holding(held) or is_watched(server)):
            raise AssertionError(
                f"the client did not watch again within {PATIENCE_S:g} s after {cause}"
            )

    def hold_next() -> None:
        nonlocal held
        previous, held = held, hold()
        previous.release()
        wait("a compaction notice")

    with ExitStack() as holds:
        with cannot_resume(server, endpoint):
            held = hold()
        wait("its connection was dropped")
        yield hold_next


def wait_for_watcher(server: "Server", endpoint: "SecondEndpoint") -> None:
    """Return when a client is watching; raise `ValueError` if none does."""
    if not eventually(lambda: is_watched(server)):
        raise ValueError(
            f"the outage would reach no client: nothing watched the server within "
            f"{PATIENCE_S:g} s; start a client that watches through {endpoint.endpoint}"
        )


def eventually(is_true: Callable[[], bool]) -> bool:
    """Return whether a condition holds within `PATIENCE_S`."""
    deadline_s, poll_s = monotonic() + PATIENCE_S, _POLL_S_MIN
    while True:
        is_late = monotonic() >= deadline_s
        if (holds := is_true()) or is_late:
            return holds
        pause(poll_s)
        poll_s = min(2 * poll_s, _POLL_S_MAX)


def is_watched(server: "Server") -> bool:
    """Return whether a watcher is up to date, and waits for new events."""
    return _watcher_count(server) > 0


def _watcher_count(server: "Server") -> int:
    return server.statistics().watch.synced_count


def _is_holding(held: "HeldCalls") -> bool:
    try:
        held.wait(timeout_s=0)
    except TimeoutError:
        return False
    return True
