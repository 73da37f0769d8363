"""The differences between etcd's releases, as named rules.

    release = release_of("3.5.14")
    release.catch_up_flag          "experimental-snapshot-catchup-entries"

Many changes were made in patch releases, so every patch release has its own record.
`_CHANGES` lists which patch releases introduced each change. Other code reads a field
of the record, such as `tells_space_in_use`, instead of comparing versions.

`Truncation` is the single definition of when the raft log in memory is truncated. With
the default flags:

    release         log in memory is truncated      entries kept, at rest
    3.3 to 3.5      with each snapshot on disk      5,000 to 105,000
    3.6, 3.7        every 101 applied entries       5,000 to 5,100

Sizes are bytes of Go structs on amd64, for the model of a Go etcd's memory.

Source: etcd v3.4.23, v3.5.33, v3.6.14 and v3.7.1, run side by side. A comment on each
patch-level rule names its source, usually a pull request (PR) in etcd-io/etcd.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any, Literal

CATCHUP_ENTRIES = 5_000
"""Entries that a truncation leaves in the raft log for slow followers.

This is the default of all releases, and is fixed in releases without a flag for it.
"""
SNAPSHOT_HOLD_S = 30
"""After it has sent a snapshot, a leader does not truncate its log for this long, so
that the follower can continue from the snapshot (`releaseDelayAfterSnapshot`)."""
APPLY_LAG_MAX = 5_000
"""etcd rejects proposals while its commit index exceeds its applied index by more
than this."""
QUOTA_BYTES = 2 << 30
"""Default space quota of all releases."""

MAX_REQUEST_BYTES = 3 << 19
"""Default of --max-request-bytes in all releases."""
MAX_TXN_OPS = 128
"""Default of --max-txn-ops in all releases."""

MAX_WALS = 5
"""Default of --max-wals in all releases."""
WAL_SEGMENT_BYTES = 64_000_000
"""A WAL segment is preallocated with this size, and is replaced once it is full."""
BATCH_S = 0.1
"""Default of --backend-batch-interval: the time between two commits of the backend."""
BATCH_OPERATIONS = 10_000
"""Default of --backend-batch-limit: with this many pending operations, the backend
commits without waiting for `BATCH_S`."""
TOKEN_TTL_S = 300
"""Default of --auth-token-ttl in all releases."""
REVISION_COMPACTION_S = 300
"""Time between two automatic compactions with --auto-compaction-mode=revision."""
_PERIODIC_COMPACTION_S_MAX = 3600
"""With --auto-compaction-mode=periodic, etcd compacts at least once per hour."""
WATCH_BATCH_REVISIONS = 1_000
"""The most revisions in a response to a watcher that catches up (`watchBatchMaxRevs`).
etcd has no other limit on such a response."""

DEFAULT_RELEASE = "3.6"
"""The release that miniet emulates by default."""
ARTICLE_RELEASE = "3.4"
"""The default release of `miniet lab` experiments, because its raft log grows to
105,000 entries. This release is also assumed for memory captures and data directories
that do not record their release."""
NEWEST_RELEASE = "3.7"
"""The newest release in the tables of this module."""
CURRENT = ("3.4", "3.5", "3.6", "3.7")
"""The releases in current or upcoming use, which miniet can emulate (`--emulate`)."""

Caller = Literal["anyone", "user", "root"]
"""The privilege that a call requires while auth is on; `anyone` needs no token."""

_PATCHES = {3: 27, 4: 23, 5: 33, 6: 14, 7: 1}
"""The patch release to use if only a minor release is named: `3.5` means 3.5.33."""
_VERSION = re.compile(r"(?:etcd )?v?3\.(\d+)(?:\.(\d+))?(?![\d.])")


_FLAGS: Mapping[tuple[int, int], str] = {
    (4, 4): """
        debug experimental-backend-bbolt-freelist-type log-output
        log-package-levels
    """,
    (4, 5): """
        enable-v2 experimental-enable-v2v3 proxy proxy-dial-timeout
        proxy-failure-wait proxy-read-timeout proxy-refresh-interval
        proxy-write-timeout
    """,
    (4, 6): """
        discovery discovery-proxy experimental-compaction-batch-limit
        experimental-corrupt-check-time experimental-enable-lease-checkpoint
        experimental-enable-lease-checkpoint-persist
        experimental-initial-corrupt-check
        experimental-peer-skip-client-san-verification
        experimental-warning-apply-duration
        experimental-watch-progress-notify-interval
    """,
    (5, 6): """
        experimental-bootstrap-defrag-threshold-megabytes
        experimental-compact-hash-check-enabled
        experimental-compact-hash-check-time
        experimental-compaction-sleep-interval
        experimental-distributed-tracing-address
        experimental-distributed-tracing-instance-id
        experimental-distributed-tracing-sampling-rate
        experimental-distributed-tracing-service-name
        experimental-downgrade-check-time experimental-enable-distributed-tracing
        experimental-memory-mlock experimental-snapshot-catchup-entries
        experimental-stop-grpc-service-on-defrag
        experimental-txn-mode-write-with-shared-buffer
    """,
    (5, 7): """
        backend-bbolt-freelist-type client-cert-file client-key-file
        enable-log-rotation listen-client-http-urls log-rotation-config-json
        peer-client-cert-file peer-client-key-file raft-read-timeout
        raft-write-timeout self-signed-cert-validity socket-reuse-address
        socket-reuse-port tls-max-version tls-min-version v2-deprecation
    """,
    (6, 6): """
        experimental-warning-unary-request-duration
    """,
    (6, 7): """
        bootstrap-defrag-threshold-megabytes compact-hash-check-time
        compaction-batch-limit compaction-sleep-interval corrupt-check-time
        discovery-cacert discovery-cert discovery-dial-timeout discovery-endpoints
        discovery-insecure-skip-tls-verify discovery-insecure-transport
        discovery-keepalive-time discovery-keepalive-timeout discovery-key
        discovery-password discovery-request-timeout discovery-token
        discovery-user distributed-tracing-address distributed-tracing-instance-id
        distributed-tracing-sampling-rate distributed-tracing-service-name
        downgrade-check-time enable-distributed-tracing feature-gates log-format
        max-learners memory-mlock peer-skip-client-san-verification
        snapshot-catchup-entries warning-apply-duration
        warning-unary-request-duration watch-progress-notify-interval
    """,
}
"""The flags that only some of the `CURRENT` releases have.

The table was determined by passing each flag to each etcd binary.
"""

_FLAG_MINORS = {
    name: range(first, last + 1)
    for (first, last), names in _FLAGS.items()
    for name in names.split()
}

_METRIC_MINORS = {
    "etcd_debugging_mvcc_put_total": range(5),
    "etcd_debugging_mvcc_delete_total": range(5),
    "etcd_debugging_mvcc_txn_total": range(5),
    "etcd_debugging_mvcc_db_total_size_in_bytes": range(5),
    "etcd_debugging_mvcc_range_total": range(6),
    "etcd_debugging_mvcc_db_compaction_last": range(5, 99),
    "etcd_debugging_server_alarms": range(6, 99),
    "etcd_disk_wal_write_duration_seconds": range(5, 99),
    "etcd_server_apply_duration_seconds": range(5, 99),
    "etcd_server_range_duration_seconds": range(6, 99),
    "etcd_server_request_duration_seconds": range(7, 99),
    "etcd_network_known_peers": range(6, 99),
    "etcd_server_feature_enabled": range(6, 99),
}
"""Maps each metric that only some releases have to the minor releases that have it."""

_OLD_CATCH_UP = "experimental-snapshot-catchup-entries"
_FIRST_PATCHES: Mapping[str, Mapping[int, int]] = {
    "experimental-watch-progress-notify-interval": {4: 11},  # PR 12216
    "experimental-warning-apply-duration": {4: 16},  # PR 12448
    "experimental-enable-lease-checkpoint-persist": {4: 20, 5: 2},  # PR 13508
    "max-concurrent-streams": {4: 20, 5: 5},  # PR 14219
    "experimental-compact-hash-check-enabled": {5: 5},  # issue 14039
    "experimental-compact-hash-check-time": {5: 5},  # issue 14039
    "listen-client-http-urls": {4: 25, 5: 8},  # PR 15589
    "tls-max-version": {4: 25, 5: 8},  # PR 15483
    "tls-min-version": {4: 25, 5: 8},  # PR 15483
    "experimental-distributed-tracing-sampling-rate": {5: 11},  # PR 16951
    _OLD_CATCH_UP: {5: 14},  # PR 17808
    "experimental-stop-grpc-service-on-defrag": {5: 14},  # PR 17914
    "experimental-compaction-sleep-interval": {5: 16},  # PR 18514
    "etcd_disk_wal_write_duration_seconds": {5: 15},  # PR 18174
}
"""For a flag or metric that came in a patch release: the first patch, by minor."""

_GATE_OF_FLAG = {
    "initial-corrupt-check": "InitialCorruptCheck",
    "enable-lease-checkpoint": "LeaseCheckpoint",
    "enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "compact-hash-check-enabled": "CompactHashCheck",
    "txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
    "stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
}
"""Maps 3.5's flags (without `experimental-`) to the feature gates that replaced
them."""


def compaction_interval_s(retention_s: float) -> float:
    """Return the time between two compactions with --auto-compaction-mode=periodic."""
    return min(retention_s, _PERIODIC_COMPACTION_S_MAX)


@dataclass(frozen=True, slots=True)
class LogPosition:
    """A member's applied index, and the indexes of its last raft snapshots."""

    applied_index: int = 0
    snapshot_index: int = 0
    """Index of the newest snapshot, whether on disk or only in memory."""
    disk_index: int = 0
    """Index of the newest snapshot on disk."""


@dataclass(frozen=True, slots=True)
class Truncation:
    """The rule for when a member takes a raft snapshot and truncates its log in memory.

    A snapshot is triggered when the entries applied since the last one exceed
    `snapshot_count` (on disk) or `memory_snapshot_count` (in memory). A member checks
    this once per batch of applied entries, so under load it takes a snapshot later than
    this class computes.

    Source: etcd v3.4.23 etcdserver/server.go (triggerSnapshot, snapshot); v3.6.14
    server/etcdserver/server.go (snapshotIfNeededAndCompactRaftLog, compactRaftLog).
    """

    snapshot_count: int
    memory_snapshot_count: int
    """Entries between two memory-only snapshots; 0 if the release writes every snapshot
    to disk."""
    catchup_entries: int

    @property
    def interval(self) -> int:
        """The longest distance between two snapshots, in entries."""
        return self.next_snapshot(LogPosition())

    @property
    def longest(self) -> int:
        """The most entries that the raft log holds in memory between two writes."""
        return self.catchup_entries + self.interval - 1

    def due_on_disk(self, disk_index: int) -> int:
        """Return the index that triggers the next snapshot on disk."""
        return disk_index + self.snapshot_count + 1

    def due_in_memory(self, snapshot_index: int) -> int | None:
        """Return the index that triggers the next memory-only snapshot.

        Return None if the release takes no such snapshots.
        """
        count = self.memory_snapshot_count
        return snapshot_index + count + 1 if count else None

    def first_kept(self, snapshot_index: int) -> int:
        """Return the first index that stays in memory after a snapshot; at least 2."""
        return max(snapshot_index - self.catchup_entries, 1) + 1

    def next_snapshot(self, at: LogPosition) -> int:
        """Return the index of the next snapshot, whether on disk or only in memory."""
        on_disk = self.due_on_disk(at.disk_index)
        due = min(on_disk, self.due_in_memory(at.snapshot_index) or on_disk)
        return max(due, at.applied_index + 1)

    def advance(self, at: LogPosition, applied_index: int) -> LogPosition:
        """Return the log position after the member has applied `applied_index`.

        Entries are assumed to be applied one at a time, so each snapshot is taken
        exactly when it is due.
        """

        def last(due: int, every: int) -> int:
            due = max(due, at.applied_index + 1)
            beyond = applied_index - due
            return applied_index - beyond % every if beyond >= 0 else 0

        on_disk = last(self.due_on_disk(at.disk_index), self.snapshot_count + 1)
        newest = on_disk or at.snapshot_index
        if due := self.due_in_memory(newest):
            newest = last(due, self.memory_snapshot_count + 1) or newest
        return LogPosition(applied_index, newest, on_disk or at.disk_index)

    def dropped_at(self, index: int, at: LogPosition) -> int:
        """Return the index of the snapshot that drops entry `index` from memory."""
        last_spared = index + self.catchup_entries - 1 if index > 1 else 0
        return self.next_snapshot(self.advance(at, max(last_spared, at.applied_index)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """One patch release of etcd."""

    minor: int
    patch: int
    snapshot_count: int = 100_000
    """Default of `--snapshot-count`: entries between two snapshots on disk."""
    memory_snapshot_count: int = 0
    """Entries between two truncations of the raft log in memory.

    0 means that the log is truncated only when a snapshot is written to disk.
    """
    catch_up_flag: str = ""
    """The flag for the number of entries that a truncation keeps; empty if none.

    The name has no leading dashes.
    """
    old_catch_up_flag: str = ""
    """Deprecated name of `catch_up_flag`, accepted with a warning; empty if none."""
    feature_gates: tuple[tuple[str, str, bool], ...] = ()
    """(name, stage as shown in metrics, default) of each gate of `--feature-gates`."""
    pre_vote: bool = False
    """Default of `--pre-vote`."""

    keeps_deletes_at_compaction: bool = False
    """Keys deleted exactly at the revision of a compaction stay in the index until the
    next compaction, so that watchers from that revision see the deletion."""
    names_corrupt_member: bool = False
    """A CORRUPT alarm names the member with the wrong data, instead of member 0."""
    hashes_compact_revision: bool = False
    """HashKV works for the compact revision, even without a cached hash."""
    keeps_compaction_hashes: bool = False
    """HashKV also works for the revisions of the last ten compactions.

    It returns the hash of the history just before the compaction deleted its records.
    """
    checks_txn_in_order: bool = False
    """A txn fails with the error of its first invalid operation.

    Earlier releases check all puts first, then all ranges.
    """
    checks_lease_of_put_first: bool = False
    """A put in a txn checks that its lease exists before it checks for its key.

    The key is checked because a put that keeps the current value needs an existing key.
    """
    counts_nested_puts: bool = False
    """Puts in nested txns count toward the space quota."""
    progress_needs_watcher: bool = False
    """A progress request gets no response on a stream without watchers."""
    drops_early_progress_requests: bool = False
    """A progress request gets no response while the stream has an unsynced watcher."""
    progress_waits_for_start: bool = False
    """For progress, a watcher that waits for a future revision counts as unsynced."""
    refuses_negative_watches: bool = False
    """A watch that starts at a negative revision is rejected.

    Earlier releases create the watcher, then cancel it as compacted.
    """

    logs_plaintext_passwords: bool = True
    """Raft entries carry new passwords in plaintext, and each member hashes them. These
    releases ignore a request's `hashedPassword` field."""
    validates_permission_ranges: bool = False
    """A permission with an empty or reversed key range is rejected."""
    authorizes_nested_txns: bool = False
    """Applying a txn checks the permissions for its nested txns."""
    authorizes_txn_put_options: bool = False
    """Applying a txn checks the permissions for `prev_kv` and `lease` of its puts."""
    authorizes_during_alarms: bool = False
    """Applying an entry checks its permissions even after an alarm was raised.

    Earlier releases check none until the member restarts or installs a snapshot, or
    until the last NOSPACE or the last CORRUPT alarm is disarmed.
    """
    status_caller: Caller = "anyone"
    list_caller: Caller = "anyone"
    """The privilege required to list the members and the alarms."""
    leadership_caller: Caller = "anyone"
    """The privilege required to call MoveLeader and Downgrade."""
    guards_compaction_and_alarms: bool = False
    """Only root may compact, and raise or clear an alarm."""
    guards_leases: bool = False
    """Every lease call requires an authenticated user.

    Renewing and listing leases also requires permissions for their keys.
    """
    guards_lease_keys: bool = False
    """LeaseTimeToLive lists a lease's keys only for a user who may read them."""
    ignores_token_of_login: bool = False
    """Authenticate succeeds even if the call carries an invalid token."""

    tells_space_in_use: bool = False
    """Status has `dbSizeInUse` and `raftAppliedIndex`."""
    reads_v2_facts: bool = True
    """Raft entries with v2 store requests are applied.

    3.7.0 to 3.7.3 panic on them. From 3.7.4 on, those with a member's name or the
    cluster version are ignored, so such a peer still never learns what they contain.
    """
    reads_v3_facts: bool = False
    """Member names and the cluster version are applied as internal requests, too.
    Earlier releases panic on them."""
    writes_v2_facts: bool = True
    """Member names and the cluster version are proposed as v2 store requests.

    Later releases propose them as internal requests, which 3.4 cannot read.
    """
    lowers_cluster_version: bool = False
    """The leader lowers the cluster version if a member is one minor release older."""
    adds_members_with_quorum: bool = False
    """MemberAdd needs only as many connected voters as the quorum after the addition.
    Earlier releases need all voters to be connected.
    """
    sends_snapshots_of_learners: bool = False
    """A learner serves the Snapshot call."""
    has_storage_version: bool = False
    """The backend, `/version`, Status and Snapshot include the storage version.

    Status also has the quota and `downgradeInfo`, and HashKV has `hash_revision`.
    """
    has_downgrade: bool = False
    """The Maintenance service has the Downgrade method."""
    has_auth_status: bool = False
    """The Auth service has the AuthStatus method."""
    stalls_after_snapshot: bool = False
    """A member that catches up on many entries from a snapshot may not finish its
    startup until another entry is committed."""
    auth_status_needs_root: bool = True
    """Only root may call AuthStatus while auth is on. Later releases allow anyone."""
    maps_errors_of_file_calls: bool = False
    """Hash, HashKV, Defragment and Snapshot return the usual auth errors.

    Earlier releases return the code Unknown with the raw message of etcd's auth store.
    """
    refuses_elsewhere_for_good: bool = False
    """A call that this member cannot serve fails with FailedPrecondition.

    That happens on a learner, or if the cluster version is too old for the call.
    Earlier releases return Unavailable, which makes clients retry.
    """
    cancels_any_downgrade: bool = False
    """Downgrade CANCEL succeeds even if no downgrade is enabled."""
    reads_members_linearizably: bool = False
    """MemberList honors the request's `linearizable` field."""
    stores_raft_state: bool = False
    """The backend stores the term of the last applied entry, and raft's conf state."""
    alarm_answers_have_header: bool = False
    """The response to an Alarm call has a header."""
    alarm_texts_end_in_blank: bool = True
    """Each alarm in the `errors` of a Status response ends in a space."""
    health_has_reason: bool = False
    """`/health` reports why the member is unhealthy.

    In these releases, the health check's read also uses the normal request timeout
    instead of one second.
    """
    health_commits_v2_entry: bool = True
    """`/health` commits a v2 `QGET` request to the raft log. etcd 3.6 panics if it
    replays such an entry."""
    has_probes: bool = False
    """The server has the `/livez` and `/readyz` endpoints."""
    names_sockets_freely: bool = False
    """A client `unix://` URL may name any file.

    Earlier releases require a port, as in other URLs: `unix://etcd:0` is the file
    `etcd:0`.
    """
    advertises_sockets: bool = False
    """A `unix://` URL without a port may also be advertised."""
    logs_json: bool = False
    """Log lines are JSON objects, as the library zap writes them."""

    go: str = "1.12"
    """Go version that built the official binaries, or the oldest Go version that
    behaves the same."""
    entry_slot_bytes: int = 72
    """Size of an entry in the array of the raft log: the whole `raftpb.Entry`, or from
    3.7 on a pointer to it."""
    entry_object_bytes: int = 0
    """Size of the entry itself if the array holds pointers: an `Entry` of 88 bytes, and
    its term, index and type, which are allocated separately."""
    tree_item_bytes: int = 16
    """Size of an item in a node of the index's B-tree: an interface, or a pointer in
    releases whose btree library uses generics."""
    key_value_bytes: int = 80
    """Size of `mvccpb.KeyValue`."""
    event_bytes: int = 24
    """Size of `mvccpb.Event`."""
    lease_element_bytes: int = 24
    """Size of an element in the expiry heap of the leases."""
    watch_channel_slots: int = 1024
    """Number of responses that fit into the channel of a watch stream."""
    watcher_span_bytes: int = 0
    """Size of the tracing span that the cancel function of each watcher keeps."""
    counts_wal_bytes_twice: bool = True
    """`etcd_disk_wal_write_bytes_total` counts buffered records again at the flush."""
    returns_write_buffers: bool = False
    """Whether a connection frees its write buffer of 64 KiB after each flush, as
    gRPC-Go does from 1.80 on."""
    program_bytes: int = 19_700 * 1024
    """RSS of the etcd executable's pages in an empty server."""
    file_step_bytes: int = 0
    """Spare bytes that bbolt, from 1.3.7 on, adds after the last page when it grows the
    database file."""
    remembers_file_length: bool = False
    """Whether bbolt knows the length of a file that it has opened, as from 1.4 on. If
    not, the first new page extends the file by `file_step_bytes`, even if the page
    would fit.
    """
    shares_history: bool = False
    """Whether the events read from the backend for unsynced watchers stay in memory
    from one pass of the sync loop to the next."""
    leaks_follower_leases: bool = False
    """Whether a follower keeps revoked leases in its expiry queue."""
    leaks_watch_goroutines: bool = True
    """Whether a goroutine can outlive the watch stream that it served."""
    reads_values_for_keys: bool = True
    """Whether a keys-only range also reads the values.

    If not, the returned key-value pairs have no lease, because the index does not store
    it.
    """
    streams_ranges: bool = False
    """Whether the server has `KV.RangeStream`.

    That call returns a range in parts of about --max-request-bytes.
    """
    has_default_mode_in_file: bool = False
    """Whether `auto-compaction-mode` defaults to `periodic` in a config file.

    In releases without this default, `auto-compaction-retention` does not work unless
    the file also sets the mode: etcd ignores a number, and exits on a duration.
    """
    reads_protojson: bool = False
    """Whether the JSON gateway decodes base64 as Go's `protojson` does.

    `protojson` also accepts URL-safe and unpadded base64, but line breaks only at some
    lengths. Earlier releases accept only the standard form, with any line breaks.
    """
    has_gateway_v2_errors: bool = False
    """Whether the JSON gateway's errors have only the fields `code` and `message`."""
    limits_range_in_key_order: bool = False
    """Whether a range sorted by ascending key reads only up to its limit.

    If not, a range with any sort order reads all values first.
    """

    @property
    def is_known(self) -> bool:
        """Whether this module's tables cover the minor release."""
        return self.minor in _PATCHES

    @property
    def name(self) -> str:
        """The version: `3.5.14`."""
        return f"3.{self.minor}.{self.patch}"

    @property
    def line(self) -> str:
        """The minor release: `3.5`."""
        return f"3.{self.minor}"

    @property
    def cluster_version(self) -> str:
        """Version of a cluster in which all members are of this release: `3.5.0`."""
        return f"3.{self.minor}.0"

    @property
    def apply_rules(self) -> tuple[bool, ...]:
        """The rules that members must share to apply every entry identically.

        `engine.apply.depends_on_release` lists the entries that they affect.
        """
        return (
            self.validates_permission_ranges,
            self.authorizes_nested_txns,
            self.authorizes_txn_put_options,
            self.authorizes_during_alarms,
            self.counts_nested_puts,
            self.logs_plaintext_passwords,
        )

    @property
    def previous_cluster_version(self) -> str:
        """The cluster version to which a cluster of this release can downgrade."""
        return f"3.{self.minor - 1}.0"

    @property
    def storage_version(self) -> str:
        """Version of the backend's layout; empty if this release does not have one."""
        return self.cluster_version if self.has_storage_version else ""

    def truncation(
        self, snapshot_count: int | None = None, catchup_entries: int | None = None
    ) -> Truncation:
        """Return the raft log's truncation rule for these flag values.

        A value of None selects the release's default.
        """
        return Truncation(
            self.snapshot_count if snapshot_count is None else snapshot_count,
            self.memory_snapshot_count,
            CATCHUP_ENTRIES if catchup_entries is None else catchup_entries,
        )

    def has_flag(self, name: str) -> bool:
        """Return whether this release has an etcd flag, given without dashes.

        Returns True for any name that no table lists, even if no release has it.
        """
        return self._has(name, _FLAG_MINORS.get(name))

    def has_metric(self, name: str) -> bool:
        """Return whether this release exports `name`, one of miniet's etcd metrics."""
        return self._has(name, _METRIC_MINORS.get(name))

    def _has(self, name: str, minors: range | None) -> bool:
        if first := _FIRST_PATCHES.get(name, {}).get(self.minor):
            return self.patch >= first
        return minors is None or self.minor in minors

    def successor_of(self, name: str) -> str:
        """Return the replacement of an `experimental-` flag; empty if none."""
        plain = name.removeprefix("experimental-")
        if plain == name:
            return ""
        if gate := _GATE_OF_FLAG.get(plain):
            return f"--feature-gates={gate}=true" if self.feature_gates else ""
        return f"--{plain}" if self.minor in _FLAG_MINORS.get(plain, ()) else ""


@dataclass(frozen=True, slots=True)
class _Change:
    """A change in etcd, and the first patch of each minor release that has the change.

    A minor release that is not listed has the change if an older listed release has it.
    """

    first_patches: Mapping[int, int]
    fields: Mapping[str, Any]

    def is_in(self, minor: int, patch: int) -> bool:
        """Return whether release 3.`minor`.`patch` has this change."""
        first = self.first_patches.get(minor)
        if first is not None:
            return patch >= first
        return min(self.first_patches) < minor


_GATES = (
    ("TxnModeWriteWithSharedBuffer", "BETA", True),
    ("StopGRPCServiceOnDefrag", "ALPHA", False),
    ("InitialCorruptCheck", "ALPHA", False),
    ("CompactHashCheck", "ALPHA", False),
    ("LeaseCheckpoint", "ALPHA", False),
    ("LeaseCheckpointPersist", "ALPHA", False),
    ("SetMemberLocalAddr", "ALPHA", False),
)

_CHANGES = (
    _Change({4: 0}, {"tells_space_in_use": True}),
    _Change({4: 0}, {"leaks_follower_leases": True}),
    _Change({4: 6}, {"leaks_follower_leases": False}),  # PR 11731
    _Change({4: 35, 5: 17}, {"leaks_watch_goroutines": False}),  # PR 18784
    _Change({4: 10}, {"watch_channel_slots": 128}),  # PR 11987
    _Change({4: 19, 5: 0}, {"go": "1.16"}),  # PR 14136
    _Change({5: 0}, {"program_bytes": 20_700 * 1024}),
    _Change(
        {5: 0},
        {
            "pre_vote": True,
            "lowers_cluster_version": True,
            "reads_v3_facts": True,
            "has_downgrade": True,
            "has_auth_status": True,
            "reads_members_linearizably": True,
            "stores_raft_state": True,
            "alarm_answers_have_header": True,
            "logs_json": True,
        },
    ),
    _Change(
        {5: 0},
        {
            "entry_slot_bytes": 48,
            "key_value_bytes": 112,
            "event_bytes": 56,
            "lease_element_bytes": 40,
        },
    ),
    _Change({4: 25, 5: 8}, {"go": "1.19"}),  # PR 15651
    _Change({5: 0}, {"logs_plaintext_passwords": False}),
    _Change({4: 25, 5: 8}, {"validates_permission_ranges": True}),  # PR 15619
    _Change({4: 42, 5: 28, 6: 9}, {"authorizes_nested_txns": True}),  # CVE-2026-33343
    _Change({4: 44, 5: 30, 6: 11}, {"authorizes_txn_put_options": True}),  # PR 21687
    _Change({5: 36, 6: 0}, {"authorizes_during_alarms": True}),  # PR 22386
    _Change({4: 28, 5: 0}, {"ignores_token_of_login": True}),  # PR 16826
    _Change({4: 28, 5: 0}, {"sends_snapshots_of_learners": True}),  # PR 16990
    _Change({4: 26, 5: 9}, {"guards_lease_keys": True}),  # PR 15815
    _Change(  # CVE-2026-33413, PR 14663
        {4: 42, 5: 28, 6: 0}, {"status_caller": "root", "leadership_caller": "root"}
    ),
    _Change(  # CVE-2026-33413
        {4: 42, 5: 28, 6: 9},
        {
            "list_caller": "root",
            "guards_compaction_and_alarms": True,
            "guards_leases": True,
        },
    ),
    _Change({4: 43, 5: 29, 6: 10}, {"list_caller": "user"}),  # PR 21550
    _Change({5: 32, 6: 12}, {"status_caller": "user"}),  # PR 21815
    _Change({5: 30, 6: 11}, {"adds_members_with_quorum": True}),  # PR 21669
    _Change({4: 24, 5: 8}, {"file_step_bytes": 16 << 20}),  # PR 15222
    _Change({4: 22, 5: 5}, {"names_corrupt_member": True}),  # PR 14272
    _Change({4: 23, 5: 7}, {"names_corrupt_member": False}),  # PR 14852
    _Change({5: 5}, {"keeps_compaction_hashes": True}),  # issue 14039
    _Change({4: 27, 5: 10}, {"hashes_compact_revision": True}),  # PR 16048
    _Change({4: 29, 5: 0}, {"health_has_reason": True}),  # tag v3.4.29
    _Change({4: 29, 5: 0}, {"health_commits_v2_entry": False}),  # tag v3.4.29
    _Change({4: 29, 5: 11}, {"has_probes": True}),  # PR 17039
    _Change({5: 13}, {"names_sockets_freely": True}),  # PR 15940
    _Change({4: 25, 5: 8}, {"progress_needs_watcher": True}),  # PR 15695
    _Change({4: 31, 5: 13}, {"drops_early_progress_requests": True}),  # PR 17566
    _Change(_FIRST_PATCHES[_OLD_CATCH_UP], {"catch_up_flag": _OLD_CATCH_UP}),
    _Change({4: 34, 5: 16, 6: 0}, {"keeps_deletes_at_compaction": True}),  # PR 18474
    _Change({4: 34, 5: 16}, {"go": "1.22"}),  # PR 18550
    _Change(
        {6: 0},
        {
            "snapshot_count": 10_000,
            "memory_snapshot_count": 100,
            "stalls_after_snapshot": True,
            "catch_up_flag": "snapshot-catchup-entries",
            "old_catch_up_flag": _OLD_CATCH_UP,
            "has_default_mode_in_file": True,
            "tree_item_bytes": 8,
            "remembers_file_length": True,
            "shares_history": True,
            "checks_txn_in_order": True,
            "writes_v2_facts": False,
            "counts_wal_bytes_twice": False,
            "lowers_cluster_version": False,
            "has_storage_version": True,
            "reads_protojson": True,
            "has_gateway_v2_errors": True,
            "feature_gates": _GATES,
            "cancels_any_downgrade": True,
            "maps_errors_of_file_calls": True,
            "refuses_elsewhere_for_good": True,
            "names_corrupt_member": True,
        },
    ),
    _Change({5: 33, 6: 0}, {"program_bytes": 23_700 * 1024}),  # measured on v3.5.33
    _Change({4: 38, 5: 22, 6: 2}, {"progress_waits_for_start": True}),  # PR 20290
    _Change({4: 38, 5: 23, 6: 5}, {"go": "1.24"}),  # PR 20665
    _Change({4: 38, 5: 24, 6: 6}, {"refuses_negative_watches": True}),  # PR 20709
    _Change({6: 9}, {"shares_history": False}),  # PR 21443
    _Change({5: 33, 6: 14}, {"returns_write_buffers": True}),  # PR 22153
    _Change({5: 33, 6: 14, 7: 1}, {"counts_nested_puts": True}),  # PR 22167
    _Change(
        {7: 0},
        {
            "old_catch_up_flag": "",
            "entry_slot_bytes": 8,
            "entry_object_bytes": 116,
            "key_value_bytes": 120,
            "event_bytes": 64,
            "watcher_span_bytes": 33,
            "reads_values_for_keys": False,
            "limits_range_in_key_order": True,
            "streams_ranges": True,
            "checks_lease_of_put_first": True,
            "feature_gates": (
                *_GATES,
                ("FastLeaseKeepAlive", "BETA", True),
                ("PriorityRequest", "ALPHA", False),
            ),
            "alarm_texts_end_in_blank": False,
            "auth_status_needs_root": False,
            "reads_v2_facts": False,
            "advertises_sockets": True,
        },
    ),
)
"""All changes, oldest first; a later change overrides an earlier change."""


@cache
def release_of(version: str) -> Release:
    """Return the record of a release.

    Args:
        version: `3.5.14`, `v3.5.14`, `etcd 3.5.14`, or `3.5` for a current patch.
    Raises:
        ValueError: `version` is not a version of etcd from 3.3 on.
    """
    found = _VERSION.match(version)
    if found is None or int(found[1]) < min(_PATCHES):
        raise ValueError(f"unknown etcd release {version!r}; use 3.3 to 3.7")
    minor = int(found[1])
    patch = _PATCHES.get(minor, 0) if found[2] is None else int(found[2])
    fields: dict[str, Any] = {}
    for change in _CHANGES:
        if change.is_in(minor, patch):
            fields |= change.fields
    return Release(minor=minor, patch=patch, **fields)


def oldest_of(releases: Iterable[Release | None]) -> Release | None:
    """Return the lowest version, ignoring None; None if there is no release."""
    known = filter(None, releases)
    return min(known, key=lambda each: (each.minor, each.patch), default=None)


def can_emulate(version: object) -> bool:
    """Return whether a value names one of the `CURRENT` releases, or a patch of one."""
    try:
        return isinstance(version, str) and release_of(version).line in CURRENT
    except ValueError:
        return False


BASE_RELEASE = release_of("3.4")
"""The oldest release that miniet emulates."""
