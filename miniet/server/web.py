"""`Web`: the HTTP/1.1 side of a member: status pages and the JSON gateway.

Most servers never have an HTTP/1.1 client, so `MemberServer` imports this module only
when the first one connects.
"""

from collections.abc import Mapping

from miniet.server.gateway.gateway import Gateway
from miniet.server.gateway.paths import OLD_PREFIX, PREFIX
from miniet.server.http.access import Access
from miniet.server.http.pages import StatusPages
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.driver import Driver
from miniet.server.member.memory import MemoryReader
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config
from miniet.server.transport.clients import Clients
from miniet.server.transport.http_protocol import HttpProtocol


class Web:
    """Holds a member's HTTP routes, and creates a protocol object for each client.

    Args:
        calls: the calls of each method, by gRPC path; shared with the gRPC transport.
    """

    def __init__(
        self,
        config: Config,
        member: BuiltMember,
        driver: Driver,
        durations: Durations,
        memory: MemoryReader,
        calls: Mapping[str, MethodCalls],
    ) -> None:
        pages = StatusPages(
            member,
            driver,
            durations,
            memory,
            extensive=config.metrics == "extensive",
            gates=config.gates,
            keeps_removed_metrics=not config.emulates_exactly,
        )

        def rejects_names(path: str) -> bool:
            """Return whether `path` rejects client certificates with a common name.

            With authentication enabled, the common name would identify the user. The
            JSON gateway cannot pass that user on to the gRPC handlers.
            """
            return (
                config.client_cert_auth
                and config.enable_grpc_gateway
                and member.engine.auth.is_enabled
                and path.startswith((PREFIX, OLD_PREFIX))
            )

        self._access = Access(config.cors, config.allowed_hosts, rejects_names)
        self._status_routes = self._client_routes = pages.routes()
        if config.enable_grpc_gateway:
            exact = config.release if config.emulates_exactly else None
            gateway = Gateway(
                calls, config.receive_bytes_max, config.max_txn_ops, exact
            )
            self._client_routes = {**self._status_routes, **gateway.routes()}

    def serve(self, clients: Clients, *, only_status: bool) -> HttpProtocol:
        """Create the protocol object for a new client.

        Args:
            only_status: serve only the status pages, without the CORS and host checks.
        """
        if only_status:
            return HttpProtocol(clients, self._status_routes)
        return HttpProtocol(clients, self._client_routes, self._access)
