"""`OwnClients`: the clients that `client()` returns for one server or member."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from miniet.embedded.setup.preload import restore_unloaded
from miniet.embedded.setup.security import Certificates, Users

if TYPE_CHECKING:
    from miniet.client.etcd import SharedClient


class Disconnects(NamedTuple):
    """How often a server in a child process has called `OwnClients.disconnect`."""

    total: int = 0
    outages: int = 0


class OwnClients:
    """Caches the clients that `client()` returns, one per URL and login.

    The clients live in the test's process, even if the server is in a child process.

    had_outage: whether connections were refused since the last `wait_out_backoff`.
    is_silenced: whether the clients connect through a proxy that is currently holding
        back all traffic (`black_hole`).
    """

    are_local = True
    """Whether the clients are in this process. False in a server's child process, where
    this object is only a stand-in for the parent's clients."""

    def __init__(self, users: Users, certificates: Certificates | None) -> None:
        self._users = users
        self._certificates = certificates
        self._clients: dict[tuple[str, tuple[str, str], type], SharedClient] = {}
        self._proxied: list[OwnClients] = []
        # The `close` functions of old connections that `_detach` left open.
        self._detached: list[Callable[[], None]] = []
        self.had_outage = self.is_silenced = False

    @contextmanager
    def behind_proxy(self) -> Iterator["OwnClients"]:
        """Yield a separate set of clients for a proxy in front of this server.

        Calling `disconnect` on this object also disconnects the yielded clients.
        """
        self._proxied.append(clients := OwnClients(self._users, self._certificates))
        try:
            yield clients
        finally:
            self._proxied.remove(clients)
            clients.disconnect()

    def get(self, url: str, user: str | None, password: str | None) -> "SharedClient":
        """Return the client of a user; see `Server.client`."""
        restore_unloaded()
        # Imported here because it loads grpcio.
        from miniet.client.credentials import Credentials
        from miniet.client.etcd import SharedClient

        login = self._users.login(user, password)
        # The class is part of the cache key, because a mock may have reloaded its
        # module.
        key = url, login, SharedClient
        if key not in self._clients:
            own = self._certificates
            credentials = Credentials(
                cacert=own.ca if own else "",
                cert=own.cert if own else "",
                key=own.key if own else "",
                # Skip verification if the server uses a user-supplied certificate
                # instead of a generated one. The server is trusted, because this
                # program started it.
                insecure_skip_tls_verify=not own and url.startswith("https:"),
                user=login[0],
                password=login[1],
            )
            self._clients[key] = SharedClient(url, credentials=credentials)
        return self._clients[key]

    def disconnect(self, is_outage: bool = False) -> None:
        """Make the clients reconnect without waiting for gRPC's backoff."""
        self.had_outage |= is_outage
        for client in [*self._clients.values()]:
            client.close()
        detached, self._detached = self._detached, []
        for close in detached:
            close()
        for clients in [*self._proxied]:
            if clients.is_silenced:
                clients._detach()
            else:
                clients.disconnect(is_outage)

    def _detach(self) -> None:
        """Give new calls a new connection; old calls go on until `disconnect`."""
        self._detached += [client.detach() for client in [*self._clients.values()]]

    def wait_out_backoff(self, url: str) -> None:
        """After an outage, wait until grpcio's reconnect backoff has ended.

        Other grpcio clients in this process share that backoff, and fail until it ends.
        """
        if self.had_outage and url.startswith("http:") and "grpc" in sys.modules:
            from miniet.client.channel import wait_out_backoff
            from miniet.client.endpoint import Endpoint

            wait_out_backoff(Endpoint.parse(url))
        self.had_outage = False
