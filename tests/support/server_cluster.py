"""Several servers in this process that are members of one cluster."""

import urllib.error
import urllib.request
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import MappingProxyType, TracebackType
from typing import Any, Self

import miniet
from miniet.embedded.cluster.ports import free_ports
from tests.support.api_client import ApiClient
from tests.support.served import wait_until

FAST = {"heartbeat_interval_ms": 20, "election_timeout_ms": 200}
"""Short raft timeouts, for a quick startup.

A slow fsync can exceed this election timeout, so raise it for several members.
"""


class ServerCluster:
    """Members `m1`, `m2`, ... with their data below `directory`, and a client each.

    others: names and peer URLs of initial members that are started elsewhere.
    """

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        others: Mapping[str, str] = MappingProxyType({}),
        **settings: Any,
    ) -> None:
        self._directory = directory
        self._settings = FAST | settings
        self.peer_urls = dict(others)
        self.servers: dict[str, miniet.Server] = {}
        self.clients: dict[str, ApiClient] = {}
        names = [f"m{number}" for number in range(1, size + 1)]
        for name, port in zip(names, free_ports(size), strict=True):
            self.peer_urls[name] = f"http://127.0.0.1:{port}"
        for name in names:
            self._add(name, "new")

    @property
    def initial_cluster(self) -> str:
        """The value for `--initial-cluster`."""
        return ",".join(f"{name}={url}" for name, url in self.peer_urls.items())

    def _add(self, name: str, state: str, **settings: Any) -> None:
        own = self.peer_urls[name]
        urls = {"listen_peer_urls": (own,), "initial_advertise_peer_urls": (own,)}
        config = miniet.Config(
            name=name,
            listen_client_urls=("http://127.0.0.1:0",),
            initial_cluster=self.initial_cluster,
            initial_cluster_state=state,
            **urls | self._settings | settings,
        )
        self.servers[name] = miniet.Server(self._directory / name, config=config)

    def start(self, names: Iterable[str]) -> None:
        """Start members concurrently, because a new cluster needs a quorum to serve."""
        with ThreadPoolExecutor() as pool:
            for _ in pool.map(lambda name: self.servers[name].start(), names):
                pass
        for name in names:
            self.clients[name] = ApiClient(self.servers[name].endpoint)

    def stop(self, name: str) -> None:
        """Stop one member."""
        self.clients.pop(name).close()
        self.servers[name].stop()

    def configure(self, name: str, **settings: Any) -> None:
        """Change the settings that a stopped member uses when it next starts."""
        self._add(name, "existing", **settings)

    def join(self, name: str, **settings: Any) -> None:
        """Start a new member, after `MemberAdd` of `peer_urls[name]`."""
        self._add(name, "existing", **settings)
        self.start([name])

    def __enter__(self) -> Self:
        self.start(self.servers)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        for client in self.clients.values():
            client.close()
        with ThreadPoolExecutor() as pool:
            for _ in pool.map(lambda server: server.stop(), self.servers.values()):
                pass

    def id_of(self, name: str) -> int:
        """Return the id of a running member."""
        member_id: int = self.clients[name].status().header.member_id
        return member_id

    def page(self, name: str, path: str) -> tuple[int, str]:
        """GET `path` from a running member, and return the HTTP status and body."""
        try:
            url = self.servers[name].client_urls[0] + path
            with urllib.request.urlopen(url, timeout=10) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def leader(self) -> str:
        """Wait until the running members agree on a leader; return its name."""
        names = {self.id_of(name): name for name in self.clients}
        leaders: set[int] = set()

        def agree() -> bool:
            leaders.clear()
            leaders.update(each.status().leader for each in self.clients.values())
            return len(leaders) == 1 and leaders <= names.keys()

        wait_until(agree, "the members agree on a leader")
        return names[leaders.pop()]

    def followers(self) -> list[str]:
        """Return the names of the running members that do not lead."""
        leader = self.leader()
        return [name for name in self.clients if name != leader]

    def hashes(self) -> set[int]:
        """Return the hashes of all running members at the highest revision."""
        revision = max(c.status().header.revision for c in self.clients.values())
        found = set()
        for client in self.clients.values():
            wait_until(
                lambda c=client: c.status().header.revision == revision,  # type: ignore[misc]
                "the member has caught up",
            )
            found.add(client.call("HashKV", revision=revision).hash)
        return found
