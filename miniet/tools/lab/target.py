"""`Target`: where an experiment runs, on its own servers or on a running server."""

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path

from miniet.client import ClientError, EtcdClient
from miniet.client.endpoint import has_scheme
from miniet.common.compiled import INTERPRETED_VARIABLE
from miniet.common.keys import prefix_range
from miniet.common.units import counted, size
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.real_etcd import release_of_binary
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.health import read_backend
from miniet.releases import Release
from miniet.server.errors import StartError
from miniet.tools.lab.errors import LabError

PREFIX = "miniet-lab/"
"""The prefix of the lab's keys on a running server."""
_INSTEAD = "pass an empty server or the path of an etcd binary as --target"
CATCH_UP_FLAG = "--snapshot-catchup-entries"
"""The flag for the number of entries that a truncation leaves in the raft log.

Older releases have another name for it.
"""
BYTE_LIMIT_FLAG = "--max-raft-log-bytes"
"""A flag that only miniet has."""
_OPTIONAL_FLAGS = (
    "--unsafe-no-fsync",
    "--enable-pprof",
    "--logger=zap",
    "--log-level=error",
)
_KEYS_TOTAL = "etcd_debugging_mvcc_keys_total"
_COUNTED_KEYS_MAX = 10_000
_CRASH_S_MAX = 1.0
"""Seconds to wait for a member to exit after a request has failed."""


@dataclass(frozen=True, slots=True)
class Setup:
    """The settings for the server of a variant."""

    name: str
    flags: Sequence[str] = ()
    """Flags shared by `miniet serve` and etcd, such as `--snapshot-count=500`.

    They use the names of the newest release.
    """
    emulate: str = ""
    """miniet's --emulate; empty to use the one in the lab's options."""
    members: int = field(default=1, kw_only=True)
    """The number of cluster members; set by the lab."""
    is_traced: bool = field(default=False, kw_only=True)
    """Whether to trace Python's memory, which makes puts much slower."""
    has_timeline: bool = field(default=True, kw_only=True)
    """Whether to take captures between the stages."""

    @property
    def is_plain(self) -> bool:
        """Whether the setup needs no flags or emulation, and so suits any server."""
        return not self.flags and not self.emulate


class Embedded:
    """Runs `miniet serve` as a child process for every member of every variant.

    The server runs with --unsafe-no-fsync, which speeds up the experiment and does not
    change its memory usage.
    """

    is_own = True

    def refusal(self, setup: Setup) -> str:
        return ""

    def start(
        self, setup: Setup, emulate: str, directory: Path
    ) -> AbstractContextManager[Servers]:
        flags = ["--unsafe-no-fsync", *setup.flags]
        if setup.is_traced:
            flags.append("--memory-trace")
        cluster = Cluster(
            setup.members,
            directory,
            emulate=setup.emulate or emulate,
            flags=flags,
            # Tracing needs Python's frames, which compiled code does not have.
            environment={INTERPRETED_VARIABLE: "1"},
            has_gates=False,
        )
        return _watched(cluster)


class Binary:
    """Runs a real etcd as a child process for every member of every variant.

    It enables heap profiles and, if the binary supports that, disables fsync.
    """

    is_own = True

    def __init__(self, path: str) -> None:
        self._path = path

    def refusal(self, setup: Setup) -> str:
        if setup.emulate:
            return f"--emulate={setup.emulate} applies only to miniet"
        if any(flag.startswith(BYTE_LIMIT_FLAG) for flag in setup.flags):
            return f"{BYTE_LIMIT_FLAG} applies only to miniet"
        release = self._release
        needs_flag = any(flag.startswith(CATCH_UP_FLAG) for flag in setup.flags)
        if needs_flag and release is not None and not release.catch_up_flag:
            return f"etcd {release.name} has no {CATCH_UP_FLAG} flag"
        return ""

    def start(
        self, setup: Setup, emulate: str, directory: Path
    ) -> AbstractContextManager[Servers]:
        cluster = Cluster(
            setup.members,
            directory,
            flags=(*self._optional_flags, *self.own_flags(setup)),
            command=(self._path,),
            has_gates=False,
        )
        return _watched(cluster)

    def own_flags(self, setup: Setup) -> Sequence[str]:
        """Return a setup's flags, renamed as this etcd release requires."""
        own = f"--{self._release.catch_up_flag}" if self._release else CATCH_UP_FLAG
        return [flag.replace(CATCH_UP_FLAG, own) for flag in setup.flags]

    @cached_property
    def _optional_flags(self) -> list[str]:
        """The optional flags that the binary accepts; its --help omits some."""
        run = partial(subprocess.run, capture_output=True, check=False)
        asked = (
            (flag, run([self._path, "--version", flag])) for flag in _OPTIONAL_FLAGS
        )
        return [flag for flag, done in asked if not done.returncode]

    @cached_property
    def _release(self) -> Release | None:
        """The release that the program reports; None if it reports none."""
        with suppress(StartError):
            return release_of_binary(self._path)
        return None


class Running:
    """An already running server, miniet or a real etcd, that holds no other data."""

    is_own = False

    def __init__(self, endpoint: str, pid: int | None) -> None:
        self._server = RunningServer(endpoint, pid)

    def refusal(self, setup: Setup) -> str:
        if setup.is_plain:
            return ""
        return f"{setup.name} needs flags that cannot be set on a running server"

    def check(self, backend_bytes: int) -> None:
        """Check, without writing, that the lab may add `backend_bytes` to the server.

        Raises:
            LabError: the server holds other keys, a member could reach its quota, or
                either is unknown.
            ClientError: the server stops responding.
        """
        with EtcdClient(self._server.endpoint) as client:
            _check_keys(client, self._server.pid)
            examined = client.status().header.member_id
            for member in client.members():
                is_remote = examined != member.ID and member.clientURLs
                url = member.clientURLs[0] if is_remote else self._server.endpoint
                _check_quota(url, member.ID, backend_bytes)

    def start(
        self, setup: Setup, emulate: str, directory: Path
    ) -> AbstractContextManager[Servers]:
        return nullcontext(self._server)


class RunningServer:
    """The server of `Running`; the lab neither stops nor starts it."""

    name = ""
    is_running = True

    def __init__(self, endpoint: str, pid: int | None) -> None:
        self.endpoint = endpoint
        self.pid = pid
        self.leader = self
        self.members = (self,)

    def restart(self) -> None:
        raise LabError("the lab cannot restart a server that it did not start")

    start = stop = restart


Target = Embedded | Binary | Running
"""Provides the servers of an experiment.

`is_own` is whether it starts a new cluster for each variant. `refusal` returns why it
cannot run a setup, or "". `start` raises `StartError` if a member does not start.
"""
Server = Member | RunningServer
Servers = Cluster | RunningServer


def _check_keys(client: EtcdClient, pid: int | None) -> None:
    first, end = prefix_range(PREFIX.encode())
    others = ((b"\0", first), (end, b"\0"))
    try:
        # To count a range, etcd visits each of its keys. So a large store is
        # recognized by its metric.
        total = EtcdServer.open(client, pid).metrics.integer(_KEYS_TOTAL)
        if total is None:
            raise ClientError("its /metrics cannot be read")
        count = total - client.range(first, end, count_only=True).count
        if count <= _COUNTED_KEYS_MAX:
            count = sum(client.range(*each, count_only=True).count for each in others)
    except ClientError as error:
        raise LabError(
            f"cannot check that {client.endpoint} holds no keys: {error}; {_INSTEAD}"
        ) from error
    if count:
        raise LabError(
            f"{client.endpoint} holds {counted(count, 'key')} outside {PREFIX}, and "
            f"an experiment could harm its clients; {_INSTEAD}"
        )


def _check_quota(url: str, member_id: int, backend_bytes: int) -> None:
    backend = None
    with suppress(ClientError), EtcdClient(url) as client:
        status = client.status()
        if status.header.member_id == member_id:
            backend = read_backend(client, status)
    if backend is None:
        raise LabError(f"cannot read the quota of member {member_id:x}; {_INSTEAD}")
    if 0 < backend.quota_bytes < backend_bytes + backend.size_bytes:
        raise LabError(
            f"the experiment adds up to {size(backend_bytes)} to the backend of {url}, "
            f"which has {size(backend.size_bytes)} and a quota of "
            f"{size(backend.quota_bytes)}; pass a smaller --scale, or raise the quota"
        )


@contextmanager
def _watched(cluster: Cluster) -> Iterator[Cluster]:
    """Run a cluster; if a member crashes under load, raise a `LabError` instead.

    It has the member's last output, which is more informative than the client's error.
    """
    with cluster:
        try:
            yield cluster
        except ClientError as error:
            for member in cluster.members:
                if member.has_crashed(_CRASH_S_MAX):
                    raise LabError(f"{member.name} is {member.state}") from error
            raise


def target_of(text: str, pid: int | None = None) -> Target:
    """Return the target for `--target`: `embedded`, the path of etcd, or an endpoint.

    Raises:
        LabError: there is no such program, or `pid` is given without an endpoint.
    """
    if text == "embedded" or (os.sep in text.rstrip("/") and not has_scheme(text)):
        if pid is not None:
            raise LabError(
                "--pid requires --target to be the endpoint of a running server"
            )
        if text == "embedded":
            return Embedded()
        path = shutil.which(text)
        if path is None:
            raise LabError(
                f"{text} is not executable; pass the path of an etcd binary as --target"
            )
        return Binary(path)
    return Running(text, pid)
