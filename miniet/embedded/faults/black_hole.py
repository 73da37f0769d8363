"""`BlackHole`: keeps client connections open, but lets nothing through them."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

from miniet.server.transport.clients import Clients
from miniet.server.transport.closing import close_when_sent


class BlackHole:
    """Holds back all traffic of a port until `close`, as a dead network link does."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients
        self._arrivals: list[Callable[[], None]] = []
        clients.defer = self._arrivals.append
        self._gaps: list[_Gap] = []
        for client in clients.connections():
            if getattr(client, "_transport", None) is None:
                client.abort()  # a TLS handshake cannot be suspended
            else:
                self._gaps.append(_Gap(client))

    def close(self) -> None:
        """Deliver what was held back, as TCP does when a link recovers."""
        self._clients.defer = None
        for gap in self._gaps:
            gap.bridge(self._clients)
        for connect in self._arrivals:
            connect()


class _Gap:
    """Stands in for a client's transport during a black hole.

    It pauses reading and buffers all writes. Because the transport is swapped, the
    normal connection code needs no checks for a black hole.
    """

    def __init__(self, client: Any) -> None:
        self._client = client
        self._transport: asyncio.Transport = self._client._transport
        self._written: list[bytes] = []
        self._is_closing = self._transport.is_closing()
        self._is_reading = not self._is_closing and self._transport.is_reading()
        if self._is_reading:
            self._transport.pause_reading()
        self._client._transport = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def get_extra_info(self, name: str) -> Any:
        # Hide the socket, so that a caller cannot shut it down during the black hole.
        return None if name == "socket" else self._transport.get_extra_info(name)

    def write(self, data: bytes) -> None:
        self._written.append(bytes(data))

    def writelines(self, chunks: Iterable[bytes]) -> None:
        self._written.append(b"".join(chunks))

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True

    def close(self) -> None:
        self._is_closing = True

    def is_closing(self) -> bool:
        return self._is_closing or self._transport.is_closing()

    def bridge(self, clients: Clients) -> None:
        """Restore the client's real transport, and send the buffered writes.

        If the connection was closed during the black hole, close the real transport
        too.
        """
        transport = self._client._transport = self._transport
        if transport.is_closing():
            return
        if self._is_reading:
            transport.resume_reading()
        transport.write(b"".join(self._written))
        if self._is_closing:
            close_when_sent(transport, clients)
