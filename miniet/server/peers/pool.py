"""`ConnectionPool`: reuses the connections for requests to one member."""

import asyncio
import ssl
from collections.abc import Callable, Mapping
from typing import Final

from miniet.server.peers.client import (
    ANSWER_S_MAX,
    Exchange,
    Head,
    connect,
    round_trip,
)

CONNECTIONS_MAX: Final = 64
"""Most concurrent requests to one member; further requests wait."""


class ConnectionPool:
    """Sends requests that are safe to repeat, such as forwarded lease renewals.

    Args:
        tls: called for each new connection; see `Context`.

    Memory: up to `CONNECTIONS_MAX` connections, until `close_unused` finds them idle.
    """

    def __init__(self, tls: Callable[[], ssl.SSLContext | None]) -> None:
        self._tls = tls
        self._free = asyncio.Semaphore(CONNECTIONS_MAX)
        # (URL, connection, whether it was used since `close_unused`); newest last.
        self._idle: list[tuple[str, Exchange, bool]] = []
        self._is_closed = False

    async def request(
        self, url: str, method: str, path: str, headers: Mapping[str, str], body: bytes
    ) -> tuple[Head, bytes]:
        """Send a request; return the head and body of the response.

        Raises:
            OSError: there was no response in time.
        """
        async with asyncio.timeout(ANSWER_S_MAX), self._free:
            while True:
                idle = self._take_idle(url)
                exchange = idle or await connect(url, self._tls(), lambda head: len)
                try:
                    return await round_trip(exchange, method, path, headers, body)
                except ConnectionError:
                    # Retry if the connection was reused: the peer may have just closed
                    # it as idle.
                    if idle is None:
                        raise
                finally:
                    if exchange.is_reusable and not self._is_closed:
                        self._idle.append((url, exchange, True))
                    else:
                        exchange.close()

    def _take_idle(self, url: str) -> Exchange | None:
        for position in reversed(range(len(self._idle))):
            if self._idle[position][0] == url:
                return self._idle.pop(position)[1]
        return None

    def close_unused(self) -> None:
        """Close the connections that were idle since the previous call."""
        idle, self._idle = self._idle, []
        for url, exchange, was_used in idle:
            if was_used:
                self._idle.append((url, exchange, False))
            else:
                exchange.close()

    def close(self) -> None:
        """Close the idle connections, and the others when their requests end."""
        self._is_closed = True
        while self._idle:
            self._idle.pop()[1].close()
