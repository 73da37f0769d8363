"""Rejects a `server` argument of `check_history` that cannot run the given history.

- A `Server` or a cluster's `Member` can play any history.
- An `AsyncServer` can too, but the check must not run on its event loop's thread.
- A `Cluster` can play any history. The requests go to its current leader.
- A `ToyNode` cannot play outages or open watchers.
- Any other object with `client()` can play a `Restart` only if it has `restart()`.

Anything else raises `TypeError`.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from miniet.client.errors import ClientError
from miniet.clock import monotonic
from miniet.node.toy_node import ToyNode
from miniet.releases import release_of
from miniet.testing.api import History, Restart
from miniet.testing.arguments import has_blocking, shown
from miniet.testing.model import Model
from miniet.testing.node_target import NodeTarget, check_playable
from miniet.testing.properties import Target
from miniet.testing.targets import is_empty


@dataclass(frozen=True)
class Subject:
    """What `check_history` needs of a toy node or a server.

    model: starts empty; `Interference` applies each completed request to it.
    reset_advice: how to get an empty server of this kind.
    now_s: returns the time on the clock that expires leases.
    failed_since: returns the gRPC methods whose injected errors have reached the
        check since a monotonic time.
    is_at, is_wiped: see `EmbeddedHost`.
    """

    target: Target
    model: Model
    reset_advice: str
    list_leases: Callable[[], set[int]]
    now_s: Callable[[], float]
    failed_since: Callable[[float], set[str]] = lambda since_s: set()
    auth_record_sizes: Callable[[], list[int]] = list
    has_canceled_watchers: Callable[[], bool] = bool
    reset_totals: Callable[[], list[int]] = list
    is_at: Callable[[int, int], bool | None] = lambda *_: None
    is_wiped: Callable[[], bool] = bool
    has_other_clients: bool = False


def subject_of(server: Any, history: History, *, has_outage: bool) -> Subject:
    """Return the subject for the `server` argument of `check_history`.

    Raises:
        TypeError: it is not a server, or it cannot play this history.
        ValueError: it is not empty.
    """
    if isinstance(server, ToyNode):
        check_playable(history, has_outage=has_outage)
        return _of_node(server)
    client = server.client() if has_blocking(server, "client") else None
    if not all(hasattr(client, name) for name in ("call", "range", "status")):
        raise TypeError(
            "server takes a miniet.Server, AsyncServer, Cluster or ToyNode, not "
            + shown(server)
        )
    return _of_server(server, history)


def _of_node(node: ToyNode) -> Subject:
    advice = "create a new one"
    # The node must have no leases either. It assigns lease IDs from 1 upward, and
    # histories grant leases with the same small IDs.
    if not is_empty(node) or len(node.lessor):
        raise ValueError(f"check_history needs an empty toy node; {advice}")
    return Subject(
        NodeTarget(node),
        Model(release=node.store.release),
        advice,
        lambda: set(node.lessor),
        node._clock.monotonic_s,
    )


def _of_server(server: Any, history: History) -> Subject:
    from miniet.testing import remote  # only a server needs grpcio
    from miniet.testing.embedded_host import EmbeddedHost

    # These two helpers ignore errors. If the server is broken, the history's own
    # requests will fail and report it.
    def list_leases() -> set[int]:
        with suppress(ClientError):
            return remote.lease_ids(server.client())
        return set()

    def auth_record_sizes() -> list[int]:
        with suppress(ClientError):
            return remote.auth_record_sizes(server.client())
        return []

    def failed_since(since_s: float) -> set[str]:
        return {
            method
            for method, message in host.failures_since(since_s)
            if target.may_have_received(message, since_s)
        }

    host = EmbeddedHost(server)
    can_restart = has_blocking(server, "restart") or host.can_await_restart
    if not can_restart and any(isinstance(each, Restart) for each in history):
        raise TypeError(
            f"the history has a Restart, but {server!r:.80} has no blocking restart(); "
            "pass the server itself, or use histories(restarts=False)"
        )
    start_s = monotonic()
    try:
        if not is_empty(server.client()):
            advice = host.reset_advice
            raise ValueError(f"check_history needs an empty server; {advice}")
        model = Model(release=release_of(server.client().status().version))
    except ClientError as error:
        if host.failures_since(start_s):
            error.add_note("The test has injected this error into the check's setup.")
        raise
    canceled_before = host.totals("_canceled_total")
    target = remote.Remote(host, pauses_s=partial(host.compaction_pauses_s, model))
    return Subject(
        target,
        model,
        host.reset_advice,
        list_leases,
        host.lease_time_s,
        failed_since,
        auth_record_sizes,
        lambda: host.totals("_canceled_total") != canceled_before,
        partial(host.totals, "_reset_total"),
        host.is_at,
        host.is_wiped,
        has_other_clients=True,
    )
