"""Runs miniet, etcd and benchmark clients as separate processes."""

import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc
from google.protobuf.message import Message

from miniet.client import EtcdClient
from miniet.common.compiled import INTERPRETED_VARIABLE
from miniet.embedded.cluster.ports import free_ports
from miniet.embedded.processes.process import Process
from miniet.pb import rpc_pb2

ANSWER_TIMEOUT_S = 60.0

KEYS_PER_TXN = 100
VALUE_BYTES = 256

ETCD_3_6 = Path.home() / ".cache/miniet/etcd/3.6.14/etcd"
ETCD_3_7 = Path.home() / ".cache/miniet/etcd/3.7.1/etcd"

CURRENT_TARGETS = ("miniet", "miniet_interpreted", "etcd_3_6", "etcd_3_7")
"""Compiled and interpreted miniet, and the current etcd releases."""

# -P selects the installed miniet, which may be compiled, instead of the source in the
# working directory.
_MINIET = [sys.executable, "-P", "-m", "miniet", "serve"]
_INTERPRETED = ["env", f"{INTERPRETED_VARIABLE}=1", *_MINIET]
_PROGRAMS = {
    "miniet": _MINIET,
    "miniet_interpreted": _INTERPRETED,
    "miniet_traced": [*_INTERPRETED, "--memory-trace"],
    "etcd": [shutil.which("etcd") or "etcd"],
    "etcd_3_6": [str(ETCD_3_6)],
    "etcd_3_7": [str(ETCD_3_7)],
}


@dataclass(slots=True, frozen=True)
class Running:
    """A server process that has started, but may not be ready for requests yet."""

    pid: int
    endpoint: str
    directory: Path
    """A directory for the load generators' files. It contains the data directory."""

    def resident_bytes(self, kind: str = "VmRSS") -> int:
        """Return a memory size from /proc/PID/status, in bytes.

        Args:
            kind: `VmRSS` for the whole RSS, including the mapped backend; `RssAnon`
                for anonymous pages; `RssFile` for file pages; `VmHWM` for peak RSS.
        """
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith(f"{kind}:"):
                return int(line.split()[1]) * 1024
        raise OSError(f"process {self.pid} has no {kind}")

    def cpu_s(self) -> float:
        """Return the user plus system CPU time that the process has used."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def is_installed(target: str) -> bool:
    """Return whether the program of a target exists."""
    return shutil.which(_PROGRAMS[target][0]) is not None


@contextmanager
def running(target: str, directory: Path) -> Iterator[Running]:
    """Start `target` on a data directory; stop it when the block is left."""
    with running_members(target, directory, 1) as (server,):
        yield server


@contextmanager
def running_members(
    target: str, directory: Path, count: int
) -> Iterator[list[Running]]:
    """Start `count` members of one cluster, each on a directory of its own."""
    ports = free_ports(2 * count)
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    peers = ",".join(f"m{number}={urls[count + number]}" for number in range(count))
    with ExitStack() as stack:
        yield [
            stack.enter_context(
                _started(
                    target,
                    directory if count == 1 else directory.with_name(f"m{number}"),
                    ports[number],
                    f"--name=m{number}",
                    f"--listen-peer-urls={urls[count + number]}",
                    f"--initial-advertise-peer-urls={urls[count + number]}",
                    f"--initial-cluster={peers}",
                )
            )
            for number in range(count)
        ]


@contextmanager
def _started(
    target: str, directory: Path, client_port: int, *flags: str
) -> Iterator[Running]:
    client = f"http://127.0.0.1:{client_port}"
    command = [
        *_PROGRAMS[target],
        f"--data-dir={directory}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        *flags,
    ]
    # Allow bytecode caching, as in a normal installation.
    environment = {"PYTHONDONTWRITEBYTECODE": ""}
    with open(f"{directory}.log", "wb") as log:
        process = Process(command, os.getpgrp(), output=log, environment=environment)
    try:
        yield Running(process.pid, f"127.0.0.1:{client_port}", directory.parent)
    finally:
        process.end()


def first_put(endpoint: str) -> None:
    """Put one key as soon as the server accepts connections."""
    first_answer(endpoint, "KV/Put", rpc_pb2.PutRequest(key=b"first", value=b"put"))


def first_answer(endpoint: str, method: str, request: Message) -> None:
    """Wait until the server accepts connections, then make one unary call."""
    # Poll the port directly, because gRPC waits at least 100 ms between attempts.
    host, _, port = endpoint.rpartition(":")
    deadline_s = time.monotonic() + ANSWER_TIMEOUT_S
    while True:
        try:
            socket.create_connection((host, int(port))).close()
            break
        except ConnectionRefusedError:
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.001)
    with grpc.insecure_channel(endpoint) as channel:
        call = channel.unary_unary(f"/etcdserverpb.{method}")
        call(request.SerializeToString(), timeout=ANSWER_TIMEOUT_S)


def key(number: int) -> bytes:
    """Return a key of 16 bytes."""
    return b"key-%012d" % number


def fill(
    client: EtcdClient, begin: int, end: int, value_bytes: int = VALUE_BYTES
) -> None:
    """Put the keys numbered from `begin` to `end - 1`, in txns of 100 keys."""
    value = bytes(value_bytes)
    client.attach_all(
        (0, [(key(number), value) for number in range(first, first + KEYS_PER_TXN)])
        for first in range(begin, end, KEYS_PER_TXN)
    )


def run_clients(
    server: Running, connections: int, clients: int, puts: int
) -> dict[str, float]:
    """Run `clients.py` and return what it measured: per_s, p50_ms, p99_ms."""
    command = [
        sys.executable,
        str(Path(__file__).with_name("clients.py")),
        server.endpoint,
        *map(str, (connections, clients, puts)),
    ]
    finished = subprocess.run(command, check=True, stdout=subprocess.PIPE)
    figures: dict[str, float] = json.loads(finished.stdout)
    return figures
