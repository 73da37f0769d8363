"""Reads what Linux knows about a process: its memory cgroup and its sockets."""

import struct
from collections.abc import Collection, Iterator
from ipaddress import IPv6Address, ip_address
from pathlib import Path, PurePosixPath

from miniet.evidence.model import Cgroup, ClientSockets

_PROC = Path("/proc")
_ESTABLISHED = "01"
_CLIENTS_MAX = 20
_UNLIMITED_BYTES = 1 << 62
"""cgroup v1 shows "no limit" as a number near 2**63."""


def read_cgroup(pid: int, proc: Path = _PROC) -> Cgroup | None:
    """Read the memory cgroup of a process; None if it is not visible from here."""
    paths = {}
    for line in _text(proc / str(pid) / "cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            paths[1 if controllers else 2] = path
    if not paths:
        return None
    version = min(paths)  # on a hybrid host, v1 has the memory controller
    own = PurePosixPath(paths[version])
    for root, mount in _mounts(proc, version):
        if own.is_relative_to(root) and ".." not in own.parts:
            below = own.relative_to(root)
            if (mount / below).is_dir():
                lineage = [mount / each for each in (below, *below.parents)]
                return _cgroup(version, str(own), lineage)
    return None


def _mounts(proc: Path, version: int) -> Iterator[tuple[str, Path]]:
    """Yield (cgroup at the root, mount point) of each mount of the hierarchy."""
    for line in _text(proc / "self/mountinfo").splitlines():
        mount, _, rest = line.partition(" - ")
        kind, *_, options = rest.split()
        is_v1 = kind == "cgroup" and "memory" in options.split(",")
        if is_v1 if version == 1 else kind == "cgroup2":
            root, point = mount.split()[3:5]
            yield root, Path(point)


def _cgroup(version: int, path: str, lineage: list[Path]) -> Cgroup:
    own = lineage[0]
    if version == 1:
        limits = [_number(own / "memory.stat", "hierarchical_memory_limit")]
        usage, peak, events = "usage_in_bytes", "max_usage_in_bytes", "oom_control"
    else:
        limits = [_number(folder / "memory.max") for folder in lineage]
        usage, peak, events = "current", "peak", "events"
    return Cgroup(
        version=version,
        path=path,
        limit_bytes=min(
            (n for n in limits if n and n < _UNLIMITED_BYTES), default=None
        ),
        usage_bytes=_number(own / f"memory.{usage}"),
        peak_bytes=_number(own / f"memory.{peak}"),
        oom_kill_count=_number(own / f"memory.{events}", "oom_kill"),
        process_count=len(_text(own / "cgroup.procs").split()) or None,
    )


def read_sockets(pid: int, ports: Collection[int]) -> tuple[ClientSockets, ...]:
    """Group the connections to `ports` by client, longest send queue first."""
    queues: dict[str, list[int]] = {}
    for table in ("tcp", "tcp6"):
        for line in _text(_PROC / str(pid) / "net" / table).splitlines()[1:]:
            _, local, remote, state, queued, _ = line.split(maxsplit=5)
            if state == _ESTABLISHED and int(local.partition(":")[2], 16) in ports:
                size = int(queued.partition(":")[0], 16)
                queues.setdefault(_host(remote), []).append(size)
    ranked = sorted(queues.items(), key=lambda pair: (-sum(pair[1]), -len(pair[1])))
    return tuple(
        ClientSockets(
            client=client,
            connection_count=len(sizes),
            queued_connection_count=sum(map(bool, sizes)),
            send_queue_bytes=sum(sizes),
        )
        for client, sizes in ranked[:_CLIENTS_MAX]
    )


def _host(text: str) -> str:
    """Decode `0100007F:094B`: 32-bit words in the host's byte order, then the port."""
    words = struct.iter_unpack(">I", bytes.fromhex(text.partition(":")[0]))
    address = ip_address(b"".join(struct.pack("=I", *word) for word in words))
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)


def _number(file: Path, name: str = "") -> int | None:
    """Read a file of one number, or the line `name number`."""
    for line in _text(file).splitlines():
        label, _, value = line.rpartition(" ")
        if label == name and value.isdecimal():
            return int(value)
    return None


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
