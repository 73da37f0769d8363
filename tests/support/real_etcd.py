"""A real single-member etcd, for tests that compare miniet with etcd."""

import json
import os
import signal
import urllib.request
from contextlib import suppress
from subprocess import TimeoutExpired
from typing import Any

from miniet.embedded.cluster.ports import free_ports
from tests.support.binaries import find_binary
from tests.support.served import Served

ETCD = find_binary("etcd", "3.4")
"""The path of the etcd 3.4 binary, or None if it is not installed."""


class RealEtcd(Served):
    """A `Served` whose program is etcd. Leaving the block stops it cleanly."""

    working_directory = None

    def __init__(
        self,
        data_dir: str | os.PathLike[str],
        *flags: str,
        binary: str | None = ETCD,
    ) -> None:
        super().__init__(data_dir, *flags)
        self.client_url = f"http://{self.endpoint}"
        self.peer_url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self._binary = binary

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self, number: int = signal.SIGTERM) -> int | None:
        """Like `Served.stop`, but accept an etcd that has ended, is paused or hangs."""
        if self.is_running and not self.has_ended():
            self.signal(signal.SIGCONT)
            with suppress(TimeoutExpired):
                return super().stop(number)
        self.kill()
        return None

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Call the JSON gateway: `post("/v3/kv/put", {"key": ..., "value": ...})`.

        Keys and values are base64, as in the gateway.
        """
        request = urllib.request.Request(
            self.client_url + path, json.dumps(body).encode(), method="POST"
        )
        with urllib.request.urlopen(request, timeout=10) as response:
            reply: dict[str, Any] = json.load(response)
        return reply

    def wait_healthy(self) -> None:
        """Wait until it serves clients, which in a cluster needs a quorum."""
        self._wait(self._is_healthy)

    def _command(self) -> list[str]:
        assert self._binary is not None, "etcd is not on PATH"
        return [self._binary]

    def _arguments(self) -> list[str]:
        return [
            "--name=test",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster=test={self.peer_url}",
        ]

    def _is_ready(self) -> bool:
        # The startup's last raft entry can follow the first successful health check.
        return self._is_healthy() and self._has_cluster_version()

    def _is_healthy(self) -> bool:
        return self._page("health").get("health") == "true"

    def _has_cluster_version(self) -> bool:
        return self._page("version").get("etcdcluster") not in (None, "not_decided")

    def _page(self, name: str) -> dict[str, Any]:
        url = f"{self.client_url}/{name}"
        try:
            with urllib.request.urlopen(url, timeout=1) as reply:
                return dict(json.load(reply))
        except OSError:  # refused, reset, or "unhealthy" as status 503
            return {}
