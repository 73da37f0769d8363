"""Closes a connection without losing output, in the same way with and without TLS."""

import asyncio
import socket
from contextlib import suppress

from miniet.server.transport.clients import Clients
from miniet.system import keep_from_forks, unsent_bytes

_POLL_S = 0.1
_LINGER_S_MAX = 30.0
"""Time without progress after which the kernel is left to send the rest."""
_DISCARDED_BYTES_MAX = 1 << 16


def close_when_sent(transport: asyncio.Transport, clients: Clients) -> None:
    """Send what was written, then close the socket without waiting for the client."""
    # After a second `close`, asyncio's TLS transport can no longer be aborted.
    if transport.is_closing():
        return
    is_secure = transport.get_extra_info("sslcontext") is not None
    if (connection := transport.get_extra_info("socket")) is not None:
        with suppress(OSError):  # the client has left, or no descriptor is free
            protocol = transport.get_protocol()
            transport.set_protocol(_Lingering(connection.dup(), protocol, clients))
    transport.close()
    if is_secure:
        _end_input(transport)


class _Lingering(asyncio.Protocol):
    """Keeps a duplicate of a closing socket open until the kernel has sent its output.

    A closed socket responds to any input, such as an HTTP/2 window update, with a
    reset, and drops the megabytes that it may not have sent yet.
    """

    call_count = 0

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
        self._poll()

    def _poll(self) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):  # unread input would also cause a reset
            self._socket.recv(_DISCARDED_BYTES_MAX)
        if (unsent := unsent_bytes(self._socket)) != self._unsent_bytes:
            self._unsent_bytes, self._deadline_s = unsent, loop.time() + _LINGER_S_MAX
        if unsent and loop.time() < self._deadline_s:
            loop.call_later(_POLL_S, self._poll)
        else:
            self.abort()

    def close(self) -> None:
        """Do nothing: the connection is closing already."""

    drain = end_streams = close

    def abort(self) -> None:
        self._socket.close()
        self._clients.forget(self)


def _end_input(transport: asyncio.Transport) -> None:
    """Give the TLS layer the end of input that it waits for, once its buffer is empty.

    It then closes the transport below it, which still sends its own buffer.
    """
    connection = transport.get_extra_info("socket")
    if connection is None:  # closed meanwhile
        return
    if transport.get_write_buffer_size():
        asyncio.get_running_loop().call_later(_POLL_S, _end_input, transport)
        return
    transport.resume_reading()
    # uvloop's socket object has no `shutdown`. An error means that the client has left.
    with suppress(OSError), connection.dup() as duplicate:
        duplicate.shutdown(socket.SHUT_RD)
