"""`Sandbox`: the throwaway server of the explorer, and its clients."""

import shutil
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from miniet.client import EtcdClient
from miniet.compiled import is_compiled
from miniet.embedded.server import Server
from miniet.errors import RequestError
from miniet.explore.readers import RangeReader, WatchReader
from miniet.memory.traced import Traced
from miniet.units import MIB

SNAPSHOT_COUNT = 12
CATCHUP_ENTRIES = 3
ROWS = SNAPSHOT_COUNT + CATCHUP_ENTRIES + 1
"""Items to draw per structure: enough for the whole raft log."""
QUOTA_BYTES = 64 * MIB

_HOLDS: Final = ("wal", "apply", "commit")
_SETTLE_PAUSE_S = 0.004
_SETTLE_S_MAX = 1.0


class Sandbox:
    """A server with a short log, a frozen clock and, unless compiled, tracing.

    Only `traced` may be called concurrently with other methods.

    Args:
        data_dir: a directory that the sandbox creates, and deletes on `reset`.
    """

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.server = Server(
            data_dir,
            clock="frozen",
            memory_trace=not is_compiled(),
            snapshot_count=SNAPSHOT_COUNT,
            snapshot_catchup_entries=CATCHUP_ENTRIES,
            quota_backend_bytes=QUOTA_BYTES,
            backend_batch_interval_s=0.02,
            unsafe_no_fsync=True,
        )
        self.watchers: dict[int, WatchReader] = {}
        """By the number that the page shows."""
        self.ranges: list[RangeReader] = []
        self._holds: dict[str, ExitStack] = {}
        self._stop_lock = threading.Lock()  # keeps the server up during a capture

    @property
    def client(self) -> EtcdClient:
        """The client for ordinary requests."""
        return self.server.client()

    @property
    def paused_at(self) -> str | None:
        """The hold that a paused put waits at; None without such a put."""
        return next(iter(self._holds), None)

    def start(self) -> None:
        """Start the server; after the first time, on the same port."""
        with self._stop_lock:
            self.server.start()

    def stop(self) -> None:
        """Disconnect all clients, and stop the server."""
        self.finish_put()
        while self.watchers:
            self.watchers.popitem()[1].close()
        while self.ranges:
            self.ranges.pop().close()
        with self._stop_lock:
            self.server.stop()

    def reset(self) -> None:
        """Start again without data."""
        self.stop()
        shutil.rmtree(self._data_dir)
        self.start()

    def begin_put(self, key: bytes, value: bytes) -> None:
        """Send a put, and pause it before the WAL."""
        held: Any = None
        try:
            for point in _HOLDS:
                stack = ExitStack()
                held = stack.enter_context(self.server.hold(point))
                self._holds[point] = stack
            held.put(key, value)
        except BaseException:
            self.finish_put()
            raise

    def step(self) -> None:
        """Let the paused put continue to the next hold, or to the end.

        Errors are ignored: the put usually times out while the user reads the page.
        """
        with suppress(RequestError):
            self._holds.pop(next(iter(self._holds))).close()

    def finish_put(self) -> None:
        """Let the paused put, if any, run to the end."""
        while self._holds:
            self.step()

    def settle(self) -> None:
        """Wait briefly for the backend commit and the watch events of an action."""
        deadline_s = time.monotonic() + _SETTLE_S_MAX
        before = None
        while time.monotonic() < deadline_s:
            now = self.server.statistics()
            is_committed = self._holds or not now.backend.uncommitted_operation_count
            if is_committed and before == (now.watch, now.requests):
                return
            before = now.watch, now.requests
            time.sleep(_SETTLE_PAUSE_S)

    def traced(self) -> Traced | None:
        """Return tracemalloc's measurement; None if the server is not traced now."""
        with self._stop_lock:
            return self.server.capture().traced if self.server.is_running else None
