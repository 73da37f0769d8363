"""`Facts`: values for the ledger and the rules, derived from any available source.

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
from miniet.diagnosis.doctor.raft_facts import RaftFacts
from miniet.diagnosis.doctor.thresholds import (
    BACKLOG_EVENTS,
    BATCHED_SHARE,
    LARGE_MEAN_BYTES,
    LARGE_RESPONSE_BYTES,
    NOISE_BYTES,
)
from miniet.diagnosis.evidence.model import KeySize, RecordSizes, RequestGroup
from miniet.memory.etcd_sizes import RECORD_BYTES
from miniet.memory.parts import Part
from miniet.memory.predict.calibration import READ_COPIES
from miniet.memory.predict.limit import DEFRAGMENTED_COPIES
from miniet.releases import BATCH_OPERATIONS

_PAGE_FACTOR = 1.3
"""Bytes of database pages in use per byte of records; 1.2 to 1.35 were measured."""
_PEAK_GOAL_SHARE = 0.75
"""Under a steady load, Go's heap goal stays above this share of the heap's peak."""
_GOAL_CYCLES = 5
"""Distinguishes a high GOGC from large ranges. Go's heap goal, divided by the bytes
allocated in a mean GC cycle, is 2 with GOGC=800 but 15 during large ranges. A high GOGC
is a possible cause only if that ratio is below this value."""
_REWRITES_MIN = 10
"""With more puts per key than this, most puts are rewrites. The mean put size is then a
good estimate of the size of an old revision."""
_SAMPLE_ERROR = 2
"""The factor by which a key scan can underestimate the history, which it infers from
the keys' versions."""
_INTERVALS_KEPT = 3
"""History of up to this many compaction intervals counts as regularly compacted.
kube-apiserver keeps one to two intervals, and write rates vary."""
_HEADER_BYTES = 40
"""Size of a response header: two IDs, the revision and the term."""
_BACKUP_CHUNK_BYTES = 32 << 10
"""The data in each message of a snapshot stream."""
_EVENT_COPIES = 6
"""Copies of a value for each watcher with prev_kv. An event takes three: the decoded
previous value, and both values encoded. The next event takes three more while gRPC
sends the first."""
_REPLAYED_SPREAD = 6
"""The factor by which events sent to a lagging watcher may be larger than the mean
write; 4 to 6 were measured."""
_READ_ALLOCATIONS = 4
"""Bytes that a range allocates for each byte that it returns; 2.2 to 4.2 were seen."""
_OWN_PARTS = {"Watch", "Range", "RangeStream", "Txn", "DeleteRange", "Snapshot"}
"""gRPC methods that the ledger counts as watchers or operations, not as open calls."""


def _largest_bytes(records: Sequence[RecordSizes | None], count: float) -> int:
    """Return the page bytes of the `count` largest records, adjacent or not."""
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
        """The heap profile's bytes by part; empty without a profile."""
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
        """Live bytes by part at the last GC; empty without a heap profile."""
        heap, is_early = self.evidence.heap, self.sample.get(COLLECTIONS) in (0, 1)
        shows_live_heap = heap is None or (heap.shows_live_heap and not is_early)
        return +self.attribution.in_use if shows_live_heap else Counter()

    @property
    def allocated(self) -> Counter[Part]:
        """Bytes allocated since startup, by part; empty without a heap profile."""
        return +self.attribution.allocated

    def largest_object_bytes(self, part: Part) -> int:
        """Return the size of a part's largest allocation; 0 without a profile."""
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
        """Mean size of a batch of 10,000 database records, in bytes of pages.

        Startup and defragmentation each hold one such batch in memory at a time.
        """
        records = min(self.counts.index_revision_count, BATCH_OPERATIONS)
        return round(_PAGE_FACTOR * records * self.mean_record_bytes)

    @property
    def batch_bytes_max(self) -> int:
        """The bytes of the largest batch of 10,000 database records to allow for.

        It assumes that the largest values are adjacent, as after a bulk load.
        """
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
            # The live keys and the old revisions each have a largest batch. A
            # compaction can make these two batches adjacent, so add their sizes.
            likely = min(likely, max(self.batch_bytes, _batches_bytes(records)))
            return likely, likely
        others = _largest_bytes(records, inf) - largest
        if not (keys and keys.is_exact):  # an estimate of them is no lower bound
            others = 0
        others = max(others, RECORD_BYTES * (self.counts.key_count - BATCH_OPERATIONS))
        return likely, max(likely, in_use - others)

    @property
    def needs_value_sizes(self) -> bool:
        """Whether advising a memory limit requires the sizes of the values.

        It does for a running member if defragmenting large, adjacent values could
        double the limit.
        """
        likely, most = (DEFRAGMENTED_COPIES * each for each in self.batch_range)
        return self.is_running and most - 2 * likely > self.least_limit_bytes

    def live_batch_bytes(
        self, count: float = BATCH_OPERATIONS, *, after_deletes: bool = False
    ) -> int:
        """Return the most bytes that `count` adjacent keys take after a compaction.

        Deleting the keys between large values makes those values adjacent. So with
        `after_deletes`, the present order of the keys is ignored.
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
        """The number of revisions that a compaction would remove."""
        counts = self.counts
        if counts.compact_revision >= counts.current_revision:
            return 0
        return max(0, counts.index_revision_count - counts.key_count)

    @property
    def has_key_sizes(self) -> bool:
        """Whether `history_bytes` is based on key sizes, not only on counts."""
        return self.evidence.keys is not None and self.evidence.keys.is_complete

    @cached_property
    def history_bytes(self) -> int:
        """Size of the database pages that hold old revisions."""
        counts, keys, old = self.counts, self.evidence.keys, self.old_revision_count
        in_use = counts.backend_in_use_bytes
        if not old:
            return 0
        by_count = in_use * old // counts.index_revision_count
        if keys is not None and keys.is_complete:
            live = self.read_live_bytes
            if not keys.is_exact or keys.history_bytes is None:
                # A scan through the API sees only live data, and the rest of the pages
                # may not all be history. So cap the history at an estimate from the
                # number of old revisions.
                most = max(by_count, _SAMPLE_ERROR * (keys.history_bytes or 0))
                return max(0, min(most, round(in_use - _PAGE_FACTOR * live)))
            history = keys.history_bytes + RECORD_BYTES * old
            return in_use * history // (history + live)
        if counts.put_total < old:
            return by_count
        record = _PAGE_FACTOR * (self.mean_put_bytes + RECORD_BYTES)
        is_typical = counts.put_total > _REWRITES_MIN * counts.key_count
        return min(in_use if is_typical else by_count, round(old * record))

    @property
    def live_data_bytes(self) -> int:
        """Size of the database after a compaction and a defragmentation."""
        return self.counts.backend_in_use_bytes - self.history_bytes

    @property
    def read_live_bytes(self) -> int:
        """Size of the scanned live keys' records, which no compaction frees."""
        keys = self.evidence.keys
        if keys is None or not keys.is_complete:
            return 0
        return keys.live_bytes + RECORD_BYTES * self.counts.key_count

    @property
    def hottest_keys(self) -> Sequence[KeySize]:
        """The keys with the most rewritten bytes."""
        return self.evidence.keys.hottest if self.evidence.keys else ()

    @property
    def largest_keys(self) -> Sequence[KeySize]:
        """The keys with the largest values."""
        return self.evidence.keys.largest if self.evidence.keys else ()

    @property
    def compaction_count(self) -> float:
        """The number of compactions since startup."""
        return self.total(
            "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds_count"
        )

    @cached_property
    def compacts_regularly(self) -> bool:
        """Whether the history is about as short as regular compaction keeps it.

        The history may span `_INTERVALS_KEPT` times the mean number of revisions
        between two compactions.
        """
        counts, done = self.counts, self.compaction_count
        kept = counts.current_revision - counts.compact_revision
        compacted = self.key_change_count - kept
        return done > 1 and kept <= _INTERVALS_KEPT * compacted / done

    @property
    def open_backup_count(self) -> int:
        """Snapshot streams that have started but not ended."""
        return self.open_calls("Snapshot")

    @property
    def defragment_count(self) -> int:
        """The number of online defragmentations since startup."""
        return self.total("etcd_disk_backend_defrag_duration_seconds_count")

    # Clients

    @cached_property
    def open_call_counts(self) -> Counter[str]:
        """Open calls by gRPC method, excluding watches and operations."""
        methods = self.sample.by_label("grpc_server_started_total", "grpc_method")
        # Filtered metrics may omit failed calls, which then look open. Each open call
        # has a goroutine, so cap the count at the number of goroutines.
        most = self.total("go_goroutines")
        return +Counter(
            {m: min(self.open_calls(m), most) for m in methods if m not in _OWN_PARTS}
        )

    @property
    def has_backlog(self) -> bool:
        """Whether watch events are queued for clients that do not read them."""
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
        """Return the most heap that sending one value to every watcher takes."""
        return _EVENT_COPIES * value_bytes * self.counts.watcher_count

    @property
    def event_count(self) -> int:
        """The number of watch events sent since startup."""
        return self.total("etcd_debugging_mvcc_events_total")

    @cached_property
    def replayed_bytes(self) -> int:
        """Estimated size of the events sent to watchers that were catching up.

        This is inferred from events that outnumber responses: an up-to-date watcher
        gets one response per revision, and a lagging one gets up to 1,000 revisions per
        response. Once a response is in gRPC's send buffer, no metric counts it as
        pending, although the client may never read it.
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
        """An upper bound on `replayed_bytes`.

        Watchers tend to lag on large events, so those events can exceed the mean size.
        """
        return min(_REPLAYED_SPREAD * self.replayed_bytes, self.sent_bytes)

    @property
    def sent_bytes(self) -> int:
        """Size of all responses to clients."""
        return self.total("etcd_network_client_grpc_sent_bytes_total")

    @property
    def read_count(self) -> int:
        """The number of range calls, or of Txn calls if there are none.

        Txn calls are only a fallback because most transactions write.
        """
        ranges = self.accepted_calls("Range") + self.accepted_calls("RangeStream")
        return ranges or self.accepted_calls("Txn")

    @cached_property
    def has_large_reads(self) -> bool:
        """Whether the log, the profile or the mean response shows large ranges."""
        largest = self.largest_object_bytes(Part.RANGES)
        if self.logged_ranges or largest >= LARGE_RESPONSE_BYTES:
            return True
        if self.profiled_discarded_bytes:
            return True
        usual = max(LARGE_MEAN_BYTES * self.read_count, self.replayed_bytes_max)
        # A profile records every allocation of several MiB. If it has only small range
        # allocations, there were no large ranges. If it has none, judge by the mean
        # response size.
        return not largest and self.range_bytes > usual

    @property
    def may_mistake_garbage(self) -> bool:
        """Whether garbage from a high GOGC could be mistaken for large ranges.

        This applies only if GOGC is unknown. The signs of a high GOGC are long GC
        cycles, and a heap goal that stays near the heap's peak. A moderate mean
        response size does not prove large ranges, because paginated lists produce the
        same mean.
        """
        go = self.capture.go
        if go is None or self.setting("GOGC") or self.logged_ranges:
            return False
        # Only a large response proves that ranges, rather than a high GOGC, made the
        # heap grow. Range allocations in a profile are not enough, because they include
        # small responses.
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
        """Response bytes sent to clients, excluding watch events and backups."""
        # Each event may also carry the previous value.
        return self._unary_bytes(values_per_event=2)

    @cached_property
    def range_bytes(self) -> int:
        """The part of `unary_bytes` that ranges may have returned."""
        return self._of_ranges(self.unary_bytes)

    @property
    def range_bytes_max(self) -> int:
        """Upper bound on `range_bytes`, if no watcher requests prev_kv."""
        return self._of_ranges(self._unary_bytes(values_per_event=1))

    def _of_ranges(self, unary_bytes: int) -> int:
        deleted = self.has_large_deletes * self.allocated[Part.DELETES]
        deleted = max(deleted, self.concurrent_delete_bytes)
        return max(0, unary_bytes - deleted) if self.read_count else 0

    def _unary_bytes(self, values_per_event: int) -> int:
        each = values_per_event * min(self.mean_put_bytes, self.mean_record_bytes)
        events = each * self.event_count
        headers = _HEADER_BYTES * self.total("grpc_server_msg_sent_total")
        return max(0, self.sent_bytes - events - headers - self._backup_bytes)

    @property
    def _backup_bytes(self) -> int:
        """Size of all backups, which a later defragmentation does not change."""
        chunks = self.total("grpc_server_msg_sent_total", grpc_method="Snapshot")
        whole = self.accepted_calls("Snapshot") * self.counts.backend_size_bytes
        return chunks * _BACKUP_CHUNK_BYTES or whole

    def discarded_bytes(self, group: RequestGroup) -> int:
        """Return the most bytes that one logged read loaded but did not return."""
        if group.is_sorted:
            return self.counts.backend_in_use_bytes
        if group.is_keys_only and self.release.reads_values_for_keys:
            usual = group.response_count_max * self.mean_record_bytes
            return max(usual, self.listed_bytes(group))
        return 0

    def listed_bytes(self, group: RequestGroup) -> int:
        """Return the fewest value bytes that a logged keys-only read has loaded.

        It takes the size of the prefixes that the read overlaps, or of the whole store.
        For each key that was not listed, it then subtracts the largest possible value.
        """
        keys, prefix = self.evidence.keys, group.prefix
        rows = [
            row.counts
            for row in (keys.prefixes.rows if keys else ())
            if row.prefix.startswith(prefix)
            or prefix.startswith(row.prefix.rstrip("*"))
        ]
        if rows:
            count = sum(row.key_count for row in rows)
            total = sum(row.value_bytes for row in rows)
            largest = max((key.value_bytes for key in self.largest_keys), default=total)
        elif self.has_key_sizes:
            return 0  # the keys have been deleted since
        else:
            count, largest = self.counts.index_revision_count, self.request_bytes_max
            total = count * self.mean_record_bytes
        return max(0, total - max(0, count - group.response_count_max) * largest)

    @property
    def profiled_discarded_bytes(self) -> int:
        """Bytes that reads allocated beyond their needs; 0 without a profile.

        This is a sign of reads that load values without returning them, such as sorts.
        """
        # Txn comparisons read the stored values without returning them. Count these
        # reads as needed, so that they do not look like discarded values.
        compared = round(READ_COPIES * self.written_bytes)
        used = _READ_ALLOCATIONS * self.range_bytes_max + compared
        unused = self.allocated[Part.RANGES] - used
        return unused if unused > max(used, NOISE_BYTES) else 0

    @property
    def has_large_deletes(self) -> bool:
        """Whether the log or the profile shows deletes with large responses."""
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
        """Large reads in the log, those with a known client first, then by size."""
        return [g for g in self._logged_responses if g.method != "DeleteRange"]

    @property
    def logged_deletes(self) -> Sequence[RequestGroup]:
        """Deletes with large responses in the log, sorted like `logged_ranges`."""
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
        """The most delete response bytes known to have been in progress together."""
        return self._concurrent_bytes(Part.DELETES, self.logged_deletes)

    def _concurrent_bytes(self, part: Part, groups: Sequence[RequestGroup]) -> int:
        logged = (max(g.concurrent_bytes_max, g.response_bytes_max) for g in groups)
        return max(self.largest_object_bytes(part), max(logged, default=0))
