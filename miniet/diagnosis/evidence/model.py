"""`Evidence`: the facts known about one member, with little interpretation.

Times are seconds since 1970. None, or an empty string, means unknown. Names of keys
and addresses of clients are kept; values and credentials never are.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from math import sumprod
from typing import Any, Self

from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.health import Alarm, RevisionSample
from miniet.memory.prefix_table import PrefixRow, PrefixTable
from miniet.memory.records import Format
from miniet.probe.flags import Form
from miniet.probe.heap_profile import HeapProfile
from miniet.probe.metrics import MetricSample

FORMAT = Format("miniet evidence", 1, "Evidence.save")


class Kind(StrEnum):
    """The kind of a source."""

    ENDPOINT = "endpoint"
    PROCESS = "process"
    DATA = "data"
    """A data directory or snapshot file."""
    METRICS = "metrics"
    HEAP = "heap"
    LOG = "log"
    NODE_LOG = "node log"
    """The OOM kills in a log of the kernel or of systemd."""
    SETTINGS = "settings"
    STATUS = "status"
    ALARMS = "alarms"
    CAPTURE = "capture"


@dataclass(frozen=True, slots=True)
class Origin:
    """A source that was read."""

    kind: Kind
    name: str
    """URL, path or process ID."""
    time_s: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Which member the evidence describes."""

    member_id: int | None = None
    cluster_id: int | None = None
    name: str = ""
    version: str = ""
    """The etcd version, such as `3.5.14`. If it is empty, the etcd release in
    `Capture.profile` is only assumed."""
    client_urls: tuple[str, ...] = ()
    instance: str = ""
    """The name of the Prometheus instance, pod or container that the data came from."""
    pod: str = ""
    namespace: str = ""
    node: str = ""
    """The host name, or the Kubernetes node."""

    @classmethod
    def of(cls, capture: Capture) -> Self:
        """Return the identity of a capture's member, as far as its health shows it."""
        if capture.health is None:
            return cls()
        for member in capture.health.members:
            if member.member_id == capture.health.member_id:
                urls = (member.endpoint,) if member.endpoint else ()
                return cls(
                    member_id=member.member_id, name=member.name, client_urls=urls
                )
        return cls(member_id=capture.health.member_id)


@dataclass(slots=True, kw_only=True)
class RequestGroup:
    """Logged requests of one method, client and key prefix.

    etcd logs only slow requests, so the totals are lower bounds. It may log a request
    once per `message`: do not add up groups with different messages.
    """

    message: str
    """The log message: `request stats`, which names the client, or `took too long`."""
    method: str
    """`Range`, `Put`, `Txn`, `DeleteRange` or `other`."""
    client: str = ""
    """The client's host, without the port."""
    prefix: str = ""
    has_range_end: bool = False
    has_limit: bool = False
    count: int = 0
    request_bytes: int = 0
    response_bytes: int = 0
    response_bytes_max: int = 0
    response_count_max: int = 0
    duration_s: float = 0.0
    duration_s_max: float = 0.0
    concurrent_bytes_max: int = 0
    """Largest total size of this group's responses in progress at one moment."""
    first_s: float | None = None
    last_s: float | None = None
    peak_s: float | None = None
    """Unix time at which `concurrent_bytes_max` was reached."""
    is_sorted: bool = False
    """The requests sort or filter, so etcd loads the whole range despite a limit."""
    is_keys_only: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LogEvent:
    """A notable log line."""

    kind: str
    """`start`, `stop`, `oom`, `compaction`, `defragment`, `snapshot`,
    `log_compaction`, `log_compaction_skipped`, `snapshot_sent`,
    `peer_buffer_full`, `no_space`, `corrupt`,
    `no_space_cleared`, `corrupt_cleared`, `election`, `watch_send_failed`,
    `token_deleted` or `v2_store_loaded`."""
    time_s: float | None = None
    value: int | None = None
    """Depends on `kind`: the commit index at startup, the revision of a compaction, the
    index of a snapshot or log compaction, the member ID of an alarm, the anonymous RSS
    in bytes at an OOM kill, or the bytes of a v2 store."""
    stamp: str = ""
    """The timestamp as it was logged, if it lacks a year and no other source could
    supply the year; otherwise empty."""
    revision: int | None = None
    """The store's revision at a `start`; etcd logs it from 3.5 on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogDigest:
    """A summary of a member's logs, of bounded size."""

    origin: str = ""
    line_count: int = 0
    first_s: float | None = None
    last_s: float | None = None
    requests: tuple[RequestGroup, ...] = ()
    """Groups of slow requests, largest `response_bytes` first."""
    events: tuple[LogEvent, ...] = ()
    """The latest events of each kind, oldest first."""
    event_counts: Mapping[str, int] = field(default_factory=dict)
    go_version: str = ""


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting as the operator wrote it. `Capture.flags` has the effective values."""

    value: str
    form: Form
    origin: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """How a member is configured."""

    settings: Mapping[str, Setting] = field(default_factory=dict)
    """Settings by flag name without the leading dashes, plus `GOGC`, `GOMEMLIMIT` and
    `GODEBUG`."""
    is_complete: bool = False
    """Whether a flag that is not listed is known to have its default."""
    form: Form | None = None
    """How a suggested setting should be written to match the existing ones."""
    config_file: str = ""
    ignored: Mapping[str, Form] = field(default_factory=dict)
    """Flags and `ETCD_*` variables that etcd ignores because `config_file` is set."""
    manifest: str = ""
    """Path of the pod manifest, Compose file or systemd unit that was read."""
    memory_limit_bytes: int | None = None
    """The memory limit from the manifest, a time series or
    `Options.memory_limit_bytes`."""
    restart_count: int | None = None
    was_oom_killed: bool = False
    """The pod status shows that the last termination was an OOM kill."""
    is_saved_state: bool = False
    """True if a source is the output of kubectl or docker. Editing such a file does not
    reconfigure etcd."""
    has_memory_volume: bool = False
    """True if the manifest may put the data or the WAL on a memory-backed volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cgroup:
    """The memory cgroup of a process. Other processes may share it."""

    version: int
    path: str
    limit_bytes: int | None = None
    """Lowest hard limit of the cgroup and its ancestors; None: unlimited."""
    usage_bytes: int | None = None
    peak_bytes: int | None = None
    oom_kill_count: int | None = None
    """The kernel's counter. It may count the victim of a group kill twice."""
    group_kill_count: int | None = None
    """Kills of all processes together, by cgroup v2's `memory.oom.group`."""
    process_count: int | None = None
    is_limit_shared: bool = False
    """True if the limit is an ancestor cgroup's, such as the one for all pods of the
    node."""
    high_bytes: int | None = None
    """Lowest `memory.high`, above which the kernel throttles the processes."""
    anonymous_bytes: int | None = None
    shmem_bytes: int | None = None
    """Shared memory and files on tmpfs."""
    unevictable_bytes: int | None = None
    active_file_bytes: int | None = None
    inactive_file_bytes: int | None = None
    kernel_bytes: int | None = None
    """Kernel structures and socket buffers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientSockets:
    """The TCP connections of one client host."""

    client: str
    connection_count: int
    queued_connection_count: int
    """Connections with unsent or unacknowledged data."""
    send_queue_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessFacts:
    """Host facts about the etcd process. RSS and peak RSS are in `Capture.process`."""

    pid: int
    program: str = ""
    started_s: float | None = None
    data_dir: str = ""
    cgroup: Cgroup | None = None
    sockets: tuple[ClientSockets, ...] = ()
    tmpfs_bytes: int | None = None
    """Size of the database, snapshot and WAL files that are stored in memory."""
    locked_bytes: int | None = None
    """Size of the mappings that are locked in memory, as by `--memory-mlock`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """The number and bytes of the raft entries of one key, prefix or request type."""

    name: str
    count: int
    size_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WalWrites:
    """Totals of the WAL entries that are client writes.

    An entry that `WalFacts` covers counts as a client write if it contains a put, or is
    larger than a health probe (`PROBE_BYTES_MAX`).
    """

    count: int
    size_bytes: int
    conditional_count: int
    """Number of writes that may have put no key: txns with a comparison, and large
    entries without a put, such as txns that only delete."""
    recent_bytes: tuple[int, ...]
    """Mean entry size in bytes of the newest 100 writes, the newest 200, and so on up
    to 500."""
    large_count: int = 0
    """Number of writes larger than a health probe. 0 in evidence saved by miniet before
    0.14."""
    large_ages: tuple[int, ...] = ()
    """How long ago the large writes happened, measured in raft entries. The values are
    the number of entries after the newest large write, after the 100th newest, the
    200th newest, and so on up to the 500th. A large write is one that `large_count`
    counts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalFacts:
    """Statistics of the in-memory raft log's entries, as read from the WAL.

    For a stopped member, these are the entries that it would load at startup.
    """

    first_index: int
    entry_count: int
    size_bytes: int
    entry_bytes_max: int
    chunk_entry_count: int
    chunk_bytes: tuple[int, ...]
    """Total bytes of each group of `chunk_entry_count` consecutive entries, newest
    first."""
    by_type: tuple[Share, ...] = ()
    """Totals by request type: `put`, `txn`, `delete_range`, `compaction`,
    `lease_grant`, `lease_revoke`, `authenticate`, `v2` and `other`."""
    by_key: tuple[Share, ...] = ()
    """Totals by key, largest first. A transaction is attributed to its first key if
    that key's operation makes up most of it."""
    by_prefix: tuple[Share, ...] = ()
    batches: tuple[Share, ...] = ()
    """Totals of the transactions whose bytes are not mainly due to their first key:
    that key's operation is less than half of the bytes. Only the first key is read, so
    each transaction is listed under it. These transactions are left out of `by_key`."""
    snapshot_file_bytes: int | None = None
    """Size of the newest `.snap` file, which holds the v2 store."""
    purged_entry_count: int = 0
    """Number of older entries that are still in memory, but whose WAL segments were
    deleted."""
    replay_bytes: int = 0
    """Bytes of entries that a restart would read from the WAL. Set only if the restart
    would reload entries that the in-memory raft log has already dropped; otherwise 0.
    """
    sustained_entry_bytes: tuple[int, ...] = ()
    """The usual entry size in bytes while clients are writing: the mean of the newest
    100 entries, of the newest 200, and so on up to 500. The few largest entries are
    capped, so that they do not distort the means. Idle periods are left out: before the
    first write, after the last write, and the latest long pause between writes. Empty
    in evidence saved by miniet before 0.12."""
    writes: WalWrites | None = None
    """Totals of the entries that are client writes. None in evidence saved by miniet
    before 0.13."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySize:
    """The stored data of one key."""

    key: str
    value_bytes: int
    """Size of the newest value. For a key in `hottest` that was read from a file, the
    mean size of its old values."""
    old_revision_count: int = 0
    old_revision_bytes: int = 0
    version: int | None = None
    """Number of writes since the key was created, including compacted ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordSizes:
    """A histogram of revisions by the bytes of backend pages that each occupies."""

    sizes: tuple[int, ...]
    counts: tuple[int, ...]
    """How many revisions have each of `sizes`."""
    batch_bytes: int | None
    """The most page bytes that any 10,000 consecutive revisions occupy. None if the
    keys were scanned through the API, because only the backend file shows the order of
    the revisions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFacts:
    """What the backend stores, in bytes of keys and values."""

    live_bytes: int
    history_bytes: int | None
    is_exact: bool
    """True if counted from the backend file. Through the API, history is estimated
    from versions, and deleted keys are invisible."""
    is_complete: bool
    """False if the scan ran out of budget, so that the totals cover only some keys."""
    prefixes: PrefixTable
    largest: tuple[KeySize, ...] = ()
    hottest: tuple[KeySize, ...] = ()
    """The most rewritten keys, ordered by bytes rewritten, largest first."""
    live_records: RecordSizes | None = None
    old_records: RecordSizes | None = None
    """Sizes of the old revisions, without tombstones. This and `live_records` are None
    in evidence saved by earlier miniet releases."""

    @property
    def has_all_batches(self) -> bool:
        """Whether `live_records.batch_bytes` is known and covers the whole backend.

        That takes a complete scan of the backend file.
        """
        live = self.live_records
        return self.is_complete and live is not None and live.batch_bytes is not None

    def unattributed_bytes(self, backend_bytes: int) -> int:
        """Estimate how much of a backend is not the pages of the counted revisions."""
        counted = filter(None, (self.live_records, self.old_records))
        pages = sum(sumprod(each.sizes, each.counts) for each in counted)
        return max(backend_bytes - round(pages), 0)

    @property
    def ranked_prefixes(self) -> tuple[PrefixRow, ...]:
        """The prefixes, largest first; none unless every value was read."""
        is_whole = self.is_complete and "value_bytes" not in self.prefixes.estimated
        return self.prefixes.rows if is_whole else ()


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """A Status response, or a row of `etcdctl endpoint status`."""

    endpoint: str = ""
    member_id: int | None = None
    cluster_id: int | None = None
    version: str = ""
    db_size_bytes: int | None = None
    db_in_use_bytes: int | None = None
    quota_bytes: int | None = None
    revision: int | None = None
    raft_index: int | None = None
    applied_index: int | None = None
    is_leader: bool = False
    is_learner: bool = False
    errors: tuple[str, ...] = ()


class Distribution(StrEnum):
    """A Kubernetes distribution that generates etcd's configuration."""

    GARDENER = "Gardener"
    K3S = "k3s"
    KUBEADM = "kubeadm"
    OPENSHIFT = "OpenShift"
    RKE2 = "RKE2"
    TALOS = "Talos"


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The deployment around a member."""

    kubernetes: str = ""
    """The reason to assume that this etcd backs a Kubernetes cluster; empty if there is
    none."""
    has_apiserver_compaction: bool | None = None
    """Whether kube-apiserver's `compact_rev_key` exists."""
    embedded_in: str = ""
    """The program that embeds etcd, such as `k3s-server`; RSS and heap include it."""
    in_pod: bool = False
    distribution: Distribution | None = None


@dataclass(frozen=True, slots=True)
class Gap:
    """A period without samples."""

    start_s: float
    end_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Detail:
    """Extra facts that a recorder reads after a member's startup or a jump in RSS."""

    time_s: float
    configuration: Configuration = field(default_factory=Configuration)
    context: Context = Context()
    process: ProcessFacts | None = None
    heap: HeapProfile | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What a time series records besides its metric samples, such as its gaps.

    The samples themselves may have been downsampled.
    """

    gaps: tuple[Gap, ...] = ()
    details: tuple[Detail, ...] = ()
    down_s: float | None = None
    """A time after the last sample at which the member did not respond."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """Everything that was read about one member."""

    capture: Capture
    """Counts, effective flags, RSS, Go statistics and health, from all sources."""
    endpoint: str = ""
    """The client URL that responded; empty for files and for a metrics port."""
    origins: tuple[Origin, ...] = ()
    identity: Identity = Identity()
    metrics: tuple[MetricSample, ...] = ()
    """Metric samples, oldest first."""
    history: History | None = None
    """Set if `metrics` come from Prometheus or a recording."""
    heap: HeapProfile | None = None
    log: LogDigest | None = None
    configuration: Configuration = field(default_factory=Configuration)
    process: ProcessFacts | None = None
    wal: WalFacts | None = None
    keys: KeyFacts | None = None
    status: MemberStatus | None = None
    alarms: tuple[Alarm, ...] = ()
    """Alarms from a saved alarm list. `Capture.health` has the alarms of all
    sources."""
    context: Context = Context()
    notes: tuple[str, ...] = ()
    """Sentences for the user about what was skipped or assumed."""
    revisions: tuple[RevisionSample, ...] = ()
    """The revisions of the cluster's members, from all their endpoints or from a saved
    status list. If empty, only `Capture.health` may have some."""

    @classmethod
    def part(cls, kind: Kind, name: str, time_s: float | None = None) -> Self:
        """Return empty evidence for one source to fill in.

        The `capture` is a placeholder; `merge` computes the real one.
        """
        capture = Capture(label="", time_s=0.0, product="", counts=Counts())
        return cls(capture=capture, origins=(Origin(kind, name, time_s),))

    def with_keys(self, keys: KeyFacts | None) -> Self:
        """Return a copy with the results of a key scan.

        The total size of the keys and the number of revisions in etcd's index may have
        been estimated. The copy corrects these estimates with what the scan counted.
        """
        capture = self.capture
        if keys and keys.is_complete and "index_key_bytes" in capture.estimated:
            size = keys.prefixes.total.key_bytes
            capture = replace(
                capture,
                counts=replace(capture.counts, index_key_bytes=size),
                estimated={**capture.estimated, "index_key_bytes": "the live keys"},
            )
        if keys and keys.is_exact and "index_revision_count" in capture.estimated:
            # Use the scan's revision count if it is higher. After a restart the
            # estimate can be too low, because it counts a txn as one revision even if
            # the txn changed several keys.
            total, counts = keys.prefixes.total, capture.counts
            count = total.key_count + total.old_revision_count
            if count > counts.index_revision_count:
                counts = replace(counts, index_revision_count=count)
                capture = replace(capture, counts=counts)
        return replace(self, capture=capture, keys=keys)

    def with_notes(self, *notes: str) -> Self:
        """Return a copy with `notes` added."""
        return replace(self, notes=tuple(dict.fromkeys((*self.notes, *notes))))

    @property
    def peer_count(self) -> int:
        """Number of other members, from the member list or else from the metrics."""
        health = self.capture.health
        if health and health.members:
            return len(health.members) - 1
        if active := self.metric("etcd_network_active_peers"):
            return int(active)
        sent = "etcd_network_peer_sent_bytes_total"
        return len(self.metrics[-1].by_label(sent, "To")) if self.metrics else 0

    def metric(self, *names: str, **labels: str) -> float | None:
        """Return a metric from the latest sample; see `MetricSample.get`."""
        return self.metrics[-1].get(*names, **labels) if self.metrics else None

    def rate(self, *names: str, **labels: str) -> float | None:
        """Return the change per second between the last two samples.

        Returns:
            None without two timed samples of the same process.
        """
        if len(self.metrics) < 2:
            return None
        old, new = self.metrics[-2:]
        before, after = old.get(*names, **labels), new.get(*names, **labels)
        if before is None or after is None or not new.is_same_process(old):
            return None
        if old.time_s is None or new.time_s is None or new.time_s <= old.time_s:
            return None
        return (after - before) / (new.time_s - old.time_s)

    def to_json(self) -> dict[str, Any]:
        """Return a document for `json.dumps`."""
        return FORMAT.to_json(self)

    @classmethod
    def from_json(cls, document: Any) -> Self:
        """Load a document that `to_json` returned.

        Raises:
            ValueError: the document has another format or version, or is damaged.
        """
        return FORMAT.from_json(cls, document)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write a JSON file that `collect` reads."""
        FORMAT.save(self, path, indent=None)
