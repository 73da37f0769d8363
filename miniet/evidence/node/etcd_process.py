"""Finds the process of a real etcd, and reads what the system tells about it.

The process is found by the port on which it listens and by the time of its start, which
`/metrics` tells. With a proxy, or a published port of a container, another process
listens on the port, so only the time helps.
"""

import os
import socket
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path
from typing import Self

from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError

_PROC = Path("/proc")
_BACKEND = "/member/snap/db"
_LISTEN = "0A"  # TCP_LISTEN of Linux's include/net/tcp_states.h, in hex
_SAME_S = 0.05
"""Two start times that differ by less belong to the same process: the times are given
in hundredths of a second."""
_OTHER_S = 1.5
"""Two start times that differ by this or more belong to different processes. Both times
include the time of the boot, which is rounded to seconds."""


@dataclass(frozen=True, slots=True)
class EtcdProcess:
    """An etcd process on this machine."""

    pid: int
    words: tuple[str, ...] = ()
    """The command line, without the program."""
    variables: Mapping[str, str] | None = field(default=None, repr=False)
    """The environment; None if the process belongs to another user."""
    backend_path: str | None = None
    """Path of the mapped backend file; None if the process belongs to another user."""
    program: str = ""
    """Name of the program: `etcd`, or one that embeds it, such as `k3s-server`."""

    @classmethod
    def read(cls, pid: int) -> Self:
        """Read a process.

        Raises:
            ClientError: the process does not exist, or has no backend file open.
        """
        folder = _PROC / str(pid)
        try:
            words = tuple(_words(folder / "cmdline")[1:])
            program = (folder / "comm").read_text(errors="replace").strip()
        except OSError as error:
            raise ClientError(
                f"process {pid} cannot be read: {error.strerror}"
            ) from error
        try:
            maps = (folder / "maps").read_text(errors="replace").splitlines()
            paths = [line.partition("/")[2] for line in maps if line.endswith(_BACKEND)]
            if not paths:
                raise ClientError(
                    f"process {pid} is not etcd: it has no {_BACKEND[1:]} file open; "
                    "check --pid"
                )
            variables = dict(
                text.partition("=")[::2] for text in _words(folder / "environ")
            )
        except OSError:  # another user's process shows only its command line
            return cls(pid, words, program=program)
        return cls(pid, words, variables, f"/{paths[0]}", program)

    def listens_on(self, port: int) -> bool | None:
        """Tell whether this process listens on `port`; None if that is unknown."""
        folder = _PROC / str(self.pid)
        try:
            opened = set(_open_files(folder))
            sockets = list(_sockets_listening(folder, port))
        except OSError:
            return None
        return any(f"socket:[{inode}]" in opened for inode in sockets)

    def read_text(self, path: str) -> str | None:
        """Return the text of a file in the process's container; None if not allowed.

        Args:
            path: a path on the process's command line; may be relative to the directory
                in which the process was started.
        """
        folder = _PROC / str(self.pid)
        place = folder / "root" / path[1:] if path[:1] == "/" else folder / "cwd" / path
        try:
            return place.read_text(errors="replace")
        except OSError:
            return None

    def absolute(self, path: str) -> str:
        """Resolve a path against the process's working directory, if that is known."""
        try:
            return os.path.join(os.readlink(_PROC / str(self.pid) / "cwd"), path)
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
        path = _PROC / str(self.pid) / "root" / self.backend_path[1:]
        return path.parent if os.access(path, os.R_OK) else None

    @property
    def wal_directory(self) -> Path | None:
        """Directory of the log, also with `--wal-dir`; None if it cannot be read."""
        folder = _PROC / str(self.pid)
        try:
            opened = list(_open_files(folder))
        except OSError:
            return None
        paths = (folder / "root" / path[1:] for path in opened if path.endswith(".wal"))
        return next((path.parent for path in paths), None)


def find_process(
    endpoint: Endpoint, started_s: float | None, pid: int | None = None
) -> EtcdProcess | None:
    """Find the process of a server.

    Args:
        started_s: start time that the server reports, in seconds since 1970; None if it
            reports none.
        pid: the process that the user names.
    Returns:
        None if the process is on another machine, or hidden from this user.
    Raises:
        ClientError: `pid` is not an etcd, or certainly another etcd.
    """
    if pid is not None:
        return _checked(EtcdProcess.read(pid), endpoint, started_s)
    is_here = endpoint.is_local or _is_here(endpoint.host)
    return _search(endpoint.port, started_s) if is_here else None


def _checked(
    process: EtcdProcess, endpoint: Endpoint, started_s: float | None
) -> EtcdProcess:
    """Return `process`; refuse it if it is certainly not the server at `endpoint`."""
    message = f"process {process.pid} is not the server at {endpoint.address}"
    if _start_gap_s(process.pid, started_s) >= _OTHER_S:
        raise ClientError(message)
    if process.listens_on(endpoint.port) is False:
        # With a proxy, no etcd listens on this port. If another etcd does, that is the
        # server.
        other = _search(endpoint.port, started_s)
        if other is not None and other.listens_on(endpoint.port):
            raise ClientError(
                f"{message}: process {other.pid} is listening on that port"
            )
    return process


def _search(port: int, started_s: float | None) -> EtcdProcess | None:
    """Find the etcd that listens on `port`, or else the etcd started at `started_s`."""
    found = [
        (not process.listens_on(port), _start_gap_s(process.pid, started_s), process)
        for process in _etcds(started_s)
    ]
    if not found:
        return None
    is_elsewhere, _, process = min(found, key=itemgetter(0, 1))
    return None if is_elsewhere and started_s is None else process


def start_of(pid: int, booted_s: float | None = None) -> float | None:
    """Return the start time of a process in seconds since 1970; None if unknown.

    `/metrics` computes this time in the same way: the time of the boot, plus the time
    from the boot to the start of the process.

    Args:
        booted_s: the time of the boot, if it was read before.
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
    """Like `start_of`, which can be a second early, but comparable with file times."""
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
        except (OSError, ClientError):
            continue
        if "etcd" in process.program or process.backend_path:
            yield process


def _start_gap_s(
    pid: int, started_s: float | None, booted_s: int | None = None
) -> float:
    """Return the seconds between a process's start and `started_s`; 0 if unknown."""
    own_s = start_of(pid, booted_s)
    return 0.0 if started_s is None or own_s is None else abs(own_s - started_s)


def _is_here(host: str) -> bool:
    """Tell whether `host` is this machine: only its own addresses can be bound."""
    try:
        places = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except OSError:
        return False
    for family, kind, protocol, _, address in places:
        try:
            with socket.socket(family, kind, protocol) as end:
                end.bind(address)
        except OSError:
            continue
        return True
    return False


def _sockets_listening(folder: Path, port: int) -> Iterator[str]:
    """Yield the inodes of sockets that listen on `port` in the process's network."""
    for file in (folder / "net").glob("tcp*"):
        for line in file.read_text().splitlines()[1:]:
            cells = line.split()
            if cells[3] == _LISTEN and int(cells[1].rpartition(":")[2], 16) == port:
                yield cells[9]


def _open_files(folder: Path) -> Iterator[str]:
    for link in (folder / "fd").iterdir():
        with suppress(FileNotFoundError):  # closed since the listing
            yield os.readlink(link)


def _words(file: Path) -> list[str]:
    return [word.decode(errors="replace") for word in file.read_bytes().split(b"\0")]
