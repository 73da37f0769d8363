"""Starts the real etcds of an incident, and reads their memory from the outside."""

import os
import re
import socket
import subprocess
import urllib.request
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import cycle
from pathlib import Path

from benchmarks.workloads.http2 import TIMEOUT_S
from miniet.memory.process import read_process
from tests.support.binaries import find_binary
from tests.support.cgroup import Cgroup
from tests.support.served import eventually

from .plan import CAUSES, Plan

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
FORCED_COLLECTIONS = 2
_PORT_OFFSETS = cycle(range(20))


class ServerError(Exception):
    """A server is not installed, or has exited."""


def free_port() -> int:
    """Return a free port below the ephemeral range.

    The ephemeral ports can be used up by leaked connections.
    """
    base = 10000 + os.getpid() % 1000 * 20
    for _ in range(20):
        port = base + next(_PORT_OFFSETS)
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise ServerError(f"no free port from {base} to {base + 19}")


def wait_for(condition: Callable[[], object], what: str) -> None:
    """Poll until `condition` holds. A network error counts as "not yet"."""

    def holds() -> object:
        with suppress(OSError):
            return condition()
        return False

    if not eventually(holds, 2 * TIMEOUT_S, 0.2):
        raise TimeoutError(f"timed out waiting for {what}")


class Member:
    """One etcd process. Changes to its attributes apply at the next start."""

    def __init__(self, binary: str, name: str, folder: Path) -> None:
        self.name = name
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.peer_url = f"http://127.0.0.1:{free_port()}"
        self.data_dir = folder / name
        self.log = folder / f"{name}.log"
        self.environment: dict[str, str] = {}
        self.cgroup: Cgroup | None = None
        self.peak_bytes = 0
        """The highest RSS of this member's past processes, updated on stop or kill."""
        self.command = [
            binary,
            f"--name={name}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            "--enable-pprof",
            "--unsafe-no-fsync",
        ]

    def start(self) -> None:
        """Start the process with an empty log file, as a new container does."""
        command = [*(self.cgroup.enter if self.cgroup else ()), *self.command]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                command, env=self.environment, stdout=log, stderr=log
            )

    def is_healthy(self) -> bool:
        """Check /health; raise `ServerError` if the process has exited."""
        if self.process.poll() is not None:
            tail = self.log.read_text()[-300:]
            raise ServerError(f"etcd exited with {self.process.returncode}: {tail}")
        return b"true" in self.get("/health")

    def stop(self) -> None:
        """Shut down cleanly: without fsync, a kill can lose the end of the WAL."""
        self._note_peak()
        self.process.terminate()
        self.process.wait(TIMEOUT_S)

    def kill(self) -> None:
        """End the process immediately."""
        self._note_peak()
        self.process.kill()
        self.process.wait()

    def _note_peak(self) -> None:
        if self.process.poll() is None:
            self.peak_bytes = max(self.peak_bytes, self.status_bytes("VmHWM"))

    def get(self, path: str) -> bytes:
        """Fetch a page from the client port."""
        with HTTP.open(self.url + path, timeout=TIMEOUT_S) as response:
            return response.read()

    def metrics(self) -> dict[str, float]:
        """Return each metric, summed over its labels; 0 for one that is absent."""
        text, totals = self.get("/metrics").decode(), defaultdict[str, float](float)
        for name, value in re.findall(r"^(\w+)(?:{.*})? (\S+)$", text, re.M):
            totals[name] += float(value)
        return totals

    def collect_garbage(self) -> None:
        """Force two garbage collections, which also empty Go's buffer pools.

        This replaces a wait of four minutes for Go's periodic collections.
        """
        for _ in range(FORCED_COLLECTIONS):
            self.get("/debug/pprof/heap?gc=1")

    def status_bytes(self, field: str) -> int:
        """Return a size from /proc/PID/status, such as `VmRSS`."""
        text = Path(f"/proc/{self.process.pid}/status").read_text()
        return 1024 * sum(map(int, re.findall(rf"{field}:\s+(\d+)", text)))

    def mapped_bytes(self) -> int:
        """Return the resident size of the backend file."""
        path = self.data_dir / "member/snap/db"
        return read_process(self.process.pid, path).mapped_bytes or 0

    def snapshot_index(self) -> int:
        """Return the raft index of the latest snapshot on disk, or 0."""
        files = self.data_dir.glob("member/snap/*.snap")
        return max((int(file.stem[-16:], 16) for file in files), default=0)


def find_etcd(release: str) -> str:
    """Return the path of a release's binary; raise `ServerError` if it is missing."""
    binary = find_binary("etcd", release)
    if binary is None:
        raise ServerError(
            f"etcd {release} not found; run tests/conformance/api/install_etcd"
        )
    return binary


def configure_members(plan: Plan, folder: Path) -> list[Member]:
    """Return the members of a plan's cluster, not yet started."""
    binary = find_etcd(plan.release)
    members = [Member(binary, f"etcd-{n}", folder) for n in range(plan.members)]
    peers = ",".join(f"{member.name}={member.peer_url}" for member in members)
    # The election timeout must be long enough for a busy machine. etcd also derives its
    # request timeout from this value.
    election_ms = 2000 if plan.members == 1 else 5000
    for member in members:
        member.command += [
            f"--initial-cluster={peers}",
            f"--election-timeout={election_ms}",
            *plan.flags,
        ]
        if any(CAUSES[each.cause].is_slow for each in plan.planted):
            member.environment["GOMAXPROCS"] = "1"  # less CPU time per request
    members[0].environment |= plan.environment
    return members
