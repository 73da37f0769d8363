"""Read this member's memory usage, and turn tracing on or off for clients."""

import asyncio
import tracemalloc
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from importlib import import_module
from itertools import chain

from miniet.clock import time
from miniet.common.compiled import CompiledError
from miniet.common.version import MINIET_VERSION
from miniet.memory import tracing
from miniet.memory.bookkeeping.unread_events import kept_steps, unread_batches
from miniet.memory.capture import Capture, Past
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.process import ProcessMemory, reset_peak
from miniet.memory.traced import Traced
from miniet.memory.tracing import TracingError
from miniet.server.member.allocator import trim
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.driver import Driver
from miniet.server.member.tracing import TracingSwitch, read_memory
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.rpc.statistics import ServerStatistics
from miniet.server.rpc.workers import in_thread
from miniet.server.settings.config import FIELD_OF_FLAG, Config

FRAME_COUNT_MAX = 100
"""Most stack frames per traced block that a client may request; each slows tracing."""

# Settings that decide how much memory a member uses; captures include them.
_FIELDS_SHOWN = frozenset(
    (
        "snapshot_count",
        "snapshot_catchup_entries",
        "quota_backend_bytes",
        "backend_batch_interval_s",
        "backend_batch_limit",
        "max_txn_ops",
        "max_request_bytes",
        "max_concurrent_streams",
        "auto_compaction_mode",
        "auto_compaction_retention",
        "compaction_batch_limit",
        "unsafe_no_fsync",
        "memory_only",
        "memory_trace",
    )
)


def flags_in_force(config: Config, *, is_durable: bool) -> dict[str, str]:
    """Return the flags that affect memory, with values in command-line syntax.

    Each flag has its newest name. An unset flag has the release's default value.
    """
    values: Mapping[str, object] = {
        "snapshot_count": config.raft_snapshot_count,
        "memory_only": not is_durable,
    }
    shown = _FIELDS_SHOWN
    if config.max_raft_log_bytes:
        shown |= {"max_raft_log_bytes"}
    return {
        flag.names[-1]: _text(values.get(field, getattr(config, field)))
        for flag, field in FIELD_OF_FLAG.items()
        if field in shown
    }


def _file_history(statistics: ServerStatistics) -> tuple[int, ...]:
    store, backend = statistics.store, statistics.backend
    return store.current_revision, backend.read_bytes_total, backend.defragment_count


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return f"{value:g}s" if isinstance(value, float) else str(value)


@dataclass(frozen=True, slots=True)
class MemoryGauges:
    """Memory values for `/metrics`: those that can be read without a capture."""

    counts: Counts
    mapped_bytes: int | None
    """Resident bytes of the backend's file; None if the OS does not report them."""
    is_tracing: bool
    traced: Traced | None
    """Traced memory at the last capture; None if tracing was off."""
    traced_time_s: float
    """Unix time of the last traced capture, in seconds."""


class MemoryReader:
    """Takes memory captures (point-in-time measurements) of one member, one at a time.

    Args:
        config: the settings of the server.
        baseline: resolves to the process's memory before the first request.
        count_connections: returns the number of open client connections.
    """

    def __init__(
        self,
        config: Config,
        member: BuiltMember,
        driver: Driver,
        switch: TracingSwitch,
        baseline: asyncio.Future[ProcessMemory | None],
        *,
        count_connections: Callable[[], int],
    ) -> None:
        self._release = config.emulate
        is_durable = member.temporary_directory is None
        self._flags = flags_in_force(config, is_durable=is_durable)
        self._member = member
        self._driver = driver
        self._switch = switch
        self._path = member.backend.path
        self._count_connections = count_connections
        # One capture at a time, because two concurrent forked children would only be
        # slower.
        self._reading = asyncio.Lock()
        self._baseline = baseline
        self._traced: Traced | None = None
        self._traced_time_s = 0.0
        self._simulated: dict[tuple[int, ...], int] = {}

    async def capture(
        self,
        label: str = "",
        *,
        new_peak: bool = False,
        with_snapshot: bool = False,
        read_traced: Callable[[], Traced] | None = None,
    ) -> Capture:
        """Read the counts, traces and process memory, without pausing requests.

        Args:
            label: describes what happened before the capture.
            new_peak: reset the peaks of RSS and traced bytes after this capture.
            with_snapshot: fill `Traced.packed_snapshot`.
            read_traced: a function that reads the traces, instead of a forked process.

        Raises:
            CallError: the process that attributes the traced blocks failed.
        """
        apart = partial(tracing.read_traced_apart, with_snapshot=with_snapshot)
        async with self._reading:
            past = await self.past()
            counts, time_s = self._counts(), time()
            process, traced = await in_thread(
                partial(self._read, new_peak, read_traced or apart)
            )
            if traced is not None:
                traced = replace(traced, untraced_bytes=self._switch.untraced_bytes)
                self._traced, self._traced_time_s = traced, time_s
                baseline = self._switch.baseline
            else:
                baseline = await self._baseline
        return Capture(
            label=label,
            time_s=time_s,
            product=f"miniet {MINIET_VERSION}",
            profile=self._release,
            flags=self._flags,
            counts=counts,
            process=process,
            baseline=baseline,
            traced=traced,
            past=past,
        )

    async def past(self) -> Past:
        """Return facts about past activity that are needed to predict etcd's memory."""
        statistics = self._member.statistics()
        watch = statistics.watch
        is_behind = watch.victim_count or (
            watch.pending_event_count > watch.pending_response_count
        )
        unread = await self._unread() if is_behind else (0, 0)
        return Past(
            is_defragmented=statistics.backend.defragment_count > 0,
            unread_event_count=unread[0],
            unread_event_bytes=unread[1],
            simulated_mapped_bytes=self._simulated.get(_file_history(statistics)),
        )

    def note_simulated(self, mapped_bytes: int) -> None:
        """Record a simulated value for the resident size of etcd's database file.

        The value is valid until the next read or write of this member's data.
        """
        self._simulated = {_file_history(self._member.statistics()): mapped_bytes}

    async def set_tracing(
        self, on: bool, frame_count: int = 0, holder: object = None
    ) -> None:
        """Turn tracing on or off; do nothing if it is already in that state.

        Args:
            frame_count: stack frames to record per allocation; 0 means
                `tracing.FRAME_COUNT`.
            holder: see `TracingSwitch.set`.
        Raises:
            CallError: more than `FRAME_COUNT_MAX` frames, or miniet runs compiled.
        """
        if frame_count > FRAME_COUNT_MAX:
            raise CallError(
                Code.INVALID_ARGUMENT,
                f"miniet: frame_count is {frame_count}; the limit is {FRAME_COUNT_MAX}",
            )
        async with self._reading:
            held = estimated_bytes(self._counts())
            work = partial(self._switch.set, on, frame_count, self._path, held, holder)
            try:
                await in_thread(work)
            except CompiledError as error:
                raise CallError(Code.FAILED_PRECONDITION, f"miniet: {error}") from None
            self._traced = None

    async def gauges(self) -> MemoryGauges:
        """Read the cheap metrics; traced memory comes from the last capture."""
        process = await in_thread(partial(read_memory, self._path))
        is_tracing = tracemalloc.is_tracing()
        return MemoryGauges(
            self._counts(),
            process.mapped_bytes if process else None,
            is_tracing,
            self._traced if is_tracing else None,
            self._traced_time_s,
        )

    async def close(self) -> None:
        """Wait for any capture in progress; call before closing the member."""
        async with self._reading:
            pass

    async def _unread(self) -> tuple[int, int]:
        """Return how many more events etcd would hold for watchers, and their bytes."""
        # Import on a thread, because the first import would block the event loop too
        # long.
        await in_thread(
            partial(import_module, "miniet.memory.inspection.live_watchers")
        )
        from miniet.memory.inspection.holders import Amount
        from miniet.memory.inspection.live_watchers import WatcherScan
        from miniet.memory.inspection.selection import Selection

        watch = self._driver.engine.watch
        held = watch.statistics()
        queued = [*chain(*unread_batches(watch))]
        count, size_bytes = await self._driver.run(kept_steps(watch, queued))
        scan = WatcherScan(watch, Selection(None, False, 1))
        await self._driver.run(scan.backlog_steps(backlog := Amount(count, size_bytes)))
        return (
            backlog.count - held.held_event_count,
            backlog.size_bytes - held.held_event_bytes,
        )

    def _counts(self) -> Counts:
        statistics = self._member.statistics()
        return Counts.of(statistics, connection_count=self._count_connections())

    def _read(
        self, new_peak: bool, read_traced: Callable[[], Traced]
    ) -> tuple[ProcessMemory | None, Traced | None]:
        # Read the peak first, so that the capture's own allocations do not raise it.
        _, peak_bytes = tracemalloc.get_traced_memory()
        # Return freed memory to the kernel first, so that RSS does not include it.
        trim()
        process = read_memory(self._path)
        try:
            traced = None
            if tracemalloc.is_tracing():
                tracing.claim_free_pairs()
                traced = read_traced()
                traced = replace(traced, peak_bytes=max(peak_bytes, traced.total_bytes))
        except (TracingError, OSError) as error:
            raise CallError(
                Code.INTERNAL, f"miniet: cannot read the memory traces: {error}"
            ) from error
        if new_peak:
            reset_peak()
            tracemalloc.reset_peak()
        return process, traced
