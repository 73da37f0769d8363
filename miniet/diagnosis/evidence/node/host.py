"""Reads a Linux process's memory cgroup, files and sockets."""

import re
from collections.abc import Collection, Iterator
from pathlib import PurePath, PurePosixPath

from miniet.diagnosis.evidence.model import Cgroup, ClientSockets, ProcessFacts
from miniet.memory.process import ESTABLISHED
from miniet.probe.etcd_process import EtcdProcess
from miniet.probe.host_files import LOCAL, PROC, HostFiles, text_of
from miniet.probe.sockets import tcp_sockets

_CLIENTS_MAX = 20
_UNLIMITED_BYTES = 1 << 62
"""cgroup v1 shows "no limit" as a number near 2**63."""


def read_facts(
    process: EtcdProcess, ports: Collection[int], started_s: float | None
) -> ProcessFacts:
    """Read the cgroup, clients, tmpfs usage and locked memory of an etcd process.

    `ports` are the ports on which it serves clients.
    """
    pid, node = process.pid, process.node
    status = text_of(node, process.folder / "status")
    locked = re.search(r"(?m)^VmLck:\s+(\d+) kB", status)
    return ProcessFacts(
        pid=pid,
        program=process.program,
        started_s=started_s,
        data_dir=process.data_dir,
        cgroup=read_cgroup(pid, node=node),
        sockets=read_sockets(pid, ports, node),
        tmpfs_bytes=_tmpfs_bytes(process),
        locked_bytes=int(locked[1]) << 10 if locked else None,
    )


def has_room(process: EtcdProcess | None, added_bytes: int) -> bool:
    """Return False if more memory would take a local process to its memory limit."""
    cgroup = read_cgroup(process.pid) if process else None
    if cgroup is None or cgroup.limit_bytes is None:
        return True
    return (cgroup.anonymous_bytes or 0) + added_bytes <= cgroup.limit_bytes


def read_cgroup(
    pid: int, proc: PurePath = PROC, *, node: HostFiles = LOCAL
) -> Cgroup | None:
    """Read the memory cgroup of a process; None if it is not visible from here."""
    proc, paths = PurePosixPath(proc), {}
    for line in text_of(node, proc / str(pid) / "cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            paths[1 if controllers else 2] = path
    if not paths:
        return None
    version = min(paths)  # on a hybrid host, v1 has the memory controller
    own = PurePosixPath(paths[version])
    for root, point, kind, options in _mounts(node, proc / "self"):
        is_v1 = kind == "cgroup" and "memory" in options.split(",")
        is_hierarchy = is_v1 if version == 1 else kind == "cgroup2"
        if is_hierarchy and own.is_relative_to(root) and ".." not in own.parts:
            below = own.relative_to(root)
            if text_of(node, point / below / "cgroup.procs"):
                lineage = [point / each for each in (below, *below.parents)]
                read = _cgroup_v1 if version == 1 else _cgroup_v2
                return read(node, str(own), lineage)
    return None


def _mounts(
    node: HostFiles, process: PurePosixPath
) -> Iterator[tuple[str, PurePosixPath, str, str]]:
    """Yield the root, mount point, type and options of the mounts of a process."""
    for line in text_of(node, process / "mountinfo").splitlines():
        mount, _, rest = line.partition(" - ")
        kind, *_, options = rest.split()
        root, point = (each.replace("\\040", " ") for each in mount.split()[3:5])
        yield root, PurePosixPath(point), kind, options


def _cgroup_v1(node: HostFiles, path: str, lineage: list[PurePosixPath]) -> Cgroup:
    def number(name: str) -> int | None:
        return _numbers(node, lineage[0] / f"memory.{name}").get("")

    stat = _numbers(node, lineage[0] / "memory.stat")
    limit = _lowest(stat.get("hierarchical_memory_limit"))
    return Cgroup(
        version=1,
        path=path,
        limit_bytes=limit,
        usage_bytes=number("usage_in_bytes"),
        peak_bytes=number("max_usage_in_bytes"),
        oom_kill_count=_numbers(node, lineage[0] / "memory.oom_control").get(
            "oom_kill"
        ),
        process_count=_process_count(node, lineage[0]),
        is_limit_shared=bool(limit and limit < (number("limit_in_bytes") or 0)),
        anonymous_bytes=stat.get("total_rss"),
        shmem_bytes=stat.get("total_shmem"),
        unevictable_bytes=stat.get("total_unevictable"),
        active_file_bytes=stat.get("total_active_file"),
        inactive_file_bytes=stat.get("total_inactive_file"),
        kernel_bytes=number("kmem.usage_in_bytes"),
    )


def _cgroup_v2(node: HostFiles, path: str, lineage: list[PurePosixPath]) -> Cgroup:
    def numbers(name: str) -> list[int | None]:
        return [_numbers(node, each / f"memory.{name}").get("") for each in lineage]

    stat, limits = _numbers(node, lineage[0] / "memory.stat"), numbers("max")
    # Fallback for the `kernel` field, which Linux reports only from 5.18 on.
    kernel = sum(stat.get(name, 0) for name in ("slab", "pagetables", "kernel_stack"))
    events = _numbers(node, lineage[0] / "memory.events")
    is_group, *ancestors = numbers("oom.group")
    # Linux counts group kills only from 5.17 on, and only in the cgroup that has the
    # setting.
    group_kills = events.get("oom_group_kill", 0 if is_group == 0 else None)
    return Cgroup(
        version=2,
        path=path,
        limit_bytes=_lowest(*limits),
        usage_bytes=numbers("current")[0],
        peak_bytes=numbers("peak")[0],
        oom_kill_count=events.get("oom_kill"),
        group_kill_count=None if any(ancestors) else group_kills,
        process_count=_process_count(node, lineage[0]),
        is_limit_shared=_lowest(*limits) != _lowest(limits[0]),
        high_bytes=_lowest(*numbers("high")),
        anonymous_bytes=stat.get("anon"),
        shmem_bytes=stat.get("shmem"),
        unevictable_bytes=stat.get("unevictable"),
        active_file_bytes=stat.get("active_file"),
        inactive_file_bytes=stat.get("inactive_file"),
        kernel_bytes=stat.get("kernel", kernel) + stat.get("sock", 0) if stat else None,
    )


def _process_count(node: HostFiles, cgroup: PurePosixPath) -> int:
    """Count a cgroup's processes. The kernel may list a process twice."""
    return len(set(text_of(node, cgroup / "cgroup.procs").split()))


def _lowest(*limits: int | None) -> int | None:
    return min((n for n in limits if n and n < _UNLIMITED_BYTES), default=None)


def is_on_tmpfs(
    path: PurePath, node: HostFiles = LOCAL, process: PurePosixPath = PROC / "self"
) -> bool | None:
    """Return whether a process's file is in memory; None if its mounts are unknown."""
    kinds = {point: kind for _, point, kind, _ in _mounts(node, process)}
    kind = next((kinds[at] for at in PurePosixPath(path).parents if at in kinds), "")
    return kind in ("tmpfs", "ramfs") if kinds else None


def _tmpfs_bytes(process: EtcdProcess) -> int | None:
    if not process.backend_path:
        return None
    total, node = 0, process.node
    for file in map(
        PurePosixPath, filter(None, (process.backend_path, process.wal_path))
    ):
        if (is_in_memory := is_on_tmpfs(file, node, process.folder)) is None:
            return None
        if is_in_memory:
            try:
                total += node.allocated_bytes(process.outside(str(file.parent)))
            except OSError:
                return None
    return total


def read_sockets(
    pid: int, ports: Collection[int], node: HostFiles = LOCAL
) -> tuple[ClientSockets, ...]:
    """Group the connections to `ports` by client, longest send queue first."""
    queues: dict[str, list[int]] = {}
    for each in tcp_sockets(node, pid, ESTABLISHED, ports):
        queues.setdefault(each.remote_host, []).append(each.send_queue_bytes)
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


def _numbers(node: HostFiles, file: PurePosixPath) -> dict[str, int]:
    """Parse lines of `name number` into a dict. A bare number gets the key `""`."""
    rows = (line.rpartition(" ") for line in text_of(node, file).splitlines())
    return {name: int(value) for name, _, value in rows if value.isdecimal()}
