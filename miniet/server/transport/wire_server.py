"""`WireServer`: serves the table of methods with `miniet.wire`.

Each connection has a `ClientProtocol`. It passes the client's bytes to a `Connection`
and writes the output of the `Connection` once per event loop iteration. The responses
of all calls that end in one iteration are therefore sent together.
"""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from miniet.server.rpc.calls import MethodCalls, unknown_method
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.settings.config import Config
from miniet.server.transport.clients import Clients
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


class WireServer(Port):
    """Serves gRPC and HTTP/1.1 clients on one or more addresses.

    Args:
        call_metrics: counts of the calls; the server updates them.
        tls: as for `Port`.
    """

    def __init__(
        self, config: Config, call_metrics: CallMetrics, tls: Tls | None
    ) -> None:
        super().__init__(tls)
        interval_s, timeout_s = config.keepalive_s
        self._context = ServerContext(
            call_metrics=call_metrics,
            clients=self.clients,
            limits=Limits(
                concurrent_streams_max=config.max_concurrent_streams,
                message_bytes_max=config.receive_bytes_max,
                received_bytes_max=_LARGEST_REQUESTS_MAX * config.receive_bytes_max,
                ping_interval_min_s=config.ping_interval_min_s,
            ),
            keepalive_interval_s=interval_s,
            keepalive_timeout_s=timeout_s,
            certificates_name_users=tls is not None and tls.client_cert_auth,
        )

    def serve(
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
        self.start(http, partial(ClientProtocol, context))
