"""Closes a connection in the same way with and without TLS."""

import asyncio
import socket
from contextlib import suppress

_POLL_S = 0.25


def close_when_sent(transport: asyncio.Transport) -> None:
    """Send what was written, then close the socket without waiting for the client."""
    # After a second `close`, asyncio's TLS transport can no longer be aborted.
    if transport.is_closing():
        return
    is_secure = transport.get_extra_info("sslcontext") is not None
    transport.close()
    if is_secure:
        _end_input(transport)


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
