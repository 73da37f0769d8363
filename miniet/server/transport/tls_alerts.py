"""Sends the TLS alert of a failed handshake, so that the client learns the reason.

asyncio and uvloop close the socket as soon as `do_handshake` raises, and drop the alert
that OpenSSL has queued. They do send queued bytes when OpenSSL asks for more input. So
`AlertingObject` reports the failure to its owner and tells the loop to keep reading.
"""

import ssl
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, cast
from weakref import WeakMethod

_on_failure: ContextVar[WeakMethod[Callable[[ssl.SSLError], None]]] = ContextVar(
    "on_failure"
)


def on_handshake_failure(method: Callable[[ssl.SSLError], None]) -> None:
    """Set the handshake failure callback for the current task's next connection.

    Args:
        method: called if the handshake fails; must close the connection later.
    """
    _on_failure.set(WeakMethod(method))


class AlertingObject(ssl.SSLObject):
    """A TLS connection that stays open after a failed handshake, to send the alert.

    The event loop sees the handshake as still pending until the connection is closed.
    """

    incoming: ssl.MemoryBIO
    outgoing: ssl.MemoryBIO
    on_failure: WeakMethod[Callable[[ssl.SSLError], None]] | None
    _has_failed = False

    def do_handshake(self) -> None:
        if not self._has_failed:
            try:
                super().do_handshake()
            except ssl.SSLWantReadError:
                raise
            except ssl.SSLError as error:
                report = self.on_failure() if self.on_failure else None
                if report is None or not self.outgoing.pending:
                    raise
                self._has_failed = True
                report(error)
            else:
                return
        self.incoming.read()  # discard whatever the rejected client still sends
        raise ssl.SSLWantReadError

    def unwrap(self) -> None:
        # Discard unread input. OpenSSL fails on input after a close, and asyncio would
        # then drop the unsent output.
        self.incoming.read()
        super().unwrap()


class AlertingContext(ssl.SSLContext):
    """Creates `AlertingObject`s; one without an owner behaves like an `SSLObject`."""

    sslobject_class = AlertingObject

    def wrap_bio(
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *args: Any, **kw: Any
    ) -> ssl.SSLObject:
        tls = cast(AlertingObject, super().wrap_bio(incoming, outgoing, *args, **kw))
        tls.incoming, tls.outgoing = incoming, outgoing
        tls.on_failure = _on_failure.get(None) if tls.server_side else None
        return tls
