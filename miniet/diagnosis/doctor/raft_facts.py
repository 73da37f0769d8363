"""`RaftFacts`: what the evidence shows of a member's raft log and WAL.

Three things are counted, and they are not interchangeable:

    entry  One request in the raft log. A health probe, a lease grant, a login, a
           compaction and a failed txn are entries too. etcd truncates the log by
           entries, so they give its length and what a follower misses.
    write  An entry that puts at least one key. In the WAL, every entry that is larger
           than a probe counts too, even if it failed: it fills the log all the same.
    key    One put or delete within an entry; a txn can have many. etcd's mvcc metrics
           count keys, which give the revisions in the backend and the watch events.

`applied_count` is the number of entries since startup. `log_count` is the number in
memory, which includes those that the startup replayed from the WAL. No metric counts
writes, so `write_count_min` and `write_count_max` bound those since startup.

For example, on a new etcd 3.6 member:

                               entries   writes   keys
    startup                          4
    100 puts                       100      100    100
    10 txns of 5 puts               10       10     50
    20 txns that fail to match      20
    30 lease grants                 30
    total                          164      110    150
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import accumulate
from math import ceil

from miniet.diagnosis.doctor import rates
from miniet.diagnosis.doctor.member_facts import MemberFacts
from miniet.diagnosis.doctor.thresholds import CONTINUING_SHARE
from miniet.diagnosis.evidence.entry_sizes import (
    CHUNK_ENTRIES,
    PROBE_BYTES_MAX,
    RECENT_ENTRIES,
    WINDOWS,
)
from miniet.diagnosis.evidence.key_sizes import TOP_COUNT
from miniet.diagnosis.evidence.model import WalWrites
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.limit import LEARNT_ENTRIES, MARGIN, is_learnt
from miniet.memory.predict.raft_log import CATCH_UP, LogLength, Replication
from miniet.probe.traffic import (
    DELETE_TOTAL,
    FROM_WAL,
    LEASES_REVOKED,
    RAFT_SNAPSHOTS,
    V2_WRITES,
)
from miniet.releases import CATCHUP_ENTRIES, MAX_REQUEST_BYTES, MAX_TXN_OPS

_TXNS_OF_SEVERAL_OPERATIONS = ("etcd_mvcc_txn_total", "etcd_debugging_mvcc_txn_total")
_RANGE_TOTAL = ("etcd_mvcc_range_total", "etcd_debugging_mvcc_range_total")
_V2_SNAPSHOT_COPIES = 12_000
"""Heap that a raft snapshot needs, in multiples of the size of one v2 write. The v2
store keeps 1,000 events, each with its new and previous value, and a snapshot copies
them six times."""
_PROFILE_ERROR = 2
"""The factor by which a sampled heap profile can underestimate a raft log of a few
MiB."""


class RaftFacts(MemberFacts):
    """The raft log's flags, its entries, and what a restart would replay."""

    # The flags and the length of the raft log

    @cached_property
    def raft_snapshots(self) -> int:
        """The number of raft snapshots written since startup."""
        return self.total(RAFT_SNAPSHOTS)

    @cached_property
    def snapshot_count(self) -> int:
        """`--snapshot-count`; if unknown, inferred from the snapshots written."""
        if count := go_integer(self.setting("snapshot-count")):
            return count
        default, written = self.release.snapshot_count, self.raft_snapshots
        if written > self.applied_count // default + self.is_restarted:
            # Assume that the member is halfway to its next snapshot.
            return max(1, round(self.applied_count / (written + 0.5)))
        return default

    @cached_property
    def catch_up_count(self) -> int:
        """Entries that remain in the raft log after a truncation."""
        return go_integer(self.setting(CATCH_UP)) or CATCHUP_ENTRIES

    @property
    def knows_snapshot_count(self) -> bool:
        """Whether `snapshot_count` is known rather than assumed.

        It is known if a source shows the flag, or if the value is consistent with the
        number of raft snapshots written.
        """
        # Accept up to three times `snapshot_count` entries per snapshot written. A
        # member with one snapshot may be about to take its second. Also, etcd applies
        # entries in batches, which delays each snapshot.
        most = 3 * self.raft_snapshots * self.snapshot_count
        return bool(self.setting("snapshot-count")) or self.applied_count < most

    @property
    def knows_catch_up(self) -> bool:
        """Whether `catch_up_count` is known rather than assumed.

        It is known if a source shows the flag, or if the release has no such flag.
        """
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
        """A lower bound on the raft entries applied since startup."""
        if self.knows_applied_count:
            return self.applied_count
        keys = self._txn_keys_max
        txns = self.sample.get(*_TXNS_OF_SEVERAL_OPERATIONS)
        txns = self.calls("Txn") if txns is None else int(txns)
        interval = go_integer(self.setting("snapshot-count")) or 0
        return max(
            self.key_change_count // keys,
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
        """Whether the member restarted with lowered raft log flags recently.

        The entries that it replayed from the WAL may then still be in memory.
        """
        return self.is_running and self.has_replayed_log and self.has_low_log_flags

    @cached_property
    def request_bytes_max(self) -> int:
        """The size of the largest accepted request, which bounds a raft entry.

        This is --max-request-bytes. If that flag is unknown, it is the flag's default,
        or the size of a measured write if that is larger. A value of 0 counts as
        unknown: etcd then rejects every write, so the data was written under another
        value.
        """
        if stated := go_integer(self.setting("max-request-bytes")):
            return stated
        counts, wal = self.counts, self.evidence.wal
        put = counts.put_bytes_total // counts.put_total if counts.put_total else 0
        return max(MAX_REQUEST_BYTES, put, wal.entry_bytes_max if wal else 0)

    @cached_property
    def replication(self) -> Replication:
        """The facts that determine how many entries the followers need to catch up."""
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

    # The contents of the raft log and the WAL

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
        """The WAL bytes that a restart replays; 0 if the WAL was not read.

        From 3.6 on, etcd also truncates the in-memory raft log between snapshots on
        disk, so the WAL can be much longer than the log. Before 3.6, the result is 0,
        because the size of the raft log is a good enough estimate.
        """
        wal = self.evidence.wal
        if not (wal and self.release.memory_snapshot_count and self.is_running):
            return 0
        return max(wal.replay_bytes, wal.size_bytes)

    @property
    def recent_count(self) -> int:
        """How many of the newest entries represent the present load.

        A restart may have changed the load, so the entries since startup are preferred.
        """
        if max(self.write_count_max, self.load_count) < CHUNK_ENTRIES:
            return RECENT_ENTRIES
        return min(RECENT_ENTRIES, max(CHUNK_ENTRIES, self.load_count))

    @cached_property
    def recent_entry_bytes(self) -> int:
        """Mean size of the newest raft entries; 0 without the WAL."""
        counts = self.recent_count, RECENT_ENTRIES
        return max(next(self.tail_entry_bytes(count), 0) for count in counts)

    @property
    def sustained_entry_bytes(self) -> int:
        """Mean entry size under the present load, ignoring a few large entries."""
        means = self.evidence.wal.sustained_entry_bytes if self.evidence.wal else ()
        return self._of_present_load(means) if means else 0

    @property
    def has_burst_ended(self) -> bool:
        """Whether the newest WAL entries are much smaller than the recent mean."""
        means = self.evidence.wal.sustained_entry_bytes if self.evidence.wal else ()
        return bool(means) and means[0] < CONTINUING_SHARE * self.sustained_entry_bytes

    def _of_present_load(self, means: Sequence[int]) -> int:
        """Pick from `means` the mean size of the newest `recent_count` entries.

        `means` are the mean sizes of the newest 100, 200, ... 500 entries.
        """
        return means[: self.recent_count // CHUNK_ENTRIES][-1]

    def tail_entry_bytes(self, least: int = RECENT_ENTRIES) -> Iterator[int]:
        """Yield the mean size of the newest N raft entries, for N from `least` up."""
        wal = self.evidence.wal
        if wal is None or not wal.entry_count:
            return
        shortest = max(1, least // wal.chunk_entry_count)
        for chunks, total in enumerate(accumulate(wal.chunk_bytes), 1):
            if chunks >= min(shortest, len(wal.chunk_bytes)):
                yield total // min(wal.entry_count, chunks * wal.chunk_entry_count)

    # Writes since startup

    @property
    def _txn_keys_max(self) -> int:
        return go_integer(self.setting("max-txn-ops")) or MAX_TXN_OPS

    def _requests(self, method: str) -> int:
        """Return the number of requests of a gRPC method since startup.

        From 3.5 on, this counts the applied raft entries. Before 3.5, it counts only
        the calls that this member received.
        """
        return self.applies(method) if self.request_count else self.calls(method)

    @property
    def _sees_all_requests(self) -> bool:
        return self.request_count > 0 or not self.has_peers

    def _rejected(self, method: str) -> int:
        """Return how many requests of a gRPC method ended with an error."""
        if self.request_count:
            return self.applies(method, success="false")
        handled = "grpc_server_handled_total"
        # Some sources, such as a time series, have no status codes to count errors by.
        if not self.sample.by_label(handled, "grpc_code"):
            return 0
        succeeded = self.total(handled, grpc_method=method, grpc_code="OK")
        return self.total(handled, grpc_method=method) - succeeded

    @cached_property
    def _attempt_count(self) -> int:
        """The puts and txns that ended without an error, even if a compare failed."""
        return sum(self._requests(m) - self._rejected(m) for m in ("Put", "Txn"))

    @property
    def _attempt_count_max(self) -> int:
        """An upper bound on `_attempt_count` that includes other members' requests."""
        count = self._attempt_count if self._sees_all_requests else 0
        return min(count or self.applied_count, self.applied_count)

    def _within_revisions(self, write_count: int) -> int:
        """Cap `write_count` at the store's revisions, since each write creates one."""
        revision = self.counts.current_revision
        return min(write_count, revision - 1) if revision else write_count

    @cached_property
    def write_count_max(self) -> int:
        """An upper bound on the number of writes since startup.

        The bound is exact if each write put one key, or if no txn failed.
        """
        most = min(self.counts.put_total, self._attempt_count_max)
        if self.new_revision_count is not None:
            most = min(most, self.new_revision_count)
        return self._within_revisions(most) + self.v2_write_count

    @cached_property
    def write_count_min(self) -> int:
        """A lower bound on the number of writes since startup.

        The exact count is unknown, because a mix of failed txns and multi-key txns
        looks like single-key txns in the metrics. Without the WAL, the bound can be too
        high if the number of revoked leases matches the number of multi-key txns.
        """
        count = max(self._writes_by_keys, self._writes_by_revisions)
        v2_count = self.v2_write_count
        if self.is_restarted:  # the v2 metric also counts writes replayed at startup
            v2_count -= min(v2_count, self.snapshot_count)
        return min(self.write_count_max, count + v2_count)

    @property
    def load_count(self) -> int:
        """A lower bound on the writes since startup, including large failed ones.

        It is `write_count_min`, or the number of large entries in the WAL since startup
        if that is higher.
        """
        ages = self._wal_writes.large_ages[1:] if self._wal_writes else ()
        large = CHUNK_ENTRIES * sum(age < self.applied_count for age in ages)
        return max(self.write_count_min, self.is_running * large)

    @property
    def has_unread_load(self) -> bool:
        """Whether the metrics suggest large requests that stored little data.

        Failed txns are an example. The metrics show only that far more bytes went to
        the WAL than to keys. Counting these requests needs the WAL, so the result is
        False once the WAL was read.
        """
        if self.is_log_read or self.knows_mean_write:
            return False
        count = self.applied_count
        size = self.written_bytes - PROBE_BYTES_MAX * count
        return size > 2 * self.counts.put_bytes_total and is_learnt(count, size)

    @property
    def _writes_by_keys(self) -> int:
        """A lower bound on the writes, inferred from the number of keys put.

        A *batch* is a txn that puts several keys. etcd's metric does not separate
        batches from other txns with several operations, so a bound that relies on the
        number of batches is likely, but not certain.
        """
        puts = self._requests("Put") - self._rejected("Put")
        keys, keys_max = max(0, self.counts.put_total - puts), self._txn_keys_max
        likely = keys - (keys_max - 1) * self._batch_count_max
        if self._changing_request_count is not None:
            # `_batch_count` may include failed txns, which create no revision.
            likely = max(likely, min(self._batch_count, keys // 2))
            likely = min(likely, self._changing_request_count - puts)
        certain = max(
            ceil(keys / keys_max),
            keys - (keys_max - 1) * self.total(*_TXNS_OF_SEVERAL_OPERATIONS),
            # Exclude the failed txns that `_batch_count` may include. Each of them ran
            # at least two reads, so there are at most half as many of them as reads.
            min(self._batch_count - self._txn_read_count // 2, keys // 2),
        )
        return puts + max(likely, certain)

    @property
    def _writes_by_revisions(self) -> int:
        """A lower bound on the writes: new revisions minus deletes; 0 if unknown."""
        count = (self.new_revision_count or 0) - self.total(*DELETE_TOTAL)
        wal, changes = self.evidence.wal, self._changing_request_count
        if wal and wal.writes and wal.writes.count and changes:
            # Txns that only delete keys are not writes. Count them in the WAL, and
            # subtract them.
            requests = sum(s.count for s in wal.by_type if s.name in ("put", "txn"))
            deletes = self._since_startup(max(0, requests - wal.writes.count))
            count = max(count, changes - deletes)
        return max(0, count)

    @property
    def _changing_request_count(self) -> int | None:
        """A lower bound on the puts and txns that changed a key; None if unknown."""
        if self.new_revision_count is None:
            return None
        deletes = self.total(*DELETE_TOTAL)
        if self._sees_all_requests:
            requests = self._requests("DeleteRange") + self.total(LEASES_REVOKED)
            deletes = min(deletes, requests)
        return self.new_revision_count - deletes

    @property
    def _batch_count_max(self) -> int:
        """An upper bound on the txns that put several keys."""
        every, wal = self.total(*_TXNS_OF_SEVERAL_OPERATIONS), self.evidence.wal
        if self.counts.put_total > self.write_count_max:
            return every
        if wal is None:
            return every if self._long_txn_count else 0
        if len(wal.batches) >= TOP_COUNT:  # the list holds only the top `TOP_COUNT`
            return every
        logged = self._since_startup(sum(share.count for share in wal.batches))
        return min(every, max(logged, self._batch_count))

    def _since_startup(self, count: int) -> int:
        """Scale `count` from the WAL entries read to all entries since startup.

        The result is never below `count`.
        """
        logged = self.evidence.wal.entry_count if self.evidence.wal else 0
        return max(count, ceil(count * self.applied_count / max(1, logged)))

    @property
    def _txn_read_count(self) -> int:
        """The number of comparisons and ranges that txns have run since startup."""
        return max(0, self.total(*_RANGE_TOTAL) - self.calls("Range"))

    @property
    def _long_txn_count(self) -> int:
        """The number of txns with several operations, excluding lease revokes.

        Revoking a lease deletes its keys in one txn, which etcd's metric also counts.
        No metric shows how many revokes deleted several keys, so the highest possible
        number is subtracted.
        """
        deletes = self.total(*DELETE_TOTAL) - self._requests("DeleteRange")
        revokes = min(self.total(LEASES_REVOKED), deletes // 2)
        return max(0, self.total(*_TXNS_OF_SEVERAL_OPERATIONS) - max(0, revokes))

    @property
    def _batch_count(self) -> int:
        """The estimated number of txns that put several keys.

        It is `_long_txn_count` minus the txns that may have been read-only.
        """
        reads = min(self.calls("Txn") - self.applies("Txn"), self._txn_read_count // 2)
        return max(0, self._long_txn_count - max(0, reads))

    @property
    def put_bytes(self) -> int:
        """Size of the keys and values that the writes since startup have put."""
        if self.counts.put_bytes_total and not self.v2_write_count:
            return self.counts.put_bytes_total
        return self._bytes_of(self.write_count_max)

    def _bytes_of(self, count: int) -> int:
        """Return the most bytes that `count` entries can have added to the WAL.

        The result is the bytes written since startup, minus those of all other entries.
        Each other entry is assumed to be as small as a health probe.
        """
        others = PROBE_BYTES_MAX * max(0, self.applied_count - count)
        return min(max(0, self.written_bytes - others), count * self.request_bytes_max)

    @property
    def knows_mean_write(self) -> bool:
        """Whether there were enough writes since startup to predict later sizes."""
        return self.is_running and is_learnt(self.write_count_min, self.put_bytes)

    @cached_property
    def mean_write_bytes(self) -> int:
        """An upper bound on the mean write size since startup; 0 without writes."""
        if not self.write_count_min:
            return 0
        # An entry is larger than the data that it puts, especially if it compares a
        # value, so also estimate from the bytes written to the WAL.
        rejected = self._rejected("Put") + self._rejected("Txn")
        count = max(1, self._attempt_count_max + rejected + self.v2_write_count)
        stored = self.put_bytes // self.write_count_min
        return min(max(stored, self._bytes_of(count) // count), self.request_bytes_max)

    @property
    def mean_put_bytes(self) -> int:
        """Mean size of a written key-value pair."""
        written = self.counts.put_bytes_total or self.written_bytes
        mean = written // self.counts.put_total if self.counts.put_total else 0
        return min(mean, self.request_bytes_max)

    # Writes in the raft log

    @property
    def _wal_writes(self) -> WalWrites | None:
        return self.evidence.wal.writes if self.evidence.wal else None

    @cached_property
    def _log_write_count(self) -> int:
        """The number of raft log entries, minus those known not to be writes.

        Failed requests are subtracted, because they would lower the mean write size.
        Their number comes from the metrics, since the WAL does not show failures. If
        too few writes remain, every large entry counts as a write, even a failed one.
        """
        count, others = self.log_count, self.applied_count - self.write_count_min
        if writes := self._wal_writes:
            failed = max(0, self._attempt_count - self.write_count_min)
            count, others = writes.count, min(failed, writes.conditional_count)
            others += self._rejected("Put") + self._rejected("Txn")
        count -= self.is_running * others
        count = min(count, self._within_revisions(count) + self.v2_write_count)
        if writes and count < LEARNT_ENTRIES:
            return max(count, writes.large_count)
        return max(0, count)

    @property
    def _log_write_count_min(self) -> int:
        """A lower bound on the number of writes in the raft log.

        An entry that created no revision is not a write. The metrics count such entries
        only over the member's whole lifetime, so the bound assumes that all of them are
        still in the log.
        """
        counts = self.counts
        others = max(0, counts.raft_last_index - counts.current_revision)
        count = self.log_count - others
        if writes := self._wal_writes:
            count = max(count, writes.count - writes.conditional_count)
        return min(count, self._log_write_count)

    @property
    def knows_log_writes(self) -> bool:
        """Whether the raft log was read, and its writes can predict later ones."""
        count, writes = self._log_write_count, self._wal_writes
        size = writes.size_bytes if writes else self.counts.raft_payload_bytes
        most = count * self.request_bytes_max
        return self.is_log_read and is_learnt(count, min(size, most))

    @property
    def knows_write_size(self) -> bool:
        """Whether writes were measured that small entries cannot have diluted.

        The WAL does not show which txns failed, and the metrics count only those since
        startup. So an earlier process's entries count only if nearly all of them are
        certain to have put a key.
        """
        if self.knows_mean_write or not self.knows_log_writes:
            return self.knows_mean_write
        writes = self._wal_writes
        if not self.is_restarted or self.load_count >= LEARNT_ENTRIES:
            return True
        if writes is None:
            return False
        return writes.count <= MARGIN * (writes.count - writes.conditional_count)

    @property
    def _typical_writes(self) -> WalWrites | None:
        """The WAL's writes; None if they are too few, or may all have failed."""
        writes = self._wal_writes
        if writes is None or not is_learnt(writes.count, writes.size_bytes):
            return None
        return writes if self.knows_log_writes or self.knows_mean_write else None

    @property
    def recent_write_bytes(self) -> int:
        """Mean size of the newest writes; 0 unless the WAL shows enough of them."""
        if self._wal_writes is None:
            return self.recent_entry_bytes
        writes = self._typical_writes
        if writes is None or not writes.recent_bytes:
            return 0
        return max(self._of_present_load(writes.recent_bytes), writes.recent_bytes[-1])

    @property
    def diluted_bytes(self) -> int:
        """The mean entry size over large writes and the small entries between them.

        It is the size of the newest large writes, divided by the number of entries from
        the first of these writes to the last. The result is 0 without the WAL.
        """
        writes = self._wal_writes
        if writes is None or len(writes.large_ages) < 2:
            return self.sustained_entry_bytes
        newest, *ages = writes.large_ages
        spans = zip(WINDOWS, (age - newest + 1 for age in ages), strict=False)
        each = max(writes.size_bytes // writes.large_count, self.recent_write_bytes)
        means = [each * count // span for count, span in spans]
        # If the large writes have paused, average over more of them, so that the mean
        # includes earlier pauses.
        return self._of_present_load(means) if newest > CHUNK_ENTRIES else means[0]

    @property
    def v2_snapshot_bytes(self) -> int:
        """The heap that a raft snapshot needs for a full history of v2 events."""
        count, entries = self.v2_write_count, self.applied_count
        # Estimate the v2 bytes by subtracting the v3 writes. Subtract their size twice,
        # because a txn may hold a value both in its comparison and in its put.
        size = self.written_bytes - 2 * self.counts.put_bytes_total
        if wal := self.evidence.wal:
            v2 = ((s.size_bytes, s.count) for s in wal.by_type if s.name == "v2")
            size, entries = next(v2, (0, 0))
            count = min(self.total(V2_WRITES), entries)
        if count < LEARNT_ENTRIES:
            return 0
        return _V2_SNAPSHOT_COPIES * max(0, size - PROBE_BYTES_MAX * entries) // count

    def undiluted_bytes(self, log_bytes: int) -> int:
        """Return the mean size of a write, ignoring other entries; 0 if unknown.

        Args:
            log_bytes: the size of the raft log's data, used if the WAL was not read.
        """
        wal, writes = self.evidence.wal, self._typical_writes
        if not (wal and writes):
            return self.knows_mean_write * self._remaining_write_bytes(log_bytes)
        if self.knows_mean_write and not self.v2_write_count:
            each = self._remaining_write_bytes(writes.size_bytes)
        else:  # count only the writes, because failed txns may be much smaller
            each = writes.size_bytes // max(1, self._log_write_count)
        if self.put_bytes <= self.write_count_max * wal.entry_bytes_max:
            # Writes no larger than the WAL's largest entry can account for all bytes
            # put since startup. So cap the mean at the size of that entry.
            each = min(each, wal.entry_bytes_max)
        return max(each, writes.size_bytes // writes.count)

    def _remaining_write_bytes(self, log_bytes: int) -> int:
        """Return the mean size of the writes that are still in the raft log.

        This is `mean_write_bytes`, or less if `log_bytes` shows that the larger writes
        have been truncated from the log.
        """
        mean, count = self.mean_write_bytes, self._log_write_count_min
        if count < LEARNT_ENTRIES or self.applied_count <= self.log_count:
            return mean
        error = 1 if self.is_log_read else _PROFILE_ERROR
        return log_bytes // count if error * log_bytes < mean * count else mean
