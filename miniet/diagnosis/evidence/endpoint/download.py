"""`SnapshotCopy`: downloads a member's backend, and cancels before that can harm it.

`BackendWatch` protects the member's quota. Sending also leaves garbage, which can take
an idle member to its memory limit. And the copy may share a disk with the member, which
exits if that disk is full.
"""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager

from miniet.client import ClientError, EtcdClient
from miniet.common.units import MIB, size
from miniet.diagnosis.evidence.endpoint.backend_watch import BackendWatch
from miniet.diagnosis.evidence.node.host import has_room
from miniet.errors import MinietError
from miniet.memory.capture import Capture
from miniet.probe.etcd_server import EtcdServer
from miniet.releases import QUOTA_BYTES

RESERVE_BYTES = 128 * MIB
"""Disk space that the copy leaves free: two WAL segments of a member on that disk."""
POLL_S = 0.05
"""Half of the interval at which etcd commits, and so updates the backend's size."""
SILENCE_S = 5.0
DEADLINE_S, DEADLINE_S_PER_MIB = 120.0, 2.0
"""The member enforces this deadline itself. So it also ends the snapshot if this
process is frozen or cut off, and cannot cancel."""
_COPIES = 3
"""The most bytes that etcd allocates for each byte of a snapshot."""
_BUFFER_BYTES = 16 * MIB
_CONNECTIONS_MAX = 20
_LARGE_FILES = "/var/tmp"
_REFUSED, _CANCELLED = "did not download a snapshot", "cancelled the download"
_USE_FILES = "pass the member's data directory or an existing backup"
"""Not a new backup: `etcdctl snapshot save` costs the same, and never cancels."""
_USE_ANOTHER_DISK = f"set TMPDIR to a writable directory with room, or {_USE_FILES}"


class DownloadError(MinietError):
    """A snapshot was not downloaded, or its copy was deleted before it was read."""

    def __init__(
        self, problem: str, remedy: str = _USE_FILES, changes: str = ""
    ) -> None:
        besides = f"{changes}; otherwise " if changes else ""
        super().__init__(f"{problem}; {besides}nothing was changed; {remedy}")


class SnapshotCopy:
    """A snapshot of a member, in a temporary file that has no name.

    The OS deletes the file when it is closed, even if this process is killed.

    Args:
        capture: the member's recent capture, for its quota, alarms and heap.

    directory: a directory on the file's disk.
    """

    def __init__(self, server: EtcdServer, capture: Capture) -> None:
        self._server, self._client, self._capture = server, server.client, capture
        self._address = server.client.endpoint.address
        # /tmp comes last: it is often in memory, which a member on this host may need.
        is_usable = os.access(_LARGE_FILES, os.W_OK)
        self.directory = os.environ.get("TMPDIR") or (
            _LARGE_FILES if is_usable else tempfile.gettempdir()
        )
        try:
            self._file = tempfile.TemporaryFile(dir=self.directory)  # noqa: SIM115
        except OSError as error:
            problem = f"{_REFUSED}: {self.directory}: {error.strerror}"
            raise DownloadError(problem, _USE_ANOTHER_DISK) from error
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
                this error also closes the server's client.
            ClientError: the member refuses to send a snapshot.
        """
        quota = self._capture.flags.get("quota-backend-bytes")
        if not quota:
            raise DownloadError(
                f"{_REFUSED}: the quota of {self._address} is unknown, because its "
                "/metrics cannot be read"
            )
        garbage = _garbage_bytes(self._capture)
        if not has_room(self._server.process, garbage):
            raise DownloadError(
                f"{_REFUSED}: it could add {size(garbage)} of garbage to the heap of "
                f"{self._address}, which would exceed its memory limit"
            )
        with self._second_connection() as watcher:
            watch = BackendWatch(watcher, int(quota) or QUOTA_BYTES, self._has_no_space)
            if refusal := watch.refusal(self._server.pages):
                raise DownloadError(f"{_REFUSED}: {refusal}")
            if problem := self._copy_while_watching(watch, on_progress):
                changes = watch.aftermath()
                raise DownloadError(f"{_CANCELLED}: {problem}", changes=changes)

    def _copy_while_watching(
        self, watch: BackendWatch, on_progress: Callable[[int, int], None]
    ) -> str:
        """Return the member's problem that ended the download; empty on success."""
        deadline_s = DEADLINE_S + DEADLINE_S_PER_MIB * watch.start.dbSize / MIB
        with ThreadPoolExecutor(1) as thread:
            copying = thread.submit(self._copy, deadline_s, on_progress)
            try:
                while not wait([copying], POLL_S).done:
                    if self._copied_bytes:
                        self.check_disk(_CANCELLED)
                    if (problem := watch.problem()) and not copying.done():
                        return problem
            finally:
                if not copying.done():
                    self._client.close()  # the member then ends the read transaction
        copying.result()
        return ""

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
            f"{_REFUSED}: {self._address} leads to several members",
            "pass one member's client URL",
        )

    def _copy(self, deadline_s: float, on_progress: Callable[[int, int], None]) -> None:
        try:
            with closing(self._client.snapshot(deadline_s=deadline_s)) as parts:
                for part in parts:
                    if not self._copied_bytes:
                        # Check only now: a user who may not take a snapshot needs no
                        # room, and the first part gives the exact size.
                        self._missing_bytes = len(part.blob) + part.remaining_bytes
                        self.check_disk(_REFUSED)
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


def _garbage_bytes(capture: Capture) -> int:
    """Return the most memory that sending a snapshot adds to a member's RSS."""
    garbage = _COPIES * capture.counts.backend_size_bytes
    if go := capture.go:
        # Go collects at the heap goal, and first reuses the heap that is resident.
        heap = min(go.heap_alloc_bytes + garbage, go.next_gc_bytes)
        resident = go.heap_in_use_bytes + go.heap_idle_bytes - go.heap_released_bytes
        garbage = max(heap - resident, 0)
    return garbage + _BUFFER_BYTES
