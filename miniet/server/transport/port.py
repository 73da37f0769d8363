"""`Port`: accepts connections and detects which protocol each client speaks.

    first bytes ──TLS, if the URL says https──► `PRI * HTTP/2.0` ──► gRPC
                                         └────► anything else ─────► HTTP/1.1

etcd also serves both protocols on one port and tells them apart in the same way (its
`cmux`). A connection counts toward the connection limit from the moment it is accepted.
Otherwise, clients that never send a TLS hello could use up the file descriptors that
the member needs.
"""

import asyncio
import os
import socket
import ssl
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import cast

from miniet.common.system import close_listener, keep_from_forks
from miniet.common.terminal import get_logger
from miniet.server.errors import StartError
from miniet.server.transport.client_certificates import check_address
from miniet.server.transport.clients import Clients
from miniet.server.transport.descriptors import connections_max
from miniet.server.transport.listening import Listening
from miniet.server.transport.tls import Tls
from miniet.server.transport.tls_alerts import on_handshake_failure

logger = get_logger(__name__)

HTTP2_BEGIN = b"PRI * HTTP/2.0"
"""The first bytes of every HTTP/2 connection, and of no HTTP/1.1 request."""
BEGIN_S_MAX = 30.0
"""Timeout for the TLS handshake, and for the rest of a partial HTTP/2 preface."""
KEEPALIVE_S = 30
"""Idle time before the first TCP keepalive probe, and between probes, as in etcd."""
_KEEPALIVE_OPTIONS = [
    getattr(socket, name)
    # The available options differ by platform.
    for name in ("TCP_KEEPIDLE", "TCP_KEEPALIVE", "TCP_KEEPINTVL")
    if hasattr(socket, name)
]
_TLS_SHUTDOWN_S_MAX = 365 * 86_400.0
"""A TLS shutdown timeout that is effectively unlimited. The default of 30 s would
truncate a slow download that is the last response of its connection."""
_ACCEPT_PAUSE_S = 0.1
_ALERT_LINGER_S = 1.0
"""Time for a client to read a TLS alert, which a connection reset could discard."""


@dataclass(slots=True, kw_only=True)
class ProtocolChoice:
    """Chooses the protocol of each client of a port.

    http: creates the protocol object for an HTTP/1.1 client.
    grpc: creates the protocol object for a gRPC client; None: the port serves only
        HTTP/1.1.
    """

    clients: Clients
    http: Callable[[Clients], asyncio.Protocol]
    grpc: Callable[[], asyncio.Protocol] | None

    def protocol_for(self, begin: bytes) -> asyncio.Protocol | None:
        """Choose the protocol from a client's first bytes; None if more are needed."""
        if self.grpc is not None and HTTP2_BEGIN.startswith(begin[: len(HTTP2_BEGIN)]):
            return self.grpc() if len(begin) >= len(HTTP2_BEGIN) else None
        return self.http(self.clients)


class PortProtocol(asyncio.Protocol):
    """A new connection, until the client's first bytes show its protocol."""

    call_count = 0

    def __init__(self, choice: ProtocolChoice) -> None:
        self._choice = choice
        self._clients = choice.clients
        self._loop = asyncio.get_running_loop()
        self._begin = b""
        self._connecting: asyncio.Task[None] | None = None
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._tls: Tls | None = None
        self._verifying: asyncio.Task[None] | None = None
        self._is_rejected = False

    def connect(
        self, connection: socket.socket, client: object, tls: Tls | None
    ) -> None:
        """Take over a socket and begin to read from it.

        Args:
            client: the client's address, for the log.
            tls: None if the connection does not use TLS.
        """
        if self._clients.defer is not None:
            self._clients.defer(partial(self.connect, connection, client, tls))
            return
        self._client, self._tls = client, tls
        if not self._clients.admit(self, has_tls=tls is not None):
            if not self._clients.is_refusing:
                self._log_rejected("too many connections; raise the open files limit")
            connection.close()
            return
        self._start_deadline()
        self._connecting = self._loop.create_task(self._connect(connection, tls))
        self._connecting.add_done_callback(partial(self._connected, connection))

    async def _connect(self, connection: socket.socket, tls: Tls | None) -> None:
        context, shutdown_s = None, None
        if tls is not None:
            context, shutdown_s = tls.context(), _TLS_SHUTDOWN_S_MAX
            on_handshake_failure(self._handshake_failed)
        await self._loop.connect_accepted_socket(
            lambda: self, connection, ssl=context, ssl_shutdown_timeout=shutdown_s
        )

    def _start_deadline(self) -> None:
        if self._deadline is None:
            self._deadline = self._loop.call_later(BEGIN_S_MAX, self._expire)

    def _stop_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _expire(self) -> None:
        self._log_rejected(f"the handshake took more than {BEGIN_S_MAX:g} s")
        self.abort()

    def _handshake_failed(self, error: ssl.SSLError) -> None:
        self._log_rejected(error)
        self._stop_deadline()
        self._deadline = self._loop.call_later(_ALERT_LINGER_S, self.abort)

    def _log_rejected(self, error: OSError | str) -> None:
        if not self._is_rejected:
            self._is_rejected = True
            reason = str(error) or repr(error)
            self._clients.log_closure(self._client, reason, verb="rejected")

    def _connected(self, connection: socket.socket, task: asyncio.Task[None]) -> None:
        """Close the socket if the setup failed, since no transport will close it."""
        error = None if task.cancelled() else task.exception()
        if task.cancelled() or error is not None:
            connection.close()
            self._forget()
        if isinstance(error, OSError):
            self._log_rejected(error)
        elif error is not None:
            raise error

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._connecting is not None and self._connecting.cancelling():
            # The connection's setup was cancelled. uvloop is about to close the socket,
            # but would still deliver a request first.
            self._transport.abort()
            return
        if self._tls is not None:
            try:
                self._tls.check_client(transport.get_extra_info("ssl_object"))
            except PermissionError as error:
                self._log_rejected(error)
                self._transport.abort()
                return
            if self._tls.checks_address:
                self._verifying = self._loop.create_task(self._verify(self._transport))
                return
        self._stop_deadline()  # a client may connect long before its first request

    async def _verify(self, transport: asyncio.Transport) -> None:
        """Serve the client once its certificate is known to match its address."""
        host = cast(tuple[str, int], self._client)[0]
        try:
            await check_address(transport.get_extra_info("peercert"), host)
        except PermissionError as error:
            self._log_rejected(error)
            transport.abort()
            return
        self._verifying = None
        if self._begin and not transport.is_closing():
            transport.resume_reading()
            self.data_received(b"")

    def connection_lost(self, error: Exception | None) -> None:
        self._forget()
        if self._verifying is not None:
            self._verifying.cancel()

    def data_received(self, data: bytes) -> None:
        assert self._transport is not None
        # Drop data that a rejected client sent with its handshake.
        if self._transport.is_closing():
            return
        self._begin += data
        if self._verifying is not None:
            self._transport.pause_reading()
            return
        protocol = self._choice.protocol_for(self._begin)
        if protocol is None:
            self._start_deadline()
        else:
            self._forget()
            self._transport.set_protocol(protocol)
            protocol.connection_made(self._transport)
            protocol.data_received(self._begin)

    def _forget(self) -> None:
        self._clients.forget(self)
        self._stop_deadline()

    # ---- closing

    def end_streams(self) -> None:
        """Do nothing: no call has begun."""

    def close(self) -> None:
        """Close the connection immediately, since nothing was written."""
        if self._transport is not None:
            self._transport.abort()
        elif self._connecting is not None:
            self._connecting.cancel()

    drain = abort = close


class _Listener:
    """A listening socket.

    This replaces asyncio's own server, which finishes the TLS handshake before it
    reports a connection. A connection must count toward the connection limit as soon as
    it is accepted.
    """

    def __init__(self, listener: socket.socket, tls: Tls | None) -> None:
        listener.setblocking(False)
        self._socket = keep_from_forks(listener)
        self._tls = tls
        self._pause: asyncio.TimerHandle | None = None

    def start(self, choice: ProtocolChoice) -> None:
        """Accept connections, one per event loop iteration."""
        self._loop = asyncio.get_running_loop()
        self._choice = choice
        self._loop.add_reader(self._socket, self._accept)

    def _accept(self) -> None:
        try:
            connection, client = self._socket.accept()
        except BlockingIOError, ConnectionAbortedError:  # the client disconnected
            return
        except OSError as error:  # most likely no file descriptor is left
            logger.warning("failed to accept a connection error=%r", error)
            self._loop.remove_reader(self._socket)
            self._pause = self._loop.call_later(
                _ACCEPT_PAUSE_S, self.start, self._choice
            )
            return
        with suppress(OSError):  # the client disconnected
            # uvloop sets this itself; asyncio's loop sets it only for its own sockets.
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option in _KEEPALIVE_OPTIONS:
                connection.setsockopt(socket.IPPROTO_TCP, option, KEEPALIVE_S)
        keep_from_forks(connection)
        PortProtocol(self._choice).connect(connection, client, self._tls)

    def close(self) -> None:
        """Stop listening."""
        # This does nothing if the listener was not started.
        asyncio.get_running_loop().remove_reader(self._socket)
        if self._pause is not None:
            self._pause.cancel()
        with suppress(OSError):  # Some platforms cannot shut down a listening socket.
            # A forked child may have a copy of the socket, and after `close` alone that
            # copy would still accept connections.
            self._socket.shutdown(socket.SHUT_RDWR)
        if self._socket.family == socket.AF_UNIX:
            with suppress(OSError):  # the file may already be removed
                os.unlink(self._socket.getsockname())
            self._socket.close()
        else:
            close_listener(self._socket)


class Port:
    """Serves the clients of a set of listening sockets.

    tls: used for https URLs.
    """

    def __init__(self, tls: Tls | None) -> None:
        self.clients = Clients(connections_max())
        self._tls = tls
        self._listeners: list[_Listener] = []

    def take(self, listening: Iterable[Listening]) -> None:
        """Take over listening sockets; new connections wait until `start`."""
        for each in listening:
            tls = self._tls if each.url.startswith("https:") else None
            self._listeners += [_Listener(found, tls) for found in each.sockets]
            if tls is None and each.url.startswith("https:"):
                raise StartError(
                    f"cannot serve {each.url} without a certificate; set --cert-file "
                    "and --key-file"
                )

    def start(
        self,
        http: Callable[[Clients], asyncio.Protocol],
        grpc: Callable[[], asyncio.Protocol] | None = None,
    ) -> None:
        """Start to serve clients; call this on the running event loop.

        Args:
            http, grpc: as for `ProtocolChoice`.
        """
        choice = ProtocolChoice(clients=self.clients, http=http, grpc=grpc)
        for listener in self._listeners:
            listener.start(choice)

    async def stop(self, grace_s: float) -> None:
        """Stop listening, and give open calls `grace_s` seconds to finish.

        New calls are rejected. Calls that could run forever, such as watches, end
        immediately.
        """
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()
        await self.clients.leave(grace_s)

    async def end_streams(self) -> None:
        """End all open streaming calls; clients may begin new ones."""
        self.clients.end_streams()
        # Wait one event loop iteration, in which the calls' tasks are cancelled.
        await sleep(0)
