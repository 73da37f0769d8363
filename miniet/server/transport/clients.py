"""`Clients`: a port's open connections, their limit, and their shutdown."""

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol

from miniet.common.terminal import get_logger
from miniet.wire.token_bucket import TokenBucket

logger = get_logger(__name__)

LOG_LINES_BURST: Final = 20
"""Most log lines about closed connections that a port writes in a burst. After the
burst, the port writes one line per second."""
_ENDING_S_MAX: Final = 0.1
"""Time for a cancelled stream to send its status."""


class Client(Protocol):
    """One connection, of any protocol."""

    @property
    def call_count(self) -> int:
        """Number of requests whose response is not yet completely sent."""
        ...

    def drain(self) -> None:
        """Accept no new calls; end endless ones (e.g. watches), let others finish."""
        ...

    def end_streams(self) -> None:
        """End the streaming and endless calls; the client may start new ones."""
        ...

    def close(self) -> None:
        """Close the connection when everything written has been sent."""
        ...

    def abort(self) -> None:
        """Close the connection now."""
        ...


def peer_of(transport: asyncio.BaseTransport) -> str:
    """Return the client's address, `host:port`; empty once the socket is closed."""
    address = transport.get_extra_info("peername")
    if not address:
        return ""
    host, port = address[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def uses_tls(transport: asyncio.BaseTransport) -> bool:
    """Return whether a connection is encrypted."""
    return transport.get_extra_info("ssl_object") is not None


def common_name_of(transport: asyncio.BaseTransport) -> str:
    """Return the client certificate's common name (CN), or an empty string."""
    certificate = transport.get_extra_info("peercert") or {}
    names = dict(pair for part in certificate.get("subject", ()) for pair in part)
    return str(names.get("commonName", ""))


class Clients:
    """The open connections of a port.

    Args:
        count_max: most concurrent connections; `admit` rejects any more.
    """

    def __init__(self, count_max: int) -> None:
        self.is_refusing = False
        """Whether `admit` rejects every connection."""
        self.defer: Callable[[Callable[[], None]], None] | None = None
        """If set, new connections are not served immediately. For each connection, this
        hook receives a function to call when serving should start."""
        self.has_admitted = False
        """Whether any client has connected."""
        self._count_max = count_max
        self._open: set[Client] = set()
        self._with_tls: set[Client] = set()
        # During shutdown, set whenever a call ends or a client disconnects; otherwise
        # None.
        self._changed: asyncio.Event | None = None
        self._log_lines = TokenBucket(LOG_LINES_BURST, 1.0)
        self._unlogged_count = 0

    @property
    def count(self) -> int:
        """The number of open connections."""
        return len(self._open)

    @property
    def tls_count(self) -> int:
        """The number of open connections that use TLS."""
        return len(self._with_tls)

    def connections(self) -> list[Client]:
        """Return the open connections."""
        return list(self._open)

    def admit(self, client: Client, *, has_tls: bool = False) -> bool:
        """Add a client; return False if it is rejected and must be closed."""
        if self.is_refusing or len(self._open) >= self._count_max:
            return False
        self._open.add(client)
        if has_tls:
            self._with_tls.add(client)
        self.has_admitted = True
        return True

    def forget(self, client: Client) -> None:
        """Remove a disconnected client; do nothing if it was not admitted."""
        self._open.discard(client)
        self._with_tls.discard(client)
        self.changed()

    def log_closure(
        self,
        peer: object,
        reason: str,
        error: BaseException | None = None,
        verb: str = "closed",
    ) -> None:
        """Log why the server closes a connection, at a bounded rate.

        Args:
            error: the server's own failure, if that is the cause.
        """
        if not self._log_lines.spend(asyncio.get_running_loop().time()):
            self._unlogged_count += 1
            return
        count, self._unlogged_count = self._unlogged_count, 0
        logger.log(
            logging.WARNING if error is None else logging.ERROR,
            "%s connection client=%s error=%r%s",
            verb,
            peer,
            reason,
            f" unlogged-closures={count}" if count else "",
            exc_info=error,
        )

    def changed(self) -> None:
        """Wake a waiting shutdown, because a call or a connection has ended."""
        if self._changed is not None:
            self._changed.set()

    def end_streams(self) -> None:
        """End all open streaming calls; clients may begin new ones."""
        for client in list(self._open):
            client.end_streams()

    async def drop(self) -> None:
        """Abort all connections."""
        for client in list(self._open):
            client.abort()
        # Transports close their sockets in the next event loop iteration.
        await sleep(0)

    async def leave(self, grace_s: float) -> None:
        """Close all connections.

        Endless calls end immediately, and the others get `grace_s` seconds to
        finish and to send their responses.
        """
        clients, loop = self._open, asyncio.get_running_loop()
        deadline_s = loop.time() + grace_s
        for client in list(clients):
            client.drain()
        await self._wait(self._is_idle, grace_s)
        if not self._is_idle():
            self.end_streams()
            await self._wait(self._is_idle, _ENDING_S_MAX)
        for client in list(clients):
            client.close()
        left_s = max(deadline_s - loop.time(), _ENDING_S_MAX)
        await self._wait(lambda: not clients, left_s)
        for client in list(clients):
            client.abort()

    def _is_idle(self) -> bool:
        return not any(client.call_count for client in self._open)

    async def _wait(self, claim: Callable[[], bool], seconds_max: float) -> None:
        """Wait until `claim()` is true, for at most `seconds_max`."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._wait_change(claim), seconds_max)

    async def _wait_change(self, claim: Callable[[], bool]) -> None:
        changed = self._changed = asyncio.Event()
        while not claim():
            changed.clear()
            await changed.wait()
