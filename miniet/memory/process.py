"""Read a process's memory and its connections from the operating system.

Linux has these metrics in /proc, for every process that the user may read. On other
systems `ps` reports the RSS, and `getrusage` the peak RSS of this process.

Source: Linux v6.1 Documentation/filesystems/proc.rst, net/ipv4/tcp_ipv4.c.
"""

import os
import re
import subprocess
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from operator import itemgetter
from pathlib import Path

from miniet.common.system import peak_resident_bytes

_PROC = Path("/proc")
# Regular expressions create strings only for the needed fields. `smaps` has 10,000
# lines, and each allocation is slow while memory is traced.
_FIGURE = re.compile(
    r"^(VmHWM|VmRSS|RssAnon|Rss|Pss|Anonymous|LazyFree):\s+(\d+) kB$",
    re.MULTILINE,
)
# Matches a record of `smaps`: a line that begins with the mapping's address range and
# ends with its path, and then one field per line.
_MAPPING = re.compile(r"^([\da-f]+)-([\da-f]+) [^/\n]*(.*)(?:\n[A-Z].*)*", re.MULTILINE)
# States of Linux's include/net/tcp_states.h, in hex
ESTABLISHED = "01"
LISTEN = "0A"
_RESET_PEAK = "5"  # CLEAR_REFS_MM_HIWATER_RSS of Linux's fs/proc/task_mmu.c


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessMemory:
    """Memory of one process, in bytes. A field is None if the OS does not report it."""

    resident_bytes: int
    """RSS: all pages in RAM, with shared pages counted in full."""
    proportional_bytes: int | None = None
    """PSS: like RSS, with each shared page divided by the processes that share it."""
    anonymous_bytes: int | None = None
    """Resident pages that belong to no file: heaps and stacks."""
    file_bytes: int | None = None
    """Resident pages of files: the executable, libraries and the backend's memory
    map."""
    mapped_bytes: int | None = None
    """Resident pages of the backend's file, which the kernel can reclaim. They are
    counted here even if the file is on an in-memory file system, as for memory-only
    servers."""
    lazy_free_bytes: int | None = None
    """Pages released with MADV_FREE that still count as resident."""
    peak_resident_bytes: int | None = None
    """Peak RSS since the process started, or since the last `reset_peak`."""


def read_process(
    pid: int | None = None, mapped_path: str | os.PathLike[str] | None = None
) -> ProcessMemory:
    """Read the memory of a process.

    Args:
        pid: the process; None for this process.
        mapped_path: the backend's file, to learn how much of its map is resident. This
            requires reading `smaps`, which has 50 lines per mapping of the process.
    Raises:
        ProcessLookupError: there is no such process.
        OSError: this system does not report process memory.
    Cost: the kernel walks the page tables, 5 ms per GiB resident, without the GIL.
    """
    if not _PROC.joinpath("self").exists():
        return _read_elsewhere(pid)
    folder = _PROC / str(pid or "self")
    try:
        return parse_process(
            lambda name: os.fsdecode(folder.joinpath(name).read_bytes()),
            None if mapped_path is None else os.path.realpath(mapped_path),
        )
    except FileNotFoundError, ProcessLookupError:
        raise ProcessLookupError(f"there is no process {pid}") from None


def read_mapped_bytes(path: str | os.PathLike[str]) -> int | None:
    """Return only this process's `mapped_bytes`, much faster than `read_process`."""
    try:
        text = os.fsdecode(_PROC.joinpath("self", "smaps").read_bytes())
    except OSError:
        return None
    return _resident_bytes_of(text, os.path.realpath(path))


def parse_process(read: Callable[[str], str], mapped_path: str | None) -> ProcessMemory:
    """Like `read_process`, given a function that reads a file of `/proc/PID`."""
    status = _sizes(read("status"))
    try:
        return _read_maps(read, mapped_path, status.get("VmHWM"))
    except PermissionError, FileNotFoundError:
        # Fall back to `status`. Either the process belongs to another user, so that
        # only `status` is readable, or the kernel has no `smaps_rollup`.
        resident, anonymous = status.get("VmRSS", 0), status.get("RssAnon", 0)
        return ProcessMemory(
            resident_bytes=resident,
            anonymous_bytes=anonymous,
            file_bytes=resident - anonymous,
            peak_resident_bytes=status.get("VmHWM"),
        )


def reset_peak(pid: int | None = None) -> bool:
    """Reset `peak_resident_bytes` to the memory that is resident now.

    Returns:
        Whether the system allowed it.
    """
    try:
        _PROC.joinpath(str(pid or "self"), "clear_refs").write_text(_RESET_PEAK)
    except OSError:
        return False
    return True


def connection_count(ports: Collection[int], pid: int | None = None) -> int | None:
    """Count the established TCP connections to servers that listen on `ports`.

    Args:
        ports: local ports of the servers. The client end of a connection has another
            local port, so it is not counted.
        pid: a process in the network namespace to examine; None for this process.

    Returns:
        None if the system does not report connections.
    """
    folder = _PROC / str(pid or "self") / "net"
    try:
        # `tcp6` also lists IPv4 clients of a socket that listens on both families. A
        # system without IPv6 has no such file.
        files = [folder / "tcp", *folder.glob("tcp6")]
        text = "".join(file.read_text() for file in files)
    except OSError:
        return None
    return len({row[:2] for row in tcp_rows(text, ESTABLISHED, ports)})


def tcp_rows(text: str, state: str, ports: Collection[int]) -> list[tuple[str, ...]]:
    """Return the sockets of `/proc/net/tcp` in `state` with one of the local `ports`.

    Each has four fields as printed: local address, remote address, send queue, inode.
    """
    port = "|".join(f"{each:04X}" for each in ports)
    row = rf": (\w+:(?:{port})) (\S+) {state} (\w+):\w+(?: +\S+){{4}} +(\d+)"
    # The kernel may list a socket twice if other sockets open or close during the read.
    found = {(*each[:2], each[3]): each for each in re.findall(row, text)}
    return [*found.values()]


def _read_maps(
    read: Callable[[str], str], mapped_path: str | None, peak: int | None
) -> ProcessMemory:
    """Sum the process's mappings, because the counters in `status` lag behind."""
    mapped = None
    if mapped_path is None:
        sums = _sizes(read("smaps_rollup"))
    else:
        smaps, sums = read("smaps"), {}
        mapped = _resident_bytes_of(smaps, mapped_path)
        with suppress(FileNotFoundError):  # before Linux 4.14, and in older host copies
            sums = _sizes(read("smaps_rollup"))
        sums = sums or _sum_once(_MAPPING.finditer(smaps))
    resident, anonymous = sums.get("Rss", 0), sums.get("Anonymous", 0)
    return ProcessMemory(
        resident_bytes=resident,
        proportional_bytes=sums.get("Pss"),
        anonymous_bytes=anonymous,
        # All other resident pages belong to files, on disk or in memory (shmem).
        file_bytes=resident - anonymous,
        mapped_bytes=mapped,
        lazy_free_bytes=sums.get("LazyFree"),
        peak_resident_bytes=max(peak, resident) if peak is not None else None,
    )


def _sizes(text: str) -> dict[str, int]:
    """Return each field that `_FIGURE` matches, such as `Rss:  1772 kB`, in bytes."""
    return {name: int(value) * 1024 for name, value in _FIGURE.findall(text)}


def _sum_once(mappings: Iterable[re.Match[str]]) -> Counter[str]:
    """Sum the fields of records from `smaps`, and count each address only once.

    The kernel writes `smaps` in parts. If a mapping grows or merges between two parts,
    it is listed again. The later record then replaces the range that the two share.
    """
    records = [(int(each[2], 16), int(each[1], 16), each[0]) for each in mappings]
    records.sort(key=itemgetter(0))  # by end address
    sums: Counter[str] = Counter()
    counted_from = 1 << 64
    for _, start, text in reversed(records):
        room = max(0, counted_from - start)
        sums.update({name: min(size, room) for name, size in _sizes(text).items()})
        counted_from = min(counted_from, start)
    return sums


def _resident_bytes_of(text: str, path: str) -> int | None:
    """Add up `Rss` of all mappings of a file; return None if the file is not mapped."""
    # Try only lines with the path: a search through all lines is much slower.
    lines = re.finditer(re.escape(f" {path}\n"), text)
    found = (_MAPPING.match(text, text.rfind("\n", 0, n.start()) + 1) for n in lines)
    return _sum_once(each for each in found if each and each[3] == path).get("Rss")


def _read_elsewhere(pid: int | None) -> ProcessMemory:
    command = ["ps", "-o", "rss=", "-p", str(pid or os.getpid())]
    answer = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    if not answer.strip():
        raise ProcessLookupError(f"there is no process {pid}")
    peak = peak_resident_bytes() if pid is None else None
    return ProcessMemory(resident_bytes=int(answer) * 1024, peak_resident_bytes=peak)
