"""`Facts`: what the ledger and the rules need to know, whichever source has it."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

from miniet.doctor import rates
from miniet.doctor.heap_owners import PART_OF, Attribution, attribute
from miniet.doctor.parts import Part
from miniet.evidence.endpoint.etcd_payload import DELETE_TOTAL
from miniet.evidence.model import Evidence, KeySize, RequestGroup
from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.predict import profile_of
from miniet.predict.go_model import parse_go_limit
from miniet.predict.raft_log import CATCH_UP, LogLength, Replication
from miniet.releases import CATCHUP_ENTRIES, MAX_REQUEST_BYTES, release_of
from miniet.units import MIB

LARGE_RESPONSE_BYTES = 4 * MIB
"""A larger response has many keys: a single value is limited to 1.5 MiB by default."""
_BACKLOG_EVENTS = 100
"""A stream's channel holds 128 responses; a client that is only busy leaves a few."""
_LARGE_MEAN_BYTES = 64 << 10
"""Most Range calls read one key, so a mean this high implies some large lists."""
_LARGE_SORT_S = 0.5
"""A sort returns little, so only its duration shows that it loaded much."""
_NEAR_GO_LIMIT = 0.85
_BATCHED_SHARE = 0.1
"""Transactions and expiring leases also put some events into shared responses."""
_RECENT_ENTRIES = 500
_TYPICAL_KEY_BYTES = 48
_RECORD_BYTES = 50
"""What bbolt and the KeyValue message add to each stored key and value."""
_PAGE_FACTOR = 1.3
"""Pages in use per byte of records; 1.2 to 1.35 were measured."""
_TOKEN_TTL_S = 300
_V2_OWN_WRITES = 200
"""etcd itself writes a few v2 keys for each member and restart."""


class Facts:
    """Values derived from one member's evidence. Totals count from its last startup."""

    def __init__(self, evidence: Evidence) -> None:
        self.evidence = evidence
        self.capture = capture = evidence.capture
        go = capture.go.version if capture.go else ""
        self.profile = profile_of(capture.profile, go=go)
        self.release = self.profile.release
        self.is_miniet = capture.product.startswith("miniet")
        self.peer_count = evidence.peer_count

    def total(self, *names: str, **labels: str) -> int:
        """Return a metric, or 0 if it is missing."""
        return int(self.evidence.metric(*names, **labels) or 0)

    def calls(self, method: str) -> int:
        """Return how often clients called a gRPC method of this member."""
        return self.total("grpc_server_started_total", grpc_method=method)

    def open_calls(self, method: str) -> int:
        """Return how many calls of a gRPC method are in progress; 0 if unknown."""
        done = self.evidence.metric("grpc_server_handled_total", grpc_method=method)
        return 0 if done is None else max(0, self.calls(method) - int(done))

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

    @cached_property
    def counts(self) -> Counts:
        """The capture's counts, with typical values where only a scrape is known."""
        counts = self.capture.counts
        leased = min(counts.lease_count, counts.key_count)
        typical = {
            "index_key_bytes": _TYPICAL_KEY_BYTES * counts.index_key_count,
            "keyed_lease_count": leased,
            "attached_key_count": leased,
            "attached_key_bytes": _TYPICAL_KEY_BYTES * leased,
        }
        missing = {name: n for name, n in typical.items() if not self.knows(name)}
        return replace(counts, **missing)

    # The process

    @cached_property
    def heap_factor(self) -> float:
        """How far Go lets the heap grow between collections, per live byte."""
        if self.is_miniet:
            return 1.0
        gogc = self.total("go_gc_gogc_percent") or go_integer(self.setting("GOGC"))
        return 1 + (gogc if gogc and 0 < gogc < 1 << 31 else 100) / 100

    @cached_property
    def live_heap_bytes(self) -> int:
        """The live heap at the last collection, from the goal of the next; 0: unknown.

        Near GOMEMLIMIT the goal follows the limit instead, and little heap is garbage.
        """
        go = self.capture.go
        if go is None:
            return 0
        limit = self.total("go_gc_gomemlimit_bytes")
        limit = limit or parse_go_limit(self.setting("GOMEMLIMIT")) or 0
        if 0 < _NEAR_GO_LIMIT * limit < go.next_gc_bytes + go.stack_in_use_bytes:
            return go.heap_alloc_bytes
        return max(0, go.live_bytes(round(100 * (self.heap_factor - 1))))

    @cached_property
    def keeps_released_heap(self) -> bool:
        """Whether heap that Go returned to the OS still counts as RSS (MADV_FREE)."""
        debug = self.setting("GODEBUG")
        by_default = self.profile.go.keeps_freed_pages and "madvdontneed=1" not in debug
        return by_default or "madvdontneed=0" in debug

    @cached_property
    def uptime_s(self) -> float:
        """Time since startup; 0 if unknown. Go's last collection dates a scrape."""
        started = self.evidence.metric("process_start_time_seconds")
        now_s = self.evidence.metric("go_memstats_last_gc_time_seconds")
        now_s = now_s or next((s.time_s for s in self.evidence.metrics[-1:]), None)
        return max(0.0, now_s - started) if started and now_s else 0.0

    @property
    def limit_bytes(self) -> int | None:
        """The memory limit of the cgroup, or else of the manifest."""
        process = self.evidence.process
        cgroup = process.cgroup.limit_bytes if process and process.cgroup else None
        return cgroup or self.evidence.configuration.memory_limit_bytes

    @property
    def tmpfs_bytes(self) -> int:
        """The member's files on a file system in memory."""
        process = self.evidence.process
        return (process and process.tmpfs_bytes) or 0

    @property
    def locked_bytes(self) -> int:
        """Pages of the database that --memory-mlock keeps in memory."""
        process = self.evidence.process
        names = ("memory-mlock", "experimental-memory-mlock")
        is_set = any(self.setting(name) in ("true", "1") for name in names)
        if process is None or process.locked_bytes is None:
            return is_set * self.counts.backend_size_bytes
        return process.locked_bytes

    @property
    def was_oom_killed(self) -> bool:
        """Whether the pod status or a log reports an OOM kill."""
        log = self.evidence.log
        is_logged = log is not None and log.event_counts.get("oom", 0) > 0
        return is_logged or self.evidence.configuration.was_oom_killed

    @cached_property
    def _profiled(self) -> Attribution:
        if heap := self.evidence.heap:
            return attribute(
                heap,
                has_backlog=self.has_backlog or not self.knows("pending_event_count"),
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
        return +self._profiled.in_use

    @property
    def allocated(self) -> Counter[Part]:
        """Bytes ever allocated; empty without a heap profile."""
        return +self._profiled.allocated

    # Writes and the raft log

    @cached_property
    def write_count(self) -> int:
        """Puts and deletes."""
        return self.counts.put_total + self.total(*DELETE_TOTAL)

    @property
    def is_restarted(self) -> bool:
        """Whether the process started on existing data."""
        return self.write_count < 0.99 * (self.counts.current_revision - 1)

    @cached_property
    def written_bytes(self) -> int:
        """Size of all raft entries; old releases only give an upper bound."""
        logged = self.total("etcd_disk_wal_write_bytes_total")
        received = max(
            self.total("etcd_network_client_grpc_received_bytes_total"),
            self.total("etcd_network_peer_received_bytes_total"),
        )
        if self.release.counts_wal_bytes_twice and not self.is_miniet:
            logged = min(logged, max(logged // 2, received))
        return max(logged, self.counts.put_bytes_total) or received

    @cached_property
    def applied_count(self) -> int:
        """The approximate number of raft entries applied."""
        if not self.is_restarted:
            return self.counts.raft_last_index
        leases = self.lease_grants + self.total("etcd_debugging_lease_revoked_total")
        others = leases + self.login_count + self.v2_write_count
        return min(self.counts.raft_last_index, self.write_count + others)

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
            return max(1, round(self.applied_count / (written + 0.5)))
        return default

    @cached_property
    def catch_up_count(self) -> int:
        """Entries that remain in the raft log after a truncation."""
        return go_integer(self.setting(CATCH_UP)) or CATCHUP_ENTRIES

    @property
    def full_log_count(self) -> int:
        """Entries in the raft log right before a truncation."""
        return self.log_length.longest

    @property
    def log_length(self) -> LogLength:
        """The length of the raft log under the present flags."""
        return LogLength(self.release, self.snapshot_count, self.catch_up_count)

    @property
    def request_bytes_max(self) -> int:
        """The largest request that the member accepts, which bounds a raft entry."""
        return go_integer(self.setting("max-request-bytes")) or MAX_REQUEST_BYTES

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
        return self.evidence.wal is not None or self.is_exact("raft_payload_bytes")

    @property
    def log_count(self) -> int:
        """Entries in the raft log; 0 if unknown."""
        count = self.counts.raft_entry_count
        return count if self.is_log_read else min(count, self.full_log_count)

    @cached_property
    def recent_entry_bytes(self) -> int:
        """Mean size of the newest raft entries; 0 without the WAL."""
        wal = self.evidence.wal
        if wal is None or not wal.entry_count:
            return 0
        chunks = max(1, _RECENT_ENTRIES // wal.chunk_entry_count)
        count = min(wal.entry_count, chunks * wal.chunk_entry_count)
        return sum(wal.chunk_bytes[:chunks]) // count

    @property
    def mean_entry_bytes(self) -> int:
        """Mean size of a raft entry since startup."""
        return self.written_bytes // max(1, self.applied_count)

    @property
    def mean_put_bytes(self) -> int:
        """Mean size of a written key and value."""
        written = self.counts.put_bytes_total or self.written_bytes
        return written // self.counts.put_total if self.counts.put_total else 0

    # The database

    @property
    def mean_record_bytes(self) -> int:
        """Mean size of a stored revision."""
        counts = self.counts
        records = _PAGE_FACTOR * max(1, counts.index_revision_count)
        return round(counts.backend_in_use_bytes / records)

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
            live = keys.live_bytes + _RECORD_BYTES * counts.key_count
            if not keys.is_exact or keys.history_bytes is None:
                # A sample can miss large live values: rewrites must support the rest.
                most = max(by_count, 2 * (keys.history_bytes or 0))
                return max(0, min(most, round(in_use - _PAGE_FACTOR * live)))
            history = keys.history_bytes + _RECORD_BYTES * old
            return in_use * history // (history + live)
        if counts.put_total < old:
            return by_count
        record = _PAGE_FACTOR * (self.mean_put_bytes + _RECORD_BYTES)
        # The mean put describes the history once updates far outnumber the keys.
        is_typical = counts.put_total > 10 * counts.key_count
        return min(in_use if is_typical else by_count, round(old * record))

    @property
    def live_data_bytes(self) -> int:
        """Size of the database after a compaction and a defragmentation."""
        return self.counts.backend_in_use_bytes - self.history_bytes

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
        # kube-apiserver keeps between one and two intervals.
        return done > 1 and kept <= 3 * (self.write_count - kept) / done

    @property
    def open_backup_count(self) -> int:
        """Snapshot streams that have started but not ended."""
        return self.open_calls("Snapshot")

    @property
    def defragment_count(self) -> int:
        """Online defragmentations."""
        return self.total("etcd_disk_backend_defrag_duration_seconds_count")

    # Clients

    @property
    def has_backlog(self) -> bool:
        """Whether watch events wait for clients that do not read them."""
        counts = self.counts
        waiting = max(counts.pending_event_count, counts.held_event_count)
        return waiting >= _BACKLOG_EVENTS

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
        events = self.total("etcd_debugging_mvcc_events_total")
        batched = events - (sent - received)
        if not sent or batched < _BATCHED_SHARE * events:
            return 0
        each = max(self.mean_put_bytes, self.mean_record_bytes)
        return min(batched * each, self.sent_bytes)

    @property
    def sent_bytes(self) -> int:
        """Size of all responses to clients."""
        return self.total("etcd_network_client_grpc_sent_bytes_total")

    @cached_property
    def has_large_reads(self) -> bool:
        """Whether the log, the profile or the mean response shows large ranges."""
        largest = self._profiled.response_bytes_max
        if self.logged_ranges or largest >= LARGE_RESPONSE_BYTES:
            return True
        usual = max(_LARGE_MEAN_BYTES * self.calls("Range"), self.replayed_bytes)
        # A profile records every allocation of several MiB, so it outranks the mean.
        return not largest and self.range_bytes > usual

    @cached_property
    def range_bytes(self) -> int:
        """Bytes sent to clients that watch events and backups do not explain."""
        return self._range_bytes(values_per_event=2)  # with the previous value

    @property
    def range_bytes_max(self) -> int:
        """The same if no watcher asks for previous values."""
        return self._range_bytes(values_per_event=1)

    def _range_bytes(self, values_per_event: int) -> int:
        if not self.calls("Range") + self.calls("RangeStream"):
            return 0
        each = values_per_event * min(self.mean_put_bytes, self.mean_record_bytes)
        events = each * self.total("etcd_debugging_mvcc_events_total")
        headers = 40 * self.total("grpc_server_msg_sent_total")
        backups = self.calls("Snapshot") * self.counts.backend_size_bytes
        return max(
            0, self.sent_bytes - max(events, self.replayed_bytes) - headers - backups
        )

    @cached_property
    def logged_ranges(self) -> Sequence[RequestGroup]:
        """Large reads in the log: those with a client first, then by size."""
        groups = self.evidence.log.requests if self.evidence.log else ()
        large = (
            group
            for group in groups
            if group.response_bytes_max >= LARGE_RESPONSE_BYTES
            or (group.is_sorted and group.duration_s_max >= _LARGE_SORT_S)
        )
        return sorted(large, key=lambda g: (not g.client, -g.response_bytes))

    @property
    def concurrent_range_bytes(self) -> int:
        """The most response bytes known to have been in progress at one time."""
        return max(
            self.counts.response_in_flight_bytes_max,
            self.counts.range_response_bytes_max,
            self._profiled.response_bytes_max,
            *(group.concurrent_bytes_max for group in self.logged_ranges),
            *(group.response_bytes_max for group in self.logged_ranges),
        )

    @property
    def lease_grants(self) -> int:
        """Leases granted."""
        return self.total("etcd_debugging_lease_granted_total")

    @cached_property
    def login_count(self) -> int:
        """Logins; every member applies those of the whole cluster."""
        name = "etcd_server_apply_duration_seconds_count"
        return max(self.calls("Authenticate"), self.total(name, op="Authenticate"))

    @property
    def token_count(self) -> int:
        """Simple tokens that have not expired, if logins came at an even rate."""
        if self.setting("auth-token").startswith("jwt"):
            return 0
        ttl_s = go_integer(self.setting("auth-token-ttl")) or _TOKEN_TTL_S
        return int(self.login_count * ttl_s / max(ttl_s, self.uptime_s))

    @cached_property
    def v2_write_count(self) -> int:
        """Writes of clients to the v2 store."""
        count = self.total("etcd_debugging_store_writes_total")
        return count if count > _V2_OWN_WRITES and self.release.writes_v2_facts else 0

    @property
    def may_have_v2_data(self) -> bool:
        """Whether startup may have loaded v2 keys, which no metric counts."""
        evidence = self.evidence
        is_ruled_out = evidence.wal is not None or bool(evidence.context.kubernetes)
        return self.release.writes_v2_facts and self.is_restarted and not is_ruled_out
