"""`Counters`: the counters of a traced member, read at every `steps.checkpoint`."""

from collections import Counter
from collections.abc import Callable, Mapping
from operator import sub

from miniet.clock import monotonic
from miniet.common.schema import KEY_BUCKET
from miniet.common.units import KIB, counted, signed_size, size
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.open_calls import OPEN_CALLS
from miniet.memory.process import read_mapped_bytes
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.transport.clients import Clients
from miniet.server.transport.wire_protocol import ClientProtocol
from miniet.trace.data import marks
from miniet.trace.data.samples import FILE, IN_USE

_BEHIND_BYTES = 512 * KIB
_EXIT_GAP_S = 0.03
"""When Python exits, grpcio cancels its streams one by one, and then disconnects. None
of the pauses in that series is this long."""
_STEP_ITEMS = 256
"""Take a sample if this many keys were deleted or scanned since the last checkpoint,
because that work creates large temporary lists."""
_RECORD_SHARE = 0.02
_RECORD_STEPS = {
    **dict.fromkeys(("log_bytes", "in_use_bytes", "leased_bytes"), 32 * KIB),
    **dict.fromkeys(("event_bytes", "response_bytes"), 32 * KIB),
    **dict.fromkeys(("connections", "watchers", "leases"), 32),
}
"""The gauges that trigger a sample when they reach a new maximum. Each value is the
minimum rise of that gauge between two such samples."""


class Counters:
    """Tracks a member's events and levels for the `Sampler`.

    A level is a gauge that is cheap to read, such as the number of watchers.

    events: how often each event has occurred, by mark name. Each event replaces this
        mapping with a new object.
    first, highest: each level at the start of the trace, and its maximum since then.
    is_idle: whether no request and no background work is in progress.
    overlapped_bytes: total size of the requests that arrived while others were in
        progress.
    """

    def __init__(
        self,
        member: BuiltMember,
        clients: Clients,
        on_counts: Callable[[Counts], None],
        *,
        has_own_process: bool,
    ) -> None:
        self.has_own_process, self._on_counts = has_own_process, on_counts
        self._member, self._engine, self._clients = member, member.engine, clients
        methods = member.call_metrics.methods
        self._backups = next(each for each in methods if each.method == "Snapshot")
        self._endless = {OPEN_CALLS[m.path]: m for m in methods if m.path in OPEN_CALLS}
        self._open_total, self._open_counts = -1, dict[str, int]()
        self._freed_before = self._freed()
        self.first = self._levels = self._read_levels()
        self.highest = dict(self._levels)
        self._due = {name: self.first[name] for name in _RECORD_STEPS}
        # The last polled values of three conditions: a watcher is behind; a backup is
        # in progress; log truncation is waiting for a snapshot to be sent.
        self._states = False, False, False
        self._changes = Counter[str]()
        self._grown_bytes = Counter[str]()
        self._deleted_total = self._engine.store.compaction_deleted_total
        self._keys_bytes = self.overlapped_bytes = 0
        self._traffic = member.call_metrics.received_bytes_total, 0
        self.events: Mapping[str, int] = self._read_events()
        # Connections that were open when the last request arrived.
        self._connection_count = 0
        # Watchers that had closed while all of those connections stayed open.
        self._early_close_count = self._close_count = self.events[marks.CLOSE]
        # When the latest series of closes began and ended; see `_EXIT_GAP_S`.
        self._first_close_s = self._last_close_s = 0.0
        self.is_idle, self._is_deleting, self._is_scanning = True, False, False
        self._live_count, self._scanned_count = 0, member.backend.batch_tx.scanned_count

    def poll(self) -> bool:
        """Read the counters; return whether they changed enough to need a sample."""
        calls = self._member.call_metrics
        traffic = calls.received_bytes_total, calls.sent_bytes_total
        live_count = self._engine.store.index.live_count
        self._is_deleting = self._live_count - live_count >= _STEP_ITEMS
        scanned_count = self._member.backend.batch_tx.scanned_count
        self._is_scanning = scanned_count - self._scanned_count >= _STEP_ITEMS
        self._live_count, self._scanned_count = live_count, scanned_count
        # In the middle of a txn, do not read the remaining counters after each
        # operation. Reading them once after the whole txn is enough.
        if self._engine.store.is_writing and traffic == self._traffic:
            self.is_idle = False
            return self._is_deleting
        if calls.requests_in_flight > 1:
            self.overlapped_bytes += traffic[0] - self._traffic[0]
        self._follow_closes(has_request=traffic[0] != self._traffic[0])
        self._traffic = traffic
        engine, levels, is_due = self._engine, self._read_levels(), False
        if levels != self._levels:
            is_due = self._note_levels(levels)
        states = self._is_behind(), self._has_backup(), engine.is_log_held
        if states != self._states:
            self._note_states(states)
        if engine.store.compaction_pending:
            self._follow_compaction()
        if (events := self._read_events()) != self.events:
            self.events = events
        self.is_idle = not (
            levels["requests"]
            or engine.is_applying
            or engine.store.compaction_pending
            or engine.watch.has_unsynced
        )
        return is_due or self._is_deleting or self._is_scanning

    def _follow_closes(self, *, has_request: bool) -> None:
        """Separate the watchers that a client cancels from those that end at its exit.

        A cancel is deliberate (*early*) if a request or a pause follows it while the
        client is still connected, or if the series of cancels outlasts any exit.
        """
        if has_request:
            self._connection_count = self._clients.count
        count = self._engine.watch.places.closed_total
        is_connected = self._clients.count >= self._connection_count
        if count == self._early_close_count or not is_connected:
            return
        now_s = monotonic()
        if now_s - self._last_close_s >= _EXIT_GAP_S:
            self._early_close_count, self._first_close_s = self._close_count, now_s
        if count != self._close_count:
            self._close_count, self._last_close_s = count, now_s
        if has_request or now_s - self._first_close_s >= marks.EXIT_S:
            self._early_close_count = count

    @property
    def late_close_count(self) -> int:
        """How many watchers closed after the last request, as their client left."""
        return self.events[marks.CLOSE] - self._early_close_count

    def state(self) -> object:
        """Return a value to compare with an earlier one, to detect server activity.

        If the value is unchanged, an idle member's memory is unchanged too.
        """
        return self._levels, self.events, self.streamed_total()

    def counts(self) -> Counts:
        """Return the full `Counts`. This takes 100 times as long as `poll`."""
        counts = Counts.of(
            self._member.statistics(), connection_count=self._clients.count
        )
        self._on_counts(counts)
        return counts

    def copied_bytes_total(self) -> int:
        """Return the bytes that ranges have copied from the backend to the heap."""
        return self._engine.store.copied_bytes_total

    def arriving_bytes(self) -> int:
        """Return the size of the client data that has arrived but is not yet parsed.

        No component owns that memory.
        """
        return self._member.call_metrics.arriving_bytes

    def unsent_bytes(self) -> int:
        """Return the bytes that gRPC streams buffer until their clients read them."""
        wires = (
            c for c in self._clients.connections() if isinstance(c, ClientProtocol)
        )
        return sum(each.connection.unsent_bytes() for each in wires)

    def streamed_total(self) -> int:
        """Return how many watch events have moved to their connections."""
        return self._engine.watch.undelivered.events_total

    def holders(self) -> list[Component]:
        """Return the components that may now use far more than `Counts` implies.

        The most likely component comes first.
        """
        _, has_backup, is_sending_snapshot = self._states
        is_possible = {
            Component.WATCH: self._engine.watch.has_unsynced,
            Component.SERVER: True,
            Component.MVCC: self._is_deleting,
            Component.BACKEND: self._is_scanning or has_backup or is_sending_snapshot,
        }
        return [component for component in is_possible if is_possible[component]]

    def mapped_bytes(self) -> int | None:
        """Return the resident size of the backend. This takes a few milliseconds."""
        path = self._member.backend.path
        if (size_bytes := read_mapped_bytes(path)) is not None:
            return size_bytes
        # A defragmentation has just replaced the file, and the old one is still mapped.
        return read_mapped_bytes(f"{path} (deleted)")

    def add_effect(self, mark: marks.Mark) -> None:
        """Record in `mark` how its server event affected memory, if that is known."""
        entries, payload_bytes, revisions, file_bytes = map(
            sub, self._freed(), self._freed_before
        )
        log = Component.RAFT
        match mark.name:
            case marks.TRUNCATION:
                gone = Counts(
                    raft_entry_count=entries, raft_payload_bytes=payload_bytes
                )
                mark.changes[log.label] = -estimated_bytes(gone)[log]
            case marks.COMPACTION:
                mark.changes[IN_USE] = self._grown_bytes[mark.name]
                mark.note = f"{counted(revisions, 'revision')} removed"
            case marks.DEFRAGMENTATION:
                mark.changes[FILE] = -file_bytes
            case marks.BEHIND:
                mark.note = f"up to {size(self.highest['event_bytes'])} held at once"
            case marks.RESPONSE:
                unsent = size(self.highest["response_bytes"])
                mark.note = f"up to {unsent} waiting to be sent"
            case marks.BACKUP | marks.LOG_HELD if self._grown_bytes[mark.name] >= KIB:
                row = FILE if mark.name == marks.BACKUP else log.label
                mark.note = (
                    f"{row} {signed_size(self._grown_bytes[mark.name])} meanwhile"
                )
            case marks.NOSPACE:
                mark.note = "the backend reached its quota"

    def _follow_compaction(self) -> None:
        """Add up the backend bytes that the running compaction has deleted.

        This runs just before and just after each batch of the compaction's deletes. So
        the key bucket's change in size between those two calls is due to the
        compaction.
        """
        size_bytes = self._member.backend.bucket_bytes(KEY_BUCKET) or 0
        deleted = self._engine.store.compaction_deleted_total
        if deleted != self._deleted_total:
            self._grown_bytes[marks.COMPACTION] += size_bytes - self._keys_bytes
        self._deleted_total, self._keys_bytes = deleted, size_bytes

    def _read_levels(self) -> dict[str, int]:
        engine, calls, backend = (
            self._engine,
            self._member.call_metrics,
            self._member.backend,
        )
        return {
            "log_bytes": engine.raft_storage.payload_bytes,
            "file_bytes": backend.size_bytes,
            "in_use_bytes": backend.size_in_use_bytes,
            "leased_bytes": engine.lessor.attached_key_bytes,
            "event_bytes": engine.watch.undelivered.held_event_bytes,
            "response_bytes": calls.response_in_flight_bytes,
            "keys": len(engine.store.index),
            "revisions": engine.store.index.revision_count,
            "connections": self._clients.count,
            "tls_connections": self._clients.tls_count,
            "watchers": engine.watch.places.watcher_count,
            "leases": engine.lessor.lease_count,
            "requests": calls.requests_in_flight,
            **self._read_open_calls(calls.calls_in_flight - calls.requests_in_flight),
        }

    def _read_open_calls(self, total: int) -> dict[str, int]:
        """Return the open calls by method.

        Counting them is slow, so it is repeated only if `total` has changed.
        """
        if total != self._open_total:
            self._open_total = total
            for name, calls in self._endless.items():
                self._open_counts[name] = calls.started - sum(calls.handled)
        return self._open_counts

    def _read_events(self) -> dict[str, int]:
        """Return how often each server event has occurred.

        The order of the keys determines the order of a sample's marks.
        """
        engine, lessor, changes = self._engine, self._engine.lessor, self._changes
        return {
            marks.BEHIND: changes.get(marks.BEHIND, 0),
            marks.CAUGHT_UP: changes.get(marks.CAUGHT_UP, 0),
            marks.CLOSE: engine.watch.places.closed_total,
            marks.BACKUP: self._backups.started,
            marks.BACKUP_END: sum(self._backups.handled),
            marks.LOG_HELD: changes.get(marks.LOG_HELD, 0),
            marks.LOG_RELEASED: changes.get(marks.LOG_RELEASED, 0),
            marks.EXPIRY: lessor.expired_total,
            marks.REVOCATION: lessor.revoked_total - lessor.expired_total,
            marks.TRUNCATION: engine.log_snapshots.truncations_total,
            marks.COMPACTION: engine.store.compactions_total,
            marks.DEFRAGMENTATION: self._member.backend.defragment_count,
            marks.RESPONSE: self._member.call_metrics.marked_responses_total,
            marks.NOSPACE: engine.alarms.nospace_total,
        }

    def _freed(self) -> tuple[int, int, int, int]:
        return (
            self._engine.log_snapshots.truncated_entries_total,
            self._engine.log_snapshots.truncated_bytes_total,
            self._engine.store.compaction_deleted_total,
            self._member.backend.reclaimed_bytes_total,
        )

    def _note_levels(self, levels: dict[str, int]) -> bool:
        last, self._levels = self._levels, levels
        _, has_backup, is_log_held = self._states
        if has_backup:
            self._grown_bytes[marks.BACKUP] += levels["file_bytes"] - last["file_bytes"]
        if is_log_held:
            grown_bytes = levels["log_bytes"] - last["log_bytes"]
            self._grown_bytes[marks.LOG_HELD] += max(grown_bytes, 0)
        # Request a sample when many events have moved from watchers' queues to their
        # connections. That move changes two components, but not tracemalloc's total.
        has_moved = last["event_bytes"] - levels["event_bytes"] >= _BEHIND_BYTES // 2
        is_due = has_moved or levels["file_bytes"] < last["file_bytes"]
        for name, level in levels.items():
            if level > self.highest[name]:
                self.highest[name] = level
                if level > self._due.get(name, level):
                    least = _RECORD_STEPS[name]
                    step = round(_RECORD_SHARE * (level - self.first[name]))
                    self._due[name], is_due = level + max(step, least), True
        return is_due

    def _is_behind(self) -> bool:
        watch, waiting = self._engine.watch, self._engine.watch.undelivered
        if self._states[0]:
            return watch.has_victims or waiting.held_event_bytes >= _BEHIND_BYTES // 8
        # A single large event does not count as a backlog.
        return watch.has_victims or (
            waiting.held_event_bytes >= _BEHIND_BYTES and waiting.held_event_count > 1
        )

    def _has_backup(self) -> bool:
        return self._backups.started > sum(self._backups.handled)

    def _note_states(self, states: tuple[bool, bool, bool]) -> None:
        (was_behind, _, was_held), (is_behind, _, is_held) = self._states, states
        self._states = states
        has_closed = self._engine.watch.places.closed_total > self.events[marks.CLOSE]
        self._changes[marks.BEHIND] += is_behind and not was_behind
        self._changes[marks.CAUGHT_UP] += was_behind and not (is_behind or has_closed)
        self._changes[marks.LOG_HELD] += is_held and not was_held
        self._changes[marks.LOG_RELEASED] += was_held and not is_held
