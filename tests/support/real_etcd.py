"""A real etcd of one member, for tests that compare with it."""

import json
import os
import signal
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from miniet.cluster.ports import free_ports
from miniet.embedded.hosting.process import Process
from tests.support.binaries import find_binary

START_SECONDS_MAX = 20.0

ETCD = find_binary("etcd", "3.4")
"""Path of the server's binary, None where there is none."""


class RealEtcd:
    """Runs etcd on free ports of the loopback address while the block lasts.

    `with RealEtcd(tmp_path / "data", "--snapshot-count", "50") as etcd: ...`
    leaves a block by `stop()`; what `kill()` has ended stays ended. Entering it
    again starts etcd on the same data directory and ports.
    """

    def __init__(
        self,
        data_dir: str | os.PathLike[str],
        *flags: str,
        binary: str | None = ETCD,
    ) -> None:
        client_port, peer_port = free_ports(2)
        self.data_dir = Path(data_dir)
        self.client_url = f"http://127.0.0.1:{client_port}"
        self.peer_url = f"http://127.0.0.1:{peer_port}"
        self.flags: Sequence[str] = flags
        self.environment: dict[str, str] = {}
        self._binary = binary
        self.log_path = self.data_dir.with_name(self.data_dir.name + ".log")
        self._process: Process | None = None

    def __enter__(self) -> Self:
        self.spawn()
        try:
            self.wait_healthy()
            # The startup's last raft entry can follow the first successful check.
            self._wait(self._has_cluster_version)
        except BaseException:
            self.kill()
            raise
        return self

    def spawn(self) -> None:
        """Start the process and wait for nothing."""
        assert self._binary is not None, "etcd is not on PATH"
        self.log_path.parent.mkdir(parents=True, exist_ok=True)
        command = [
            self._binary,
            "--name=test",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster=test={self.peer_url}",
            *self.flags,
        ]
        with open(self.log_path, "ab") as log:
            self._process = Process(
                command, os.getpgrp(), output=log, environment=self.environment
            )

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()

    @property
    def is_running(self) -> bool:
        """Whether it was started and has not been ended from here."""
        return self._process is not None

    @property
    def pid(self) -> int:
        """Id of the running process."""
        assert self._process is not None
        return self._process.pid

    def has_ended(self) -> bool:
        """Return whether the process has ended by itself."""
        return self._process is not None and not self._process.is_running

    def stop(self) -> None:
        """Ask etcd to end (SIGTERM) and wait; nothing if it has ended."""
        self._end(signal.SIGTERM)

    def kill(self) -> None:
        """End etcd as a crash would (SIGKILL); nothing if it has ended."""
        self._end(signal.SIGKILL)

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

    def _end(self, number: signal.Signals) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.end(number)

    def wait_healthy(self) -> None:
        """Wait until it serves clients; in a cluster, with a majority of the members.

        Raises:
            RuntimeError: it has ended, or does not in time.
        """
        self._wait(self._is_healthy)

    def _wait(self, is_ready: Callable[[], bool]) -> None:
        assert self._process is not None
        if not self._process.wait_until(is_ready, START_SECONDS_MAX):
            end = self.log_path.read_text(errors="replace")[-2000:]
            raise RuntimeError(f"etcd is not healthy; its log ends:\n{end}")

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
