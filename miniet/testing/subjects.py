"""Decides, before a check starts, what its `server` argument can do.

    Server, a cluster's Member   every check
    AsyncServer                  `check_history`, on a thread other than its loop's
    Cluster                      `check_history`, through the current leader
    ToyNode                      `check_history`, without outages or open watchers
    any object with `client()`   `check_history`; a `Restart` also needs `restart()`

Anything else raises `TypeError`.
"""

import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from miniet.client.errors import ClientError
from miniet.clock import monotonic
from miniet.common.callbacks import is_async
from miniet.node.toy_node import ToyNode
from miniet.releases import release_of
from miniet.testing.api import History, Restart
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
    client = server.client() if _has_blocking(server, "client") else None
    if not all(hasattr(client, name) for name in ("call", "range", "status")):
        raise TypeError(
            "server takes a miniet.Server, AsyncServer, Cluster or ToyNode, not "
            + _shown(server)
        )
    return _of_server(server, history)


def check_outage_arguments(server: Any, endpoint: Any) -> None:
    """Raise `TypeError` unless an outage can use this server and second endpoint."""
    is_blocking = not is_async(getattr(server, "dump", None))
    if not (is_blocking and _has_blocking(server, "statistics")):
        raise TypeError(
            "server takes a miniet.Server, even in an async test, or a member of a "
            f"cluster, not {_shown(server)}"
        )
    if not _has_blocking(endpoint, "drop_connections"):
        raise TypeError(
            f"endpoint must come from server.second_endpoint(), not be {endpoint!r:.80}"
        )


def _has_blocking(value: Any, name: str) -> bool:
    """Return whether `value` has a method that can be called without `await`."""
    if isinstance(value, type) and inspect.isfunction(
        inspect.getattr_static(value, name, None)
    ):
        return False  # the method needs an instance
    method = getattr(value, name, None)
    return callable(method) and not is_async(method)


def _shown(value: object) -> str:
    if isinstance(value, type):
        return f"the class {value.__name__}; pass an instance"
    if isinstance(value, str):
        return f"the endpoint {value!r:.80}; pass the server that listens there"
    if hasattr(value, "credentials"):
        return "a client; pass the server that it connects to"
    return f"an object of type {type(value).__name__}"


def _of_node(node: ToyNode) -> Subject:
    advice = "create a new one"
    # Reject existing leases too: a node numbers its leases from 1, so their IDs would
    # clash with the history's.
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
            return set(server.client().leases())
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
    can_restart = _has_blocking(server, "restart") or host.can_await_restart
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
        has_other_clients=True,
    )
