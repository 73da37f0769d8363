"""Closes a connection without losing output, in the same way with and without TLS."""

import asyncio
import socket
from contextlib import suppress

from miniet.common.system import keep_from_forks, unsent_bytes
from miniet.server.transport.clients import Clients

_FIRST_POLL_S, _POLL_S = 0.002, 0.1
_LINGER_S_MAX = 30.0
"""Time without progress after which the socket is closed, leaving unsent data to the
kernel."""
_ACK_S_MAX = 2.0
"""How long sent output may stay unacknowledged: about three retransmissions."""
_DISCARDED_BYTES_MAX = 1 << 16


def close_when_sent(transport: asyncio.Transport, clients: Clients) -> None:
    """Send what was written, then close the socket without waiting for the client."""
    # After a second `close`, asyncio's TLS transport can no longer be aborted.
    if transport.is_closing():
        return
    is_secure = transport.get_extra_info("sslcontext") is not None
    if (connection := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):  # the client has disconnected, or no descriptor is free
            protocol = transport.get_protocol()
            lingering = _Lingering(connection.dup(), protocol, clients)
            lingering.is_secure = is_secure
            transport.set_protocol(lingering)
    transport.close()
    if is_secure:
        _end_input(transport)


class _Lingering(asyncio.Protocol):
    """Keeps a duplicate of a closing socket open until its output has arrived.

    A closed socket responds to any input, such as an HTTP/2 window update, with a TCP
    reset. That would drop its unsent and unacknowledged data, which can be megabytes.
    """

    call_count = 0
    is_secure = False

    def __init__(
        self, duplicate: socket.socket, protocol: asyncio.BaseProtocol, clients: Clients
    ) -> None:
        self._socket = keep_from_forks(duplicate)
        self._socket.setblocking(False)
        self._protocol, self._clients = protocol, clients
        self._unsent_bytes, self._deadline_s = 0, 0.0
        if not clients.admit(self):
            self.abort()

    def connection_lost(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)
        # Send a FIN, because a client may be waiting for the end of the stream. TLS has
        # already signaled the end, so it needs no FIN. Also, `_end_input` has shut down
        # a TLS socket for reading. If it were shut down for writing too, any input
        # would cause a TCP reset.
        if not self.is_secure:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_WR)
        self._poll(_FIRST_POLL_S)

    def _poll(self, pause_s: float) -> None:
        loop = asyncio.get_running_loop()
        # Discard input, because closing a socket with unread input causes a TCP reset.
        with suppress(OSError):
            self._socket.recv(_DISCARDED_BYTES_MAX)
        if (unsent := unsent_bytes(self._socket, in_flight=True)) != self._unsent_bytes:
            linger_s = _LINGER_S_MAX if unsent_bytes(self._socket) > 1 else _ACK_S_MAX
            self._unsent_bytes, self._deadline_s = unsent, loop.time() + linger_s
        if unsent > 1 and loop.time() < self._deadline_s:  # a FIN counts as one byte
            loop.call_later(pause_s, self._poll, min(2 * pause_s, _POLL_S))
        else:
            self.abort()

    def close(self) -> None:
        """Do nothing: the connection is closing already."""

    drain = end_streams = close

    def abort(self) -> None:
        self._socket.close()
        self._clients.forget(self)


def _end_input(transport: asyncio.Transport) -> None:
    """Finish a TLS shutdown without waiting for the client's EOF.

    Once the TLS layer's write buffer is empty, shut down the socket for reading. The
    TLS layer sees that as an EOF and closes the underlying transport, which still sends
    its own buffered data.
    """
    connection = transport.get_extra_info("socket")
    if connection is None:  # closed meanwhile
        return
    if transport.get_write_buffer_size():
        asyncio.get_running_loop().call_later(_POLL_S, _end_input, transport)
        return
    transport.resume_reading()
    # Use a duplicate, because uvloop's socket object has no `shutdown`. An error means
    # that the client has disconnected.
    with suppress(OSError), connection.dup() as duplicate:
        duplicate.shutdown(socket.SHUT_RD)
