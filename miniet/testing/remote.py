"""Plays histories on a server over gRPC."""

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from miniet.client import ClientError, EtcdClient
from miniet.testing import wire
from miniet.testing.api import (
    Change,
    History,
    Outcome,
    Reason,
    Request,
    Restart,
    Txn,
    Watch,
    WatchAnswer,
)
from miniet.testing.counterexample import violation_text
from miniet.testing.properties import (
    CrashError,
    StricterServerError,
    UndecidedError,
    UnsupportedRequestError,
    play,
)

if TYPE_CHECKING:
    from miniet.embedded.server import Server

TIMEOUT_S = 5.0
"""For a response to a request on a few small keys."""

_REASONS = {
    "required revision has been compacted": Reason.COMPACTED,
    "required revision is a future revision": Reason.FUTURE_REVISION,
    "key not found": Reason.KEY_NOT_FOUND,
    "requested lease not found": Reason.LEASE_NOT_FOUND,
    "lease already exists": Reason.LEASE_EXISTS,
    "too large lease TTL": Reason.LEASE_TTL_TOO_LARGE,
}


class Host(Protocol):
    """Runs the server that a `Remote` talks to."""

    def client(self) -> EtcdClient: ...

    def restart(self, request: Restart) -> None: ...

    def last_output(self) -> str | None:
        """Return why the server has exited, or None if it is running."""


class Remote:
    """The `Target` for a server that is reached over the network."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def send(self, request: Request) -> Outcome:
        if isinstance(request, Restart):
            self._host.restart(request)
            return None
        method, response_type = wire.METHODS[type(request)]
        try:
            response = self._host.client().call(
                method, wire.message(request), response_type, timeout_s=TIMEOUT_S
            )
        except ClientError as error:
            return self._failure(request, error)
        return wire.outcome(response)

    def watch(self, request: Watch, until: int) -> Outcome:
        events: list[tuple[Change, Change | None]] = []
        with self._host.client().watch([wire.message(request)]) as stream:
            timer = threading.Timer(TIMEOUT_S, stream.cancel)
            timer.start()
            try:
                while True:
                    response = stream.receive()
                    events += map(wire.event, response.events)
                    if response.compact_revision:
                        return WatchAnswer(events, response.compact_revision)
                    if response.canceled:
                        return f"canceled: {response.cancel_reason}"
                    if (events[-1][0].revision if events else 0) >= until:
                        return WatchAnswer(events)
            except ClientError as error:
                return self._failure(request, error)
            finally:
                timer.cancel()

    def _failure(self, request: Request, error: ClientError) -> Outcome:
        """Return an error that is a response; raise for one that is not."""
        details = str(error).partition(" refused ")[2] or str(error)
        for text, reason in _REASONS.items():
            if details.endswith(text):
                return reason
        if error.code == "UNIMPLEMENTED":
            raise UnsupportedRequestError(request, details)
        if isinstance(request, Txn) and "duplicate key" in details:
            raise StricterServerError(request, details)
        if (output := self._host.last_output()) is not None:
            raise CrashError(output)
        if error.code in ("DEADLINE_EXCEEDED", "CANCELLED"):
            raise UndecidedError(request, f"no response within {TIMEOUT_S:g} s")
        if error.code == "UNAVAILABLE":
            raise UndecidedError(request, details)
        return f"error: {details}"


def is_empty(client: EtcdClient) -> bool:
    """Return whether a server has never been written to."""
    found = client.range(b"", prefix=True, count_only=True)
    return found.header.revision <= 1 and not found.count


class EmbeddedHost:
    """The `Host` of a `miniet.Server`, which cannot be killed."""

    def __init__(self, server: "Server") -> None:
        self._server = server

    def client(self) -> EtcdClient:
        return self._server.client()

    def restart(self, request: Restart) -> None:
        self._server.restart()

    def last_output(self) -> str | None:
        return None if self._server.is_running else "the server has stopped"


def check_history(
    history: History,
    server: "Server",
    *,
    after: Callable[[int], object] = lambda position: None,
) -> None:
    """Play a history on an empty `miniet.Server`, and compare it with the `Model`.

    Args:
        history: such as one from `histories`. A kill is played as a restart.
        after: called with the position of each request that is done, to run your own
            code in between. It must not write.
    Raises:
        AssertionError: a property is violated; the message is the counterexample.
        ValueError: the server has been written to.
        MinietError: a request timed out.
    """
    __tracebackhide__ = True
    if not is_empty(server.client()):
        raise ValueError("check_history needs an empty server; call reset() first")
    for violation in play(history, Remote(EmbeddedHost(server)), after=after):
        raise AssertionError(f"\n{violation_text(violation)}")
