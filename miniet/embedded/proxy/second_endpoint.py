"""A second endpoint of a server: a proxy whose faults affect only its own clients."""

from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractContextManager,
    asynccontextmanager,
    closing,
    contextmanager,
)
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from miniet.embedded.proxy.gate_faults import GateFaults
from miniet.embedded.proxy.gates import Gates
from miniet.embedded.setup.own_clients import OwnClients
from miniet.server.errors import UnsupportedError

if TYPE_CHECKING:
    from miniet.client.etcd import EtcdClient

_ANY_PORT = 0
# The value 0 starts the proxy in a process group of its own. No `ProcessGroup` is
# needed to kill the proxy, because it exits by itself when this process does.
_OWN_PROCESS_GROUP = 0


@contextmanager
def proxy(url: str, clients: OwnClients) -> Iterator[tuple[str, GateFaults]]:
    """Forward a free port to a client URL; yield the proxy's URL and its faults."""
    target = urlsplit(url)
    if target.scheme == "unix" or not (target.hostname and target.port):
        raise UnsupportedError(f"second_endpoint() needs a TCP port, not {url}")
    ports = {_ANY_PORT: target.port}
    with (
        closing(Gates({}, _OWN_PROCESS_GROUP, ports, target.hostname)) as gates,
        clients.behind_proxy() as own,
        closing(GateFaults(gates, _ANY_PORT, target.port, own)) as faults,
    ):
        yield f"{target.scheme}://127.0.0.1:{gates.call(_ANY_PORT, 'port')}", faults


class _Endpoint:
    def __init__(self, url: str, faults: GateFaults) -> None:
        self.url = url
        self.endpoint = url.partition("://")[2]
        self.host, _, port = self.endpoint.partition(":")
        self.port = int(port)
        self._faults = faults

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.endpoint}>"

    def client(
        self, user: str | None = None, password: str | None = None
    ) -> "EtcdClient":
        """Return a client that connects through this endpoint; see `Server.client`."""
        return self._faults.clients.get(self.url, user, password)


class SecondEndpoint(_Endpoint):
    """The value of `with etcd.second_endpoint()`.

    endpoint, host, port, url: where to connect a client.
    """

    def unreachable(self) -> AbstractContextManager[None]:
        """Drop this endpoint's connections; see `Server.unreachable`."""
        return self._faults.unreachable()

    def black_hole(self) -> AbstractContextManager[None]:
        """Silence this endpoint's connections; see `Server.black_hole`."""
        return self._faults.black_hole()

    def drop_connections(self) -> None:
        """Drop this endpoint's connections once; see `Server.drop_connections`."""
        self._faults.drop_connections()

    def _lookup_port(self) -> int:
        return self._faults.lookup_port


class AsyncSecondEndpoint(_Endpoint):
    """The value of `async with etcd.second_endpoint()`; see `SecondEndpoint`."""

    @asynccontextmanager
    async def unreachable(self) -> AsyncIterator[None]:
        """Drop this endpoint's connections; see `Server.unreachable`."""
        with self._faults.unreachable():
            yield

    @asynccontextmanager
    async def black_hole(self) -> AsyncIterator[None]:
        """Silence this endpoint's connections; see `Server.black_hole`."""
        with self._faults.black_hole():
            yield

    async def drop_connections(self) -> None:
        """Drop this endpoint's connections once; see `Server.drop_connections`."""
        self._faults.drop_connections()
