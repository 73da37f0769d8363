"""`SnapshotCopy`: downloads a member's backend, and cancels before that can harm it.

The member keeps a read transaction open while it sends a snapshot. That has two costs:

- bbolt reuses no page that the snapshot can see. So writes use up the free pages and
  then grow the backend, until the member raises NOSPACE for the whole cluster.
- A defragmentation, or a write that enlarges the memory map, waits for the transaction
  to end, and blocks all reads and writes meanwhile.

Sending also leaves garbage, which can take an idle member to its memory limit. And the
copy may share a disk with the member, which exits if that disk is full.
"""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from dataclasses import dataclass
from math import ceil
from typing import Self

from miniet.client import ClientError, EtcdClient
from miniet.common.units import MIB, size
from miniet.diagnosis.evidence.node.host import has_room
from miniet.errors import MinietError
from miniet.memory.capture import Capture
from miniet.pb import rpc_pb2
from miniet.probe.etcd_process import EtcdProcess
from miniet.releases import QUOTA_BYTES

RESERVE_BYTES = 128 * MIB
"""Disk space that the copy leaves free: two WAL segments of a member on that disk."""
GROWTH_BYTES = 64 * MIB
"""The most that the backend may grow if no quota is at risk: the quota is disabled, or
NOSPACE is already raised."""
POLL_S = 0.05
"""Half of the interval at which etcd commits, and so updates the backend's size."""
SILENCE_S = 5.0
DEADLINE_S, DEADLINE_S_PER_MIB = 120.0, 2.0
"""The member enforces this deadline itself. So it also ends the snapshot if this
process is frozen or cut off, and cannot cancel."""
_COPIES = 3
"""The most bytes that etcd allocates for each byte of a snapshot."""
_BUFFER_BYTES = 16 * MIB
_GIB = 1024 * MIB
_CONNECTIONS_MAX = 20
_LARGE_FILES = "/var/tmp"
_USE_FILES = "pass the member's data directory or a backup file"
_USE_ANOTHER_DISK = f"set TMPDIR to a disk with more room, or {_USE_FILES}"


class DownloadError(MinietError):
    """A snapshot was not downloaded, or its copy was deleted before it was read."""

    def __init__(self, problem: str, remedy: str = _USE_FILES) -> None:
        super().__init__(f"{problem}; nothing was changed; {remedy}")


class SnapshotCopy:
    """A snapshot of the member at `client`, in a temporary file that has no name.

    The OS deletes the file when it is closed, even if this process is killed.

    Args:
        capture: the member's recent capture, for its quota, alarms and heap.
        process: the member's process, if it is on this host.

    directory: a directory on the file's disk.
    """

    def __init__(
        self, client: EtcdClient, capture: Capture, process: EtcdProcess | None = None
    ) -> None:
        self._client, self._capture, self._process = client, capture, process
        self._address = client.endpoint.address
        # /tmp comes last: it is often in memory, which a member on this host may need.
        places = os.environ.get("TMPDIR", ""), _LARGE_FILES
        writable = (place for place in places if os.access(place, os.W_OK))
        self.directory = next(writable, None) or tempfile.gettempdir()
        self._file = tempfile.TemporaryFile(dir=self.directory)  # noqa: SIM115
        self._missing_bytes = self._copied_bytes = 0

    def close(self) -> None:
        """Delete the file."""
        self._file.close()

    @property
    def path(self) -> str:
        """A path at which this process can open the file."""
        return f"/dev/fd/{self._file.fileno()}"

    def download(self, on_progress: Callable[[int, int], None]) -> None:
        """Download the snapshot, and watch the member on a second connection.

        Args:
            on_progress: called on another thread, with the bytes copied and the total.
        Raises:
            DownloadError: the download is not safe, or has failed. After it has begun,
                this error also closes `client`.
            ClientError: the member refuses to send a snapshot.
        """
        quota = self._capture.flags.get("quota-backend-bytes")
        if not quota:
            raise DownloadError(
                f"did not download a snapshot: the quota of {self._address} is "
                "unknown, because its /metrics cannot be read"
            )
        garbage = _garbage_bytes(self._capture)
        if not has_room(self._process, garbage):
            raise DownloadError(
                f"did not download a snapshot: it could add {size(garbage)} of garbage "
                f"to the heap of {self._address}, which would exceed its memory limit"
            )
        with self._second_connection() as watcher, ThreadPoolExecutor(1) as thread:
            start = watcher.status()
            limits = _Limits.of(start, int(quota) or QUOTA_BYTES, self._has_no_space)
            self._missing_bytes = start.dbSize
            self.check_disk("did not download a snapshot")
            deadline_s = DEADLINE_S + DEADLINE_S_PER_MIB * start.dbSize / MIB
            copying = thread.submit(self._copy, deadline_s, on_progress)
            try:
                while not wait([copying], POLL_S).done:
                    self.check_disk("cancelled the download")
                    problem = limits.problem(watcher)
                    if problem and not copying.done():
                        raise DownloadError(f"cancelled the download: {problem}")
            finally:
                if not copying.done():
                    self._client.close()  # the member then ends the read transaction
            copying.result()

    def check_disk(self, action: str) -> None:
        """Raise `DownloadError` unless the whole snapshot and the reserve fit the disk.

        Args:
            action: how the error begins.
        """
        free = shutil.disk_usage(self.directory).free
        if free < self._missing_bytes + RESERVE_BYTES:
            raise DownloadError(
                f"{action}: {self.directory} has room for "
                f"{size(free + self._copied_bytes)}, but needs "
                f"{size(self._copied_bytes + self._missing_bytes)} for the snapshot "
                f"and a reserve of {size(RESERVE_BYTES)} for a member on that disk",
                _USE_ANOTHER_DISK,
            )

    @property
    def _has_no_space(self) -> bool:
        health = self._capture.health
        return bool(health and any(each.kind == "NOSPACE" for each in health.alarms))

    @contextmanager
    def _second_connection(self) -> Iterator[EtcdClient]:
        """Connect to the same member again; a load balancer may need several tries."""
        member_id = self._client.status().header.member_id
        url = self._client.endpoint.url
        for _ in range(_CONNECTIONS_MAX):
            with self._client.sibling(url, timeout_s=SILENCE_S) as watcher:
                if watcher.status().header.member_id == member_id:
                    yield watcher
                    return
        raise DownloadError(
            f"did not download a snapshot: {self._address} leads to several members",
            "pass one member's client URL",
        )

    def _copy(self, deadline_s: float, on_progress: Callable[[int, int], None]) -> None:
        try:
            with closing(self._client.snapshot(timeout_s=deadline_s)) as parts:
                for part in parts:
                    self._copied_bytes += self._file.write(part.blob)
                    self._missing_bytes = part.remaining_bytes
                    done = self._copied_bytes
                    on_progress(done, done + part.remaining_bytes)
            self._file.seek(0)
        except ClientError as error:
            if not self._copied_bytes:
                raise
            raise DownloadError(f"the download failed: {error}") from error
        except OSError as error:
            problem = f"the download failed: {self.directory}: {error.strerror}"
            raise DownloadError(problem, _USE_ANOTHER_DISK) from error


@dataclass(frozen=True, slots=True)
class _Limits:
    """How far a member's backend may grow from `start` while it sends a snapshot."""

    start: rpc_pb2.StatusResponse
    size_bytes: int
    in_use_bytes: int
    """The size in use rises first. It warns in time if the file is almost as large as
    the quota, but mostly free."""
    reason: str

    @classmethod
    def of(
        cls, start: rpc_pb2.StatusResponse, quota_bytes: int, has_no_space: bool
    ) -> Self:
        if quota_bytes < 0 or has_no_space:
            room = _map_bytes(start.dbSize, quota_bytes) - start.dbSize
            growth = min(GROWTH_BYTES, room // 2)
            most = start.dbSize + growth
            return cls(start, most, most, f"grown the backend by {size(growth)}")
        return cls(
            start,
            max(start.dbSize, (start.dbSize + quota_bytes) // 2),
            max(start.dbSizeInUse, (start.dbSizeInUse + quota_bytes) // 2),
            f"used half of the room left in its {size(quota_bytes)} quota",
        )

    def problem(self, watcher: EtcdClient) -> str:
        """Return why the download must end; empty if it may continue."""
        address = watcher.endpoint.address
        try:
            _read_backend(watcher)
            now = watcher.status()
        except ClientError as error:
            return str(error)
        if now.header.member_id != self.start.header.member_id:
            return f"{address} now leads to another member"
        if now.dbSize > self.size_bytes or now.dbSizeInUse > self.in_use_bytes:
            return (
                f"writes to {address} have {self.reason}, because etcd reuses a "
                "snapshot's pages only after sending it"
            )
        return ""


def _garbage_bytes(capture: Capture) -> int:
    """Return the most memory that sending a snapshot adds to a member's RSS."""
    garbage = _COPIES * capture.counts.backend_size_bytes
    if go := capture.go:
        # Go collects at the heap goal, and first reuses the heap that is resident.
        heap = min(go.heap_alloc_bytes + garbage, go.next_gc_bytes)
        resident = go.heap_in_use_bytes + go.heap_idle_bytes - go.heap_released_bytes
        garbage = max(heap - resident, 0)
    return garbage + _BUFFER_BYTES


def _map_bytes(backend_bytes: int, quota_bytes: int) -> int:
    """Return the least size that etcd's memory map of a backend can have."""
    wanted = max(backend_bytes + 1, quota_bytes + quota_bytes // 10)
    if quota_bytes < 0:
        wanted = max(wanted, 10 * _GIB)
    # bbolt doubles the map up to 1 GiB, and then adds 1 GiB at a time.
    return min(1 << (wanted - 1).bit_length(), ceil(wanted / _GIB) * _GIB)


def _read_backend(watcher: EtcdClient) -> None:
    """Raise `ClientError` if a read blocks. Status may still respond in that state."""
    try:
        watcher.range(b"\0", count_only=True, serializable=True)
    except ClientError as error:
        if error.code == "DEADLINE_EXCEEDED":  # any other error is a response
            raise
