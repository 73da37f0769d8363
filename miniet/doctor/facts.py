"""`Facts`: what the ledger and the rules need to know, whichever source has it."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import accumulate
from math import inf

from miniet.doctor import rates
from miniet.doctor.heap_owners import PART_OF, Attribution, attribute
from miniet.doctor.parts import Part
from miniet.doctor.thresholds import (
    BACKLOG_EVENTS,
    BATCHED_SHARE,
    JUST_RESTARTED_S,
    LARGE_MEAN_BYTES,
    LARGE_RESPONSE_BYTES,
    LIMIT_SHARE,
    NOISE_BYTES,
    RECENT_S,
)
from miniet.evidence.endpoint.etcd_counts import ASSUMED_KEY_BYTES
from miniet.evidence.entry_sizes import CHUNK_ENTRIES, RECENT_ENTRIES
from miniet.evidence.metrics import STARTED, MetricSample
from miniet.evidence.model import Cgroup, Evidence, KeySize, RecordSizes, RequestGroup
from miniet.evidence.traffic import FROM_WAL, Traffic
from miniet.memory.capture import Source
from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.predict import profile_of
from miniet.predict.calibration import (
    BATCH_OPERATIONS,
    HEAP_MIN_BYTES,
    READ_COPIES,
    SEGMENT_BYTES,
)
from miniet.predict.go_model import parse_go_limit, parse_gogc
from miniet.predict.limit import CACHE_BYTES, DEFRAGMENTED_COPIES
from miniet.predict.raft_log import CATCH_UP, LogLength, Replication
from miniet.releases import CATCHUP_ENTRIES, MAX_REQUEST_BYTES, MAX_TXN_OPS, release_of

DEFAULT_HEAP_FACTOR = 2.0
"""With the default GOGC, the heap grows to twice its live size."""
_TXNS_OF_SEVERAL_OPERATIONS = ("etcd_mvcc_txn_total", "etcd_debugging_mvcc_txn_total")
_RECORD_BYTES = 50
"""What bbolt and the KeyValue message add to each stored key and value."""
_PAGE_FACTOR = 1.3
"""Pages in use per byte of records; 1.2 to 1.35 were measured."""
_ARENA_BYTES = 64 << 20
"""Old Go releases map heap in steps of this size, without touching it."""
_OFF = 1 << 60
"""With GOGC=off and no GOMEMLIMIT, the collector's goal is at least this."""
_GOAL_RATIO_MAX = 2.5
"""With the default GOGC, the collector's goal is at most twice the heap."""
_PEAK_GOAL_SHARE = 0.75
"""Under a steady load, the collector's goal stays above this share of the peak."""
_GOAL_CYCLES = 5
"""The goal over what a mean cycle allocates: 2 with GOGC=800, 15 during ranges."""
_EMPTY_GOAL_BYTES = 2 * HEAP_MIN_BYTES
"""Below this, the goal follows Go's minimum heap and says nothing about GOGC."""
_REWRITES_MIN = 10
"""Puts per key from which the mean put describes the history, not the live keys."""
_SAMPLE_ERROR = 2
"""How far a scan can underrate the history, which it infers from versions."""
_INTERVALS_KEPT = 3
"""kube-apiserver keeps one to two compaction intervals, and write rates vary."""
_HEADER_BYTES = 40
"""The header of a response: two IDs, the revision and the term."""
_COLLECTIONS = "go_gc_duration_seconds_count"
_COLLECTED = "go_memstats_last_gc_time_seconds"
_EVENT_COPIES = 6
"""Copies of a value for each watcher with prev_kv: the previous value decoded, both
encoded, and all that again for the next event while gRPC sends the first."""
_REPLAYED_SPREAD = 6
"""How far replayed events may exceed the mean write; 4 to 6 times were measured."""
_READ_ALLOCATIONS = 4
"""Bytes that a range allocates for each byte that it returns; 2.2 to 4.2 were seen."""
_OWN_PROCESSES_MAX = 4
"""A container may also have an init process, a wrapper script and a probe."""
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


class Facts(Traffic):
    """Values derived from one member's evidence. Totals count from its last startup."""

    def __init__(self, evidence: Evidence) -> None:
        self.evidence = evidence
        self.capture = capture = evidence.capture
        go = capture.go.version if capture.go else ""
        self.profile = profile_of(capture.profile, go=go)
        self.peer_count = evidence.peer_count
        self.is_running = capture.source is Source.SERVER
        super().__init__(
            evidence.metrics[-1] if evidence.metrics else MetricSample(series={}),
            self._typical_counts(),
            self.profile.release,
            is_miniet=capture.product.startswith("miniet"),
            log=evidence.log,
        )

    def setting(self, name: str) -> str:
        """Return a flag or runtime variable; empty if it is unset or unknown."""
        written = self.evidence.configuration.settings.get(name)
        return self.capture.flags.get(name, written.value if written else "")

    def knows(self, *counts: str) -> bool:
        """Return whether these fields of `Counts` were read or estimated."""
        return all(name not in self.capture.unseen for name in counts)

    def is_exact(self, count: str) -> bool:
        """Return whether a field of `Counts` was read, not estimated."""
        return self.knows(count) and count not in self.capture.estimated

    @cached_property
    def version(self) -> str:
        """The version as a source states it, such as `3.5`; empty if it is assumed."""
        if self.is_miniet:
            return self.release.name
        stated = self.capture.product.removeprefix("etcd").strip()
        return self.evidence.identity.version or stated

    @property
    def knows_release(self) -> bool:
        """Whether the minor release is stated, and is one that miniet knows."""
        return bool(self.version) and release_of(self.capture.profile).is_known

    @cached_property
    def catch_up_flag(self) -> str:
        """The flag's name if the member is sure to accept it; otherwise empty."""
        if self.is_miniet:
            return CATCH_UP
        if not self.knows_release:
            return ""
        has_patch = self.version.count(".") > 1
        oldest = self.release if has_patch else release_of(f"{self.release.line}.0")
        return oldest.catch_up_flag

    @cached_property
    def has_peers(self) -> bool:
        """False only if a source shows that this member is alone.

        A time series may have dropped the peer metrics. A whole scrape has them.
        """
        health, evidence = self.capture.health, self.evidence
        if self.peer_count or (health and health.members):
            return self.peer_count > 0
        if evidence.metrics:
            return not (evidence.history is None and self.version)
        received = self.counts.peer_received_bytes_total
        return received > 0 or not self.knows("peer_received_bytes_total")

    def _typical_counts(self) -> Counts:
        """Return the capture's counts, with typical values for those a scrape lacks."""
        counts = self.capture.counts
        leased = min(counts.lease_count, counts.key_count)
        typical = {
            "index_key_bytes": ASSUMED_KEY_BYTES * counts.index_key_count,
            "keyed_lease_count": leased,
            "attached_key_count": leased,
            "attached_key_bytes": ASSUMED_KEY_BYTES * leased,
        }
        missing = {name: n for name, n in typical.items() if not self.knows(name)}
        return replace(counts, **missing)

    # The process

    @cached_property
    def gogc(self) -> int | None:
        """GOGC; None if it is off. If unknown, the least that Go's statistics allow."""
        go, stated = self.capture.go, self.setting("GOGC")
        if stated or go is None:
            return 0 if go_integer(stated) == 0 else parse_gogc(stated)
        collections = self.sample.get(_COLLECTIONS)
        peak = go.heap_in_use_bytes + go.heap_idle_bytes
        if go.next_gc_bytes >= _OFF or (collections == 0 and peak > NOISE_BYTES):
            return None
        heap = max(go.heap_alloc_bytes + go.stack_in_use_bytes, _EMPTY_GOAL_BYTES)
        ratio = go.next_gc_bytes / heap
        if collections:
            # The live heap was at most the peak, less what a mean collection freed.
            freed = self.total("go_memstats_alloc_bytes_total") - go.heap_alloc_bytes
            live = max(peak - freed / collections, _EMPTY_GOAL_BYTES)
            ratio = max(ratio, peak / live)
        return 100 if ratio <= _GOAL_RATIO_MAX else int(100 * ratio) - 100

    @cached_property
    def go_limit_bytes(self) -> int | None:
        """GOMEMLIMIT, which may be 0; None if off, unknown, or ignored by this Go."""
        limit = parse_go_limit(self.setting("GOMEMLIMIT"))
        return limit if self.profile.go.has_memory_limit else None

    @property
    def heap_factor(self) -> float:
        """How far Go lets the heap grow between collections, per live byte."""
        gogc = 100 if self.gogc is None else self.gogc
        return 1.0 if self.is_miniet else 1 + gogc / 100

    @property
    def cost_factor(self) -> float:
        """RSS per live byte that is a part's own fault, and not that of GOGC."""
        return min(self.heap_factor, DEFAULT_HEAP_FACTOR)

    def with_garbage(self, live_bytes: float, heap_factor: float) -> float:
        """Return the size that a heap can reach under the present GOMEMLIMIT."""
        go_limit = inf if self.go_limit_bytes is None else self.go_limit_bytes
        return max(live_bytes, min(heap_factor * live_bytes, go_limit))

    @cached_property
    def live_heap_bytes(self) -> int:
        """The live heap at the last collection, from the goal of the next; 0: unknown.

        Near GOMEMLIMIT the goal follows the limit instead, and little heap is garbage,
        unless a high GOGC is what fills the limit.
        """
        go, limit = self.capture.go, self.go_limit_bytes
        if go is None or self.gogc is None:
            return 0
        goal = go.next_gc_bytes + go.stack_in_use_bytes
        if limit is not None and LIMIT_SHARE * limit < goal:
            return go.heap_alloc_bytes if self.gogc <= 100 else 0
        return max(0, go.live_bytes(self.gogc))

    @property
    def heap_peak_bytes(self) -> int:
        """The largest size that Go's heap has had; 0 if unknown."""
        go, process = self.capture.go, self.capture.process
        if go is None:
            return 0
        peak = go.heap_in_use_bytes + go.heap_idle_bytes
        if not self.profile.go.has_memory_limit:
            peak -= min(_ARENA_BYTES, go.heap_idle_bytes)
        return min(peak, (process and process.peak_resident_bytes) or peak)

    @property
    def least_limit_bytes(self) -> int:
        """What every limit includes. An unknown of this size could double a limit."""
        return self.live_heap_bytes + self.release.program_bytes + CACHE_BYTES

    def is_after_collection(self, time_s: float | None) -> bool:
        """Return whether something that ended then outlasted the last collection."""
        collected_s = self.sample.get(_COLLECTED)
        return bool(time_s and collected_s and time_s + 1 >= collected_s)

    def may_be_recent(self, count: int) -> bool:
        """Return whether one of `count` undated events may be in the heap."""
        return 0 < self.uptime_s <= RECENT_S * count

    def logged_times(self, kind: str) -> list[float]:
        """Return when this process logged a kind of `LogEvent`, oldest first."""
        events = self.evidence.log.events if self.evidence.log else ()
        started_s = self.total(STARTED)
        times = (event.time_s for event in events if event.kind == kind)
        return [time_s for time_s in times if time_s and time_s >= started_s]

    @cached_property
    def keeps_released_heap(self) -> bool:
        """Whether heap that Go returned to the OS still counts as RSS (MADV_FREE)."""
        debug, process = self.setting("GODEBUG"), self.capture.process
        if process and process.lazy_free_bytes:
            return True
        by_default = self.profile.go.keeps_freed_pages and "madvdontneed=1" not in debug
        return by_default or "madvdontneed=0" in debug

    @cached_property
    def uptime_s(self) -> float:
        """Time since startup; 0 if unknown. Go's last collection dates a scrape."""
        started = self.sample.get(STARTED)
        now_s = self.sample.get(_COLLECTED) or self.sample.time_s
        return max(0.0, now_s - started) if started and now_s else 0.0

    @property
    def limit_bytes(self) -> int | None:
        """The memory limit of the cgroup, or else of the manifest."""
        process = self.evidence.process
        cgroup = process.cgroup.limit_bytes if process and process.cgroup else None
        return cgroup or self.evidence.configuration.memory_limit_bytes

    @cached_property
    def own_cgroup(self) -> Cgroup | None:
        """The member's cgroup; None if it is unknown or shared with other programs."""
        process, memory = self.evidence.process, self.capture.process
        cgroup = process.cgroup if process else None
        if cgroup is None or (cgroup.process_count or 1) > _OWN_PROCESSES_MAX:
            return None
        own = (memory.anonymous_bytes or memory.resident_bytes) if memory else 0
        others = (cgroup.anonymous_bytes or 0) - own
        is_alone = cgroup.process_count == 1 or others <= NOISE_BYTES
        return cgroup if is_alone else None

    @property
    def tmpfs_bytes(self) -> int:
        """The member's files on a file system in memory."""
        process = self.evidence.process
        return (process and process.tmpfs_bytes) or 0

    @property
    def has_unmeasured_tmpfs(self) -> bool:
        """Whether only a manifest shows that the member's files are in memory."""
        process = self.evidence.process
        is_measured = process is not None and process.tmpfs_bytes is not None
        return self.evidence.configuration.has_memory_volume and not is_measured

    @property
    def has_unlimited_wal_on_tmpfs(self) -> bool:
        """Whether the WAL is in memory, and etcd never deletes a file of it."""
        has_wal = self.tmpfs_bytes - self.counts.backend_size_bytes > SEGMENT_BYTES // 2
        return has_wal and go_integer(self.setting("max-wals")) == 0

    @property
    def lockable_bytes(self) -> int:
        """The part of the database that --memory-mlock locks at startup."""
        names = ("memory-mlock", "experimental-memory-mlock")
        is_set = any(self.setting(name) in ("true", "1") for name in names)
        return is_set * self.counts.backend_size_bytes

    @property
    def locked_bytes(self) -> int:
        """Pages of the database that are locked now, and are therefore part of RSS."""
        process, memory = self.evidence.process, self.capture.process
        if process and process.locked_bytes is not None:
            return process.locked_bytes
        if memory is None:
            return self.lockable_bytes
        heap = self.capture.go.heap_in_use_bytes if self.capture.go else 0
        return min(self.lockable_bytes, max(0, memory.resident_bytes - heap))

    @property
    def was_oom_killed(self) -> bool:
        """Whether the cgroup, the pod status or a log reports an OOM kill."""
        log = self.evidence.log
        if self.own_cgroup and self.own_cgroup.oom_kill_count:
            return True
        is_logged = log is not None and log.event_counts.get("oom", 0) > 0
        return is_logged or self.evidence.configuration.was_oom_killed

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
        heap, is_early = self.evidence.heap, self.sample.get(_COLLECTIONS) in (0, 1)
        shows_live_heap = heap is None or (heap.shows_live_heap and not is_early)
        return +self.attribution.in_use if shows_live_heap else Counter()

    @property
    def allocated(self) -> Counter[Part]:
        """Bytes ever allocated; empty without a heap profile."""
        return +self.attribution.allocated

    def largest_object_bytes(self, part: Part) -> int:
        """Return the largest object that a part ever allocated; 0 without a profile."""
        return self.attribution.largest[part]

    # Writes and the raft log

    @cached_property
    def raft_snapshots(self) -> int:
        """Raft snapshots written."""
        return self.total("etcd_debugging_snap_save_total_duration_seconds_count")

    @cached_property
    def snapshot_count(self) -> int:
        """`--snapshot-count`; if unknown, inferred from the snapshots written."""
        if count := go_integer(self.setting("snapshot-count")):
            return count
        default, written = self.release.snapshot_count, self.raft_snapshots
        if written > self.applied_count // default + self.is_restarted:
            return max(1, round(self.applied_count / (written + 0.5)))  # mid-interval
        return default

    @cached_property
    def catch_up_count(self) -> int:
        """Entries that remain in the raft log after a truncation."""
        return go_integer(self.setting(CATCH_UP)) or CATCHUP_ENTRIES

    @property
    def knows_snapshot_count(self) -> bool:
        """Whether `snapshot_count` was read, or agrees with the snapshots written."""
        # One snapshot fits up to two intervals, and batches lengthen each of them.
        most = 3 * self.raft_snapshots * self.snapshot_count
        return bool(self.setting("snapshot-count")) or self.applied_count < most

    @property
    def knows_catch_up(self) -> bool:
        """Whether `catch_up_count` was read, or the release has no such flag."""
        return bool(self.setting(CATCH_UP)) or not self.catch_up_flag

    @property
    def full_log_count(self) -> int:
        """Entries in the raft log right before a truncation."""
        return self.log_length.longest

    @property
    def log_length(self) -> LogLength:
        """The length of the raft log under the present flags."""
        return LogLength(self.release, self.snapshot_count, self.catch_up_count)

    @property
    def is_just_restarted(self) -> bool:
        """Whether the member has restarted on existing data a short time ago."""
        return self.is_restarted and 0 < self.uptime_s < JUST_RESTARTED_S

    @property
    def has_replayed_log(self) -> bool:
        """Whether entries that the startup read from the WAL may still be in memory."""
        return self.is_restarted and self.applied_count < self.full_log_count

    @property
    def has_replayed_long_wal(self) -> bool:
        """Whether etcd replayed more than `--snapshot-count` WAL entries at startup.

        That happens once, after the flag is lowered. The replay triggers more raft
        snapshots than the writes since startup explain.
        """
        calls = 0 if self.knows_applied_count else self.write_call_count
        due = max(self.applied_count, calls) // self.snapshot_count + 1
        return self.is_restarted and self.raft_snapshots > due

    @property
    def applied_count_min(self) -> int:
        """The fewest raft entries that can hold the writes since startup."""
        if self.knows_applied_count:
            return self.applied_count
        keys = go_integer(self.setting("max-txn-ops")) or MAX_TXN_OPS
        txns = self.sample.get(*_TXNS_OF_SEVERAL_OPERATIONS)
        txns = self.calls("Txn") if txns is None else int(txns)
        interval = go_integer(self.setting("snapshot-count")) or 0
        return max(
            self.write_count // keys,
            self.applied_count - (keys - 1) * txns,
            self.total("etcd_disk_wal_fsync_duration_seconds_count"),
            (self.raft_snapshots - 1) * interval,
        )

    @property
    def may_overcount_entries(self) -> bool:
        """Whether txns of many keys may have inflated `applied_count`."""
        return self.applied_count_min < self.applied_count

    @property
    def has_low_log_flags(self) -> bool:
        """Whether the flags were lowered to keep the raft log short."""
        return min(self.catch_up_count, self.snapshot_count) < CATCHUP_ENTRIES

    @property
    def has_new_log_flags(self) -> bool:
        """Whether the raft log has not cycled since a restart with lowered flags."""
        return self.is_running and self.has_replayed_log and self.has_low_log_flags

    @cached_property
    def request_bytes_max(self) -> int:
        """The largest request that the member accepts, which bounds a raft entry.

        The default is an assumption, so larger writes that were measured outrank it.
        With 0 etcd rejects every write, so its data was written under another limit.
        """
        if stated := go_integer(self.setting("max-request-bytes")):
            return stated
        counts, wal = self.counts, self.evidence.wal
        put = counts.put_bytes_total // counts.put_total if counts.put_total else 0
        return max(MAX_REQUEST_BYTES, put, wal.entry_bytes_max if wal else 0)

    @cached_property
    def replication(self) -> Replication:
        """What the member's followers need of its raft log."""
        return Replication(
            has_peers=self.has_peers,
            database_bytes=self.counts.backend_size_bytes,
            rate=rates.highest_rate(
                self.evidence.metrics,
                self.applied_count,
                self.written_bytes,
                self.uptime_s,
            ),
        )

    @property
    def is_log_read(self) -> bool:
        """Whether the raft log's size comes from the WAL, or from miniet itself."""
        name = "raft_payload_bytes"
        is_read = self.capture.estimated.get(name, "").startswith(FROM_WAL)
        return is_read or self.evidence.wal is not None or self.is_exact(name)

    @property
    def log_count(self) -> int:
        """Entries in the raft log; 0 if unknown."""
        count = self.counts.raft_entry_count
        return count if self.is_log_read else min(count, self.full_log_count)

    @property
    def wal_replay_bytes(self) -> int:
        """The most that a restart reads; 0 if the raft log is a good guide to that.

        From 3.6 on, etcd truncates the log between the snapshots on disk.
        """
        if not (self.release.memory_snapshot_count and self.is_running):
            return 0
        if wal := self.evidence.wal:
            return max(wal.replay_bytes, wal.size_bytes)
        if self.knows_catch_up and self._wal_count <= 3 * self.full_log_count:
            return 0
        most = self._wal_count * self.request_bytes_max
        return min(most, self.written_bytes + self._earlier_wal_bytes)

    @property
    def _wal_count(self) -> int:
        """The most entries since the last snapshot on disk."""
        last = self.counts.raft_last_index
        return min(last, self.snapshot_count) if self.knows_snapshot_count else last

    @property
    def _earlier_wal_bytes(self) -> int:
        """The most WAL data from before startup; the heap's peak included all of it."""
        count = 0 if self.raft_snapshots else self._wal_count - self.applied_count
        return min(max(0, count) * self.request_bytes_max, self.heap_peak_bytes)

    @property
    def needs_wal(self) -> bool:
        """Whether entries that only the unread WAL has could double the limit."""
        count = min(self._wal_count, self.snapshot_count)
        known = 2 * self.log_payload_bytes(count)
        if self._earlier_wal_bytes > NOISE_BYTES:
            known = 0
        elif not self.knows_catch_up:
            known = self.live_heap_bytes
        unread = self.wal_replay_bytes - known
        return self.evidence.wal is None and unread > self.least_limit_bytes

    @property
    def recent_count(self) -> int:
        """How many entries show the present load, which a restart may have changed."""
        if self.applied_count < CHUNK_ENTRIES:
            return RECENT_ENTRIES
        return min(RECENT_ENTRIES, max(CHUNK_ENTRIES, self.applied_count_min))

    @cached_property
    def recent_entry_bytes(self) -> int:
        """Mean size of the newest raft entries; 0 without the WAL."""
        counts = self.recent_count, RECENT_ENTRIES
        return max(next(self.tail_entry_bytes(count), 0) for count in counts)

    @property
    def sustained_entry_bytes(self) -> int:
        """The same for the present load, apart from a few large entries."""
        means = self.evidence.wal.sustained_entry_bytes if self.evidence.wal else ()
        return means[: self.recent_count // CHUNK_ENTRIES][-1] if means else 0

    def tail_entry_bytes(self, least: int = RECENT_ENTRIES) -> Iterator[int]:
        """Yield the mean size of the newest N raft entries, for N from `least` up."""
        wal = self.evidence.wal
        if wal is None or not wal.entry_count:
            return
        shortest = max(1, least // wal.chunk_entry_count)
        for chunks, total in enumerate(accumulate(wal.chunk_bytes), 1):
            if chunks >= min(shortest, len(wal.chunk_bytes)):
                yield total // min(wal.entry_count, chunks * wal.chunk_entry_count)

    @property
    def mean_put_bytes(self) -> int:
        """Mean size of a written key and value."""
        written = self.counts.put_bytes_total or self.written_bytes
        mean = written // self.counts.put_total if self.counts.put_total else 0
        return min(mean, self.request_bytes_max)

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
        return done > 1 and kept <= _INTERVALS_KEPT * (self.write_count - kept) / done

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
        cycles = max(1, self.total(_COLLECTIONS))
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
        count = max(1, self.write_count - self.counts.put_total)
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
