"""`Facts`: what the ledger and the rules need to know, whichever source has it.

Each class adds one subject to the one before it:

    Traffic      the counters since startup
    MemberFacts  the release, the settings and the process
    RaftFacts    the raft log and the WAL
    Facts        the heap profile, the database and the clients
"""

from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from math import inf

from miniet.diagnosis.doctor.heap_owners import PART_OF, Attribution, attribute
from miniet.diagnosis.doctor.member_facts import COLLECTIONS
from miniet.diagnosis.doctor.parts import Part
from miniet.diagnosis.doctor.raft_facts import RaftFacts
from miniet.diagnosis.doctor.thresholds import (
    BACKLOG_EVENTS,
    BATCHED_SHARE,
    LARGE_MEAN_BYTES,
    LARGE_RESPONSE_BYTES,
    NOISE_BYTES,
)
from miniet.diagnosis.evidence.model import KeySize, RecordSizes, RequestGroup
from miniet.memory.predict.calibration import (
    BATCH_OPERATIONS,
    READ_COPIES,
)
from miniet.memory.predict.limit import DEFRAGMENTED_COPIES

_RECORD_BYTES = 50
"""What bbolt and the KeyValue message add to each stored key and value."""
_PAGE_FACTOR = 1.3
"""Pages in use per byte of records; 1.2 to 1.35 were measured."""
_PEAK_GOAL_SHARE = 0.75
"""Under a steady load, the collector's goal stays above this share of the peak."""
_GOAL_CYCLES = 5
"""The goal over what a mean cycle allocates: 2 with GOGC=800, 15 during ranges."""
_REWRITES_MIN = 10
"""Puts per key from which the mean put describes the history, not the live keys."""
_SAMPLE_ERROR = 2
"""How far a scan can underrate the history, which it infers from versions."""
_INTERVALS_KEPT = 3
"""kube-apiserver keeps one to two compaction intervals, and write rates vary."""
_HEADER_BYTES = 40
"""The header of a response: two IDs, the revision and the term."""
_EVENT_COPIES = 6
"""Copies of a value for each watcher with prev_kv: the previous value decoded, both
encoded, and all that again for the next event while gRPC sends the first."""
_REPLAYED_SPREAD = 6
"""How far replayed events may exceed the mean write; 4 to 6 times were measured."""
_READ_ALLOCATIONS = 4
"""Bytes that a range allocates for each byte that it returns; 2.2 to 4.2 were seen."""
_OWN_PARTS = {"Watch", "Range", "RangeStream", "Txn", "DeleteRange", "Snapshot"}
"""Methods whose calls the ledger counts as watchers or as operations."""


def _largest_bytes(records: Sequence[RecordSizes | None], count: float) -> int:
    """Return the pages of the `count` largest records, in any order."""
    groups = (g for r in records if r for g in zip(r.sizes, r.counts, strict=False))
    pages = 0.0
    for size, n in sorted(groups, reverse=True):
        pages += min(n, count) * size
        count -= min(n, count)
    return round(pages)


def _batches_bytes(records: Sequence[RecordSizes | None]) -> int:
    return sum(each.batch_bytes or 0 for each in records if each)


class Facts(RaftFacts):
    """Values derived from one member's evidence. Totals count from its last startup."""

    # The heap profile

    @cached_property
    def attribution(self) -> Attribution:
        """The heap profile by part; empty without one."""
        if heap := self.evidence.heap:
            return attribute(
                heap,
                has_backlog=self.may_have_backlog,
                fan_out_bytes_max=self.fan_out_bytes(self.request_bytes_max),
                is_embedded=bool(self.evidence.context.embedded_in),
            )
        in_use: Counter[Part] = Counter()
        if self.capture.go and (sizes := self.capture.go.bytes_by_component):
            for component, part in PART_OF.items():
                in_use[part] += sizes.get(component, 0)
        return Attribution(in_use)

    @property
    def profiled(self) -> Counter[Part]:
        """Live bytes at the last collection; empty without a heap profile."""
        heap, is_early = self.evidence.heap, self.sample.get(COLLECTIONS) in (0, 1)
        shows_live_heap = heap is None or (heap.shows_live_heap and not is_early)
        return +self.attribution.in_use if shows_live_heap else Counter()

    @property
    def allocated(self) -> Counter[Part]:
        """Bytes ever allocated; empty without a heap profile."""
        return +self.attribution.allocated

    def largest_object_bytes(self, part: Part) -> int:
        """Return the largest object that a part ever allocated; 0 without a profile."""
        return self.attribution.largest[part]

    # The database

    @property
    def mean_record_bytes(self) -> int:
        """Mean size of a stored revision."""
        counts = self.counts
        records = _PAGE_FACTOR * max(1, counts.index_revision_count)
        return min(round(counts.backend_in_use_bytes / records), self.request_bytes_max)

    @property
    def batch_bytes(self) -> int:
        """The pages that a startup or a defragmentation holds at a time, on average."""
        records = min(self.counts.index_revision_count, BATCH_OPERATIONS)
        return round(_PAGE_FACTOR * records * self.mean_record_bytes)

    @property
    def batch_bytes_max(self) -> int:
        """The same if the largest values are adjacent, as after a bulk load."""
        likely, most = self.batch_range
        return max(likely if self.needs_value_sizes else most, self.live_batch_bytes())

    @cached_property
    def batch_range(self) -> tuple[int, int]:
        """The likely and the worst-case size of a defragmentation's largest batch."""
        keys, in_use = self.evidence.keys, self.counts.backend_in_use_bytes
        records = (keys.live_records, keys.old_records) if keys else ()
        largest = _largest_bytes(records, BATCH_OPERATIONS)
        likely = max(self.batch_bytes, min(largest, in_use))
        if keys and keys.has_all_batches:
            # A compaction can move the live keys' batch next to that of the history.
            likely = min(likely, max(self.batch_bytes, _batches_bytes(records)))
            return likely, likely
        others = _largest_bytes(records, inf) - largest
        if others > _PAGE_FACTOR * in_use:  # the estimate of the history is wrong
            others = 0
        others = max(others, _RECORD_BYTES * (self.counts.key_count - BATCH_OPERATIONS))
        return likely, max(likely, in_use - others)

    @property
    def needs_value_sizes(self) -> bool:
        """Whether unscanned values could double the limit of a running member."""
        likely, most = (DEFRAGMENTED_COPIES * each for each in self.batch_range)
        return self.is_running and most - 2 * likely > self.least_limit_bytes

    def live_batch_bytes(
        self, count: float = BATCH_OPERATIONS, *, after_deletes: bool = False
    ) -> int:
        """Return that maximum after a compaction, for a batch of `count` keys.

        Deleting the keys between large values makes those values adjacent.
        """
        share = count / max(1, count, self.counts.key_count)
        keys, live = self.evidence.keys, self.live_data_bytes
        records = [keys.live_records] if keys and keys.live_records else []
        largest = _largest_bytes(records, count)
        if keys and keys.has_all_batches and not after_deletes:
            largest = min(largest, _batches_bytes(records))
        elif not (records and self.has_key_sizes) and not self.needs_value_sizes:
            largest = self.batch_range[1]
        return max(round(share * live), min(largest, live))

    @property
    def old_revision_count(self) -> int:
        """Revisions that a compaction would remove."""
        counts = self.counts
        if counts.compact_revision >= counts.current_revision:
            return 0
        return max(0, counts.index_revision_count - counts.key_count)

    @property
    def has_key_sizes(self) -> bool:
        """Whether `history_bytes` rests on the sizes of keys, not only on counts."""
        return self.evidence.keys is not None and self.evidence.keys.is_complete

    @cached_property
    def history_bytes(self) -> int:
        """Database pages that hold old revisions."""
        counts, keys, old = self.counts, self.evidence.keys, self.old_revision_count
        in_use = counts.backend_in_use_bytes
        if not old:
            return 0
        by_count = in_use * old // counts.index_revision_count
        if keys is not None and keys.is_complete:
            live = self.read_live_bytes
            if not keys.is_exact or keys.history_bytes is None:
                # A sample can miss large live values: rewrites must support the rest.
                most = max(by_count, _SAMPLE_ERROR * (keys.history_bytes or 0))
                return max(0, min(most, round(in_use - _PAGE_FACTOR * live)))
            history = keys.history_bytes + _RECORD_BYTES * old
            return in_use * history // (history + live)
        if counts.put_total < old:
            return by_count
        record = _PAGE_FACTOR * (self.mean_put_bytes + _RECORD_BYTES)
        is_typical = counts.put_total > _REWRITES_MIN * counts.key_count
        return min(in_use if is_typical else by_count, round(old * record))

    @property
    def live_data_bytes(self) -> int:
        """Size of the database after a compaction and a defragmentation."""
        return self.counts.backend_in_use_bytes - self.history_bytes

    @property
    def read_live_bytes(self) -> int:
        """The records of the live keys that were read; no compaction frees them."""
        keys = self.evidence.keys
        if keys is None or not keys.is_complete:
            return 0
        return keys.live_bytes + _RECORD_BYTES * self.counts.key_count

    @property
    def hottest_keys(self) -> Sequence[KeySize]:
        """The keys with the most rewritten bytes."""
        return self.evidence.keys.hottest if self.evidence.keys else ()

    @property
    def largest_keys(self) -> Sequence[KeySize]:
        """The keys with the largest values."""
        return self.evidence.keys.largest if self.evidence.keys else ()

    @cached_property
    def compacts_regularly(self) -> bool:
        """Whether the history is about as short as past compactions kept it."""
        counts = self.counts
        done = self.total(
            "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count"
        )
        kept = counts.current_revision - counts.compact_revision
        compacted = self.key_change_count - kept
        return done > 1 and kept <= _INTERVALS_KEPT * compacted / done

    @property
    def open_backup_count(self) -> int:
        """Snapshot streams that have started but not ended."""
        return self.open_calls("Snapshot")

    @property
    def defragment_count(self) -> int:
        """Online defragmentations."""
        return self.total("etcd_disk_backend_defrag_duration_seconds_count")

    # Clients

    @cached_property
    def open_call_counts(self) -> Counter[str]:
        """Open calls by method, without watches and operations."""
        methods = self.sample.by_label("grpc_server_started_total", "grpc_method")
        # Each has a goroutine. Filtered metrics may lack the calls that failed.
        most = self.total("go_goroutines")
        return +Counter(
            {m: min(self.open_calls(m), most) for m in methods if m not in _OWN_PARTS}
        )

    @property
    def has_backlog(self) -> bool:
        """Whether watch events wait for clients that do not read them."""
        counts = self.counts
        waiting = max(counts.pending_event_count, counts.held_event_count)
        return waiting >= BACKLOG_EVENTS

    @property
    def may_have_backlog(self) -> bool:
        """Whether any watcher is or was behind, or the evidence cannot exclude it."""
        if not self.knows("pending_event_count") or self.counts.slow_watcher_count:
            return True
        return self.has_backlog or self.replayed_bytes > 0

    def fan_out_bytes(self, value_bytes: int) -> int:
        """Return the most that sending one value to every watcher can take."""
        return _EVENT_COPIES * value_bytes * self.counts.watcher_count

    @property
    def event_count(self) -> int:
        """Watch events sent."""
        return self.total("etcd_debugging_mvcc_events_total")

    @cached_property
    def replayed_bytes(self) -> int:
        """Events sent to watchers that were catching up.

        A watcher that is up to date gets one response for each revision, and one that
        is behind gets up to 1,000 revisions in each. Once a response is in gRPC's send
        buffer, no metric counts it as pending, although the client may never read it.
        """
        sent, received = (
            self.total(f"grpc_server_msg_{way}_total", grpc_method="Watch")
            for way in ("sent", "received")
        )
        events = self.event_count
        batched = events - (sent - received)
        if not sent or batched < BATCHED_SHARE * events:
            return 0
        each = max(self.mean_put_bytes, self.mean_record_bytes)
        return min(batched * each, self.sent_bytes)

    @property
    def replayed_bytes_max(self) -> int:
        """The same if those events were large, which makes watchers fall behind."""
        return min(_REPLAYED_SPREAD * self.replayed_bytes, self.sent_bytes)

    @property
    def sent_bytes(self) -> int:
        """Size of all responses to clients."""
        return self.total("etcd_network_client_grpc_sent_bytes_total")

    @property
    def read_count(self) -> int:
        """Calls that return ranges. Most transactions write, so they count last."""
        return self.calls("Range") + self.calls("RangeStream") or self.calls("Txn")

    @cached_property
    def has_large_reads(self) -> bool:
        """Whether the log, the profile or the mean response shows large ranges."""
        largest = self.largest_object_bytes(Part.RANGES)
        if self.logged_ranges or largest >= LARGE_RESPONSE_BYTES:
            return True
        if self.profiled_discarded_bytes:
            return True
        usual = max(LARGE_MEAN_BYTES * self.read_count, self.replayed_bytes_max)
        # A profile records every allocation of several MiB, so it outranks the mean.
        return not largest and self.range_bytes > usual

    @property
    def may_mistake_garbage(self) -> bool:
        """Whether an unknown, high GOGC would explain the heap as well as ranges do.

        It makes every collection cycle long, and keeps the collector's goal at the
        heap's peak. A moderate mean response also fits paginated lists.
        """
        go = self.capture.go
        if go is None or self.setting("GOGC") or self.logged_ranges:
            return False
        # A profile also records small responses, and those prove nothing.
        is_seen = self.concurrent_range_bytes >= LARGE_RESPONSE_BYTES
        if is_seen or self.open_calls("Range") or self.profiled_discarded_bytes:
            return False
        is_moderate = self.range_bytes < LARGE_RESPONSE_BYTES * self.read_count
        peak = go.heap_in_use_bytes + go.heap_idle_bytes
        cycles = max(1, self.total(COLLECTIONS))
        cycle = self.total("go_memstats_alloc_bytes_total") / cycles
        is_steady = _PEAK_GOAL_SHARE * peak < go.next_gc_bytes < _GOAL_CYCLES * cycle
        return is_moderate and is_steady

    @property
    def unary_bytes(self) -> int:
        """Bytes sent to clients that watch events and backups do not explain."""
        return self._unary_bytes(values_per_event=2)  # with the previous value

    @cached_property
    def range_bytes(self) -> int:
        """The part of `unary_bytes` that ranges may have returned."""
        return self._of_ranges(self.unary_bytes)

    @property
    def range_bytes_max(self) -> int:
        """The same if no watcher asks for previous values."""
        return self._of_ranges(self._unary_bytes(values_per_event=1))

    def _of_ranges(self, unary_bytes: int) -> int:
        deleted = self.has_large_deletes * self.allocated[Part.DELETES]
        deleted = max(deleted, self.concurrent_delete_bytes)
        return max(0, unary_bytes - deleted) if self.read_count else 0

    def _unary_bytes(self, values_per_event: int) -> int:
        each = values_per_event * min(self.mean_put_bytes, self.mean_record_bytes)
        events = each * self.event_count
        headers = _HEADER_BYTES * self.total("grpc_server_msg_sent_total")
        backups = self.calls("Snapshot") * self.counts.backend_size_bytes
        return max(0, self.sent_bytes - events - headers - backups)

    def discarded_bytes(self, group: RequestGroup) -> int:
        """Return the most that one logged read can have loaded without returning it."""
        if group.is_sorted:
            return self.counts.backend_in_use_bytes
        if group.is_keys_only and self.release.reads_values_for_keys:
            return group.response_count_max * self.mean_record_bytes
        return 0

    @property
    def profiled_discarded_bytes(self) -> int:
        """What reads allocated since startup beyond any use; 0 without a profile."""
        # A transaction's compare also reads the value that it replaces.
        compared = round(READ_COPIES * self.written_bytes)
        used = _READ_ALLOCATIONS * self.range_bytes_max + compared
        unused = self.allocated[Part.RANGES] - used
        return unused if unused > max(used, NOISE_BYTES) else 0

    @property
    def has_large_deletes(self) -> bool:
        """Whether the log or the profile shows deletes that returned much."""
        if self.concurrent_delete_bytes >= LARGE_RESPONSE_BYTES:
            return True
        count = max(1, self.key_change_count - self.counts.put_total)
        return self.allocated[Part.DELETES] >= LARGE_RESPONSE_BYTES * count

    @cached_property
    def _logged_responses(self) -> Sequence[RequestGroup]:
        groups = self.evidence.log.requests if self.evidence.log else ()
        large = (
            group
            for group in groups
            if max(group.response_bytes_max, self.discarded_bytes(group))
            >= LARGE_RESPONSE_BYTES
        )
        return sorted(large, key=lambda g: (not g.client, -g.response_bytes))

    @property
    def logged_ranges(self) -> Sequence[RequestGroup]:
        """Large reads in the log: those with a client first, then by size."""
        return [g for g in self._logged_responses if g.method != "DeleteRange"]

    @property
    def logged_deletes(self) -> Sequence[RequestGroup]:
        """Deletes with large responses in the log, in the same order."""
        return [g for g in self._logged_responses if g.method == "DeleteRange"]

    @property
    def concurrent_range_bytes(self) -> int:
        """The most range response bytes known to have been in progress at one time."""
        return max(
            self.counts.response_in_flight_bytes_max,
            self.counts.range_response_bytes_max,
            self._concurrent_bytes(Part.RANGES, self.logged_ranges),
        )

    @property
    def concurrent_delete_bytes(self) -> int:
        """The same for deletes."""
        return self._concurrent_bytes(Part.DELETES, self.logged_deletes)

    def _concurrent_bytes(self, part: Part, groups: Sequence[RequestGroup]) -> int:
        logged = (max(g.concurrent_bytes_max, g.response_bytes_max) for g in groups)
        return max(self.largest_object_bytes(part), max(logged, default=0))
