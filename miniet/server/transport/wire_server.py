"""`WireServer`: serves the table of methods with `miniet.wire` and a `Port`.

Each connection has a `ClientProtocol`. It passes the client's bytes to a `Connection`
and writes the output of the `Connection` once per event loop iteration. The responses
of all calls that end in one iteration are therefore sent together.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from miniet.server.rpc.calls import MethodCalls, unknown_method
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.transport.clients import Clients
from miniet.server.transport.listening import Listening
from miniet.server.transport.port import Port
from miniet.server.transport.tls import Tls
from miniet.server.transport.wire_protocol import ClientProtocol, ServerContext
from miniet.wire import Limits

_LARGEST_REQUESTS_MAX: Final = 256
"""How many maximum-size requests a connection may hold in memory.

Up to half of these requests may be only partly received. That allowance is for Go's
client, which interleaves the frames of concurrent calls, so that all its large requests
are partly received at the same time.
"""


class WireServer:
    """Serves gRPC and HTTP/1.1 clients on one or more addresses.

    Args:
        call_metrics: counts of the calls; the server updates them.
        tls: as for `Port`.
        receive_bytes_max: largest message accepted from a client.
        max_concurrent_streams: most open calls of one connection.
        keepalive_min_time_s: shortest time between two pings of a client.
        keepalive_interval_s: idle time after which the server pings a client.
        keepalive_timeout_s: time to wait for the response to that ping.
    """

    def __init__(
        self,
        call_metrics: CallMetrics,
        *,
        tls: Tls | None,
        receive_bytes_max: int,
        max_concurrent_streams: int,
        keepalive_min_time_s: float,
        keepalive_interval_s: float,
        keepalive_timeout_s: float,
    ) -> None:
        self._port = Port(tls)
        self.clients = self._port.clients
        self._context = ServerContext(
            call_metrics=call_metrics,
            clients=self._port.clients,
            limits=Limits(
                concurrent_streams_max=max_concurrent_streams,
                message_bytes_max=receive_bytes_max,
                received_bytes_max=_LARGEST_REQUESTS_MAX * receive_bytes_max,
                ping_interval_min_s=keepalive_min_time_s,
            ),
            keepalive_interval_s=keepalive_interval_s,
            keepalive_timeout_s=keepalive_timeout_s,
            certificates_name_users=tls is not None and tls.client_cert_auth,
        )

    def take(self, listening: Iterable[Listening]) -> None:
        """Take over listening sockets; new connections wait until `start`."""
        self._port.take(listening)

    async def start(
        self,
        calls: Mapping[str, MethodCalls],
        http: Callable[[Clients], asyncio.Protocol],
    ) -> None:
        """Start to serve clients.

        Args:
            calls: the calls of each method, by path.
            http: as for `Port.start`.
        """
        context = self._context
        context.calls.update(calls)
        services = {path.split("/")[1] for path in context.calls}
        context.unknown = partial(unknown_method, services=services)
        self._port.start(http, partial(ClientProtocol, context))

    async def stop(self, grace_s: float) -> None:
        """Reject new calls, end streams, and give other calls `grace_s` seconds."""
        await self._port.stop(grace_s)

    async def end_streams(self) -> None:
        """End all open streaming calls; clients may begin new ones."""
        await self._port.end_streams()
