"""Finds the process of a real etcd, and reads its details from /proc.

The process is identified by its listening address and by the start time that `/metrics`
reports. With a proxy, or a published port of a container, another process listens on
the address. Then only the start time identifies it, provided that no other etcd has the
same one.
"""

import os
import socket
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Self

from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError
from miniet.memory.process import LISTEN
from miniet.probe.flags import Form, Settings
from miniet.probe.host_files import LOCAL, PROC, HostFiles
from miniet.probe.metrics import START_JITTER_S
from miniet.probe.sockets import tcp_sockets

POD_VARIABLE = "KUBERNETES_SERVICE_HOST"
"""An environment variable that the kubelet sets in every container."""
_PROC = Path(PROC)
_BACKEND = "/member/snap/db"
_ANY_ADDRESS = {"0.0.0.0", "::"}
_SAME_S = 0.05
"""Start times that differ by fewer seconds than this belong to the same process. Their
resolution is a hundredth of a second."""


@dataclass(frozen=True, slots=True)
class EtcdProcess:
    """An etcd process on this machine, or in the collector's copy of a host."""

    pid: int
    words: tuple[str, ...] = field(default=(), repr=False)
    """The command line, without the program. It may hold passwords."""
    variables: Mapping[str, str] | None = field(default=None, repr=False)
    """The environment; None if the process belongs to another user."""
    backend_path: str | None = None
    """Path of the mapped backend file; None if the process belongs to another user."""
    program: str = ""
    """Name of the program: `etcd`, or one that embeds it, such as `k3s-server`."""
    node: HostFiles = field(default=LOCAL, repr=False, compare=False)

    @classmethod
    def read(cls, pid: int, node: HostFiles = LOCAL) -> Self:
        """Read a process's command line, environment and backend path from /proc.

        Raises:
            ClientError: the process does not exist, or has no backend file open.
        """
        folder = PROC / str(pid)
        try:
            words = tuple(_words(node.read(folder / "cmdline"))[1:])
            program = _printable(node.read(folder / "comm")).strip()
        except OSError as error:
            raise ClientError(
                f"process {pid} cannot be read: {error.strerror}"
            ) from error
        try:
            maps = _printable(node.read(folder / "maps")).splitlines()
            paths = [line.partition("/")[2] for line in maps if line.endswith(_BACKEND)]
            if not paths:
                raise ClientError(
                    f"process {pid} is not etcd: it has no {_BACKEND[1:]} file open; "
                    "check --pid"
                )
            variables = dict(
                text.partition("=")[::2]
                for text in _words(node.read(folder / "environ"))
            )
        except OSError:  # another user's process shows only its command line
            return cls(pid, words, program=program, node=node)
        return cls(pid, words, variables, f"/{paths[0]}", program, node)

    @property
    def folder(self) -> PurePosixPath:
        """The directory of the process in `/proc`."""
        return PROC / str(self.pid)

    def outside(self, path: str) -> PurePosixPath:
        """Translate a path of the process for access from outside its container."""
        is_absolute = path.startswith("/")
        return self.folder / ("root" if is_absolute else "cwd") / path.lstrip("/")

    def listens_on(self, port: int) -> bool | None:
        """Return whether this process listens on `port`; None if that is unknown."""
        try:
            return bool(self._hosts_at(port))
        except OSError:
            return None

    def serves(self, endpoint: Endpoint) -> bool | None:
        """Return whether local connections to `endpoint` reach this process directly.

        Returns:
            None if that is unknown; False if they reach it through a proxy.
        """
        try:
            hosts = self._hosts_at(endpoint.port)
            own, theirs = (
                self.node.link(at / "ns/net") for at in (PROC / "self", self.folder)
            )
        except OSError:
            return None
        return own == theirs and bool(
            hosts & (_ANY_ADDRESS | _local_addresses(endpoint.host))
        )

    def _hosts_at(self, port: int) -> set[str]:
        opened = set(self.node.links(self.folder / "fd"))
        return {
            each.local_host
            for each in tcp_sockets(self.node, self.pid, LISTEN, [port])
            if f"socket:[{each.inode}]" in opened
        }

    def settings(self) -> Settings:
        """Read the flags from the command line, the environment or the config file."""
        settings = Settings.read(self.words, self.variables, self.read_text)
        if path := settings.config_file:
            settings = replace(settings, config_file=self.absolute(path))
        settings = settings.of_program(self.program)
        if settings.embedded_in and self.data_dir:  # k3s writes its settings to a file
            generated = Settings.of_file(self.read_text(f"{self.data_dir}/config"))
            if generated.is_whole:
                forms = dict.fromkeys(generated.values, Form.REPORTED)
                return replace(generated, forms=forms, embedded_in=self.program)
        return settings

    def read_text(self, path: str) -> str | None:
        """Return the text of a file in the process's container; None if unreadable.

        Args:
            path: a path on the process's command line; may be relative to the directory
                in which the process was started.
        """
        try:
            return _printable(self.node.read(self.outside(path)))
        except OSError:
            return None

    def absolute(self, path: str) -> str:
        """Resolve a path against the process's working directory, if that is known."""
        try:
            return os.path.join(self.node.link(self.folder / "cwd"), path)
        except OSError:
            return path

    @property
    def data_dir(self) -> str:
        """The data directory as the process sees it; empty if it is unknown."""
        return (self.backend_path or "").removesuffix(_BACKEND)

    @property
    def snap_directory(self) -> Path | None:
        """Directory of the backend and the snapshots; None if it cannot be read."""
        if self.backend_path is None:
            return None
        path = Path(self.outside(self.backend_path))
        return path.parent if os.access(path, os.R_OK) else None

    @property
    def wal_path(self) -> str | None:
        """Path of an open WAL segment as the process sees it; None if unknown."""
        try:
            opened = self.node.links(self.folder / "fd")
        except OSError:
            return None
        return next((path for path in opened if path.endswith(".wal")), None)

    @property
    def wal_directory(self) -> Path | None:
        """The WAL directory, even with `--wal-dir`; None if it cannot be read."""
        path = self.wal_path
        return Path(self.outside(path)).parent if path else None


def find_process(
    endpoint: Endpoint, started_s: float | None, pid: int | None = None
) -> EtcdProcess | None:
    """Find the process of a server.

    Args:
        started_s: start time that the server reports, in seconds since 1970; None if it
            reports none.
        pid: the process ID that the user passed, if any.
    Returns:
        None if the process is on another machine, or hidden from this user.
    Raises:
        ClientError: `pid` is not an etcd, or is certainly a different etcd.
    """
    if pid is not None:
        return _checked(EtcdProcess.read(pid), endpoint, started_s)
    is_here = endpoint.is_local or _local_addresses(endpoint.host)
    return _search(endpoint, started_s) if is_here else None


def _checked(
    process: EtcdProcess, endpoint: Endpoint, started_s: float | None
) -> EtcdProcess:
    """Return `process`, or raise if it is certainly not the server at `endpoint`."""
    message = f"process {process.pid} is not the server at {endpoint.address}"
    if _start_gap_s(process.pid, started_s) >= START_JITTER_S:
        raise ClientError(message)
    if process.serves(endpoint) is False:
        # The process may be behind a proxy, so reject it only if another etcd listens
        # at the endpoint.
        other = _search(endpoint, started_s)
        if other is not None and other.serves(endpoint):
            raise ClientError(
                f"{message}: process {other.pid} is listening on that port"
            )
    return process


def _search(endpoint: Endpoint, started_s: float | None) -> EtcdProcess | None:
    """Find the local etcd process that serves `endpoint`; None if there is none.

    Only processes whose start time matches `started_s` are considered. If none of them
    listens at `endpoint`, as behind a proxy, choose the one whose start time is closest
    to `started_s`. Return None if two are equally close.
    """
    found = list(_etcds(started_s))
    if serving := next((each for each in found if each.serves(endpoint)), None):
        return serving
    if started_s is None or not found:
        return None
    gaps = [_start_gap_s(each.pid, started_s) for each in found]
    return found[gaps.index(min(gaps))] if gaps.count(min(gaps)) == 1 else None


def start_of(pid: int, booted_s: float | None = None) -> float | None:
    """Return the start time of a process in seconds since 1970; None if unknown.

    `/metrics` computes this time in the same way: the boot time, plus the time from
    boot to the start of the process.

    Args:
        booted_s: the boot time, if it was already read.
    """
    try:
        stat = (_PROC / str(pid) / "stat").read_text()
        booted_s = booted_s or _boot_time_s()
    except OSError:
        return None
    # Skip the process name in brackets, which may hold any text. starttime is field 22.
    ticks = int(stat.rpartition(")")[2].split()[19])
    return booted_s + ticks / os.sysconf("SC_CLK_TCK")


def exact_start_of(pid: int) -> float | None:
    """Return a process's start time precisely enough to compare with file times.

    `start_of` can be a second early, because it uses the rounded boot time.
    """
    return start_of(pid, time.time() - time.clock_gettime(time.CLOCK_BOOTTIME))


def _boot_time_s() -> int:
    return int((_PROC / "stat").read_text().partition("\nbtime ")[2].split()[0])


def _etcds(started_s: float | None) -> Iterator[EtcdProcess]:
    """Yield the etcd processes on this machine that were started at `started_s`."""
    try:
        booted_s = _boot_time_s()
    except OSError:  # not Linux
        return
    for folder in _PROC.glob("[0-9]*"):
        pid = int(folder.name)
        if _start_gap_s(pid, started_s, booted_s) >= _SAME_S:
            continue
        try:
            process = EtcdProcess.read(pid)
        except OSError, ClientError:
            continue
        if "etcd" in process.program or process.backend_path:
            yield process


def _start_gap_s(
    pid: int, started_s: float | None, booted_s: int | None = None
) -> float:
    """Return the seconds between a process's start and `started_s`; 0 if unknown."""
    own_s = start_of(pid, booted_s)
    return 0.0 if started_s is None or own_s is None else abs(own_s - started_s)


def _local_addresses(host: str) -> set[str]:
    """Resolve `host`, and return the addresses that belong to this machine.

    An address is local if a socket can be bound to it.
    """
    try:
        places = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except OSError:
        return set()
    found = set()
    for family, kind, protocol, _, address in places:
        try:
            with socket.socket(family, kind, protocol) as end:
                end.bind(address)
        except OSError:
            continue
        found.add(str(address[0]))
    return found


def _words(text: str) -> list[str]:
    return _printable(text).split("\0")


def _printable(text: str) -> str:
    """Replace the bytes that are not UTF-8."""
    return os.fsencode(text).decode(errors="replace")
