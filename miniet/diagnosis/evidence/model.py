"""`Evidence`: the facts known about one member, close to how they were read.

Times are seconds since 1970. None, or an empty string, means unknown. Names of keys
and addresses of clients are kept; values and credentials never are.
"""

import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Self

from miniet.diagnosis.evidence.metrics import MetricSample
from miniet.memory import records
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.health import Alarm
from miniet.memory.prefix_table import PrefixTable

FORMAT = "miniet evidence"
VERSION = 1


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
    """Such as `3.5.14`. If it is unknown, `Capture.profile` is an assumption."""
    client_urls: Sequence[str] = ()
    instance: str = ""
    """The Prometheus instance, pod or container that a source names."""
    pod: str = ""
    namespace: str = ""
    node: str = ""
    """The host name, or the Kubernetes node."""

    @classmethod
    def of(cls, capture: Capture) -> Self:
        """Return what a capture shows of its member."""
        if capture.health is None:
            return cls()
        for member in capture.health.members:
            if member.member_id == capture.health.member_id:
                urls = (member.endpoint,) if member.endpoint else ()
                return cls(
                    member_id=member.member_id, name=member.name, client_urls=urls
                )
        return cls(member_id=capture.health.member_id)


@dataclass(frozen=True, slots=True, kw_only=True)
class HeapStack:
    """The allocations of one call stack, scaled up from Go's sample."""

    frames: Sequence[str]
    """Function names, the allocating function first."""
    in_use_bytes: int = 0
    in_use_count: int = 0
    allocated_bytes: int = 0
    """Total since startup, including what was freed."""
    allocated_count: int = 0
    largest_bytes: int = 0
    """Size of the largest sampled object since startup; 0 if unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeapProfile:
    """A Go heap profile. It describes the last completed garbage collection."""

    origin: str = ""
    time_s: float | None = None
    stacks: Sequence[HeapStack] = ()
    memstats: Mapping[str, int] = field(default_factory=dict)
    """`runtime.MemStats` and `MaxRSS`; only the `debug=1` form has them."""
    has_in_use: bool = True
    has_allocated: bool = True
    has_callers: bool = True
    """False for `pprof top`: only some callers are known; omitted rows have none."""

    @property
    def shows_live_heap(self) -> bool:
        """False also before Go's second collection, when garbage counts as in use."""
        allocated = sum(stack.allocated_bytes for stack in self.stacks)
        in_use = sum(stack.in_use_bytes for stack in self.stacks)
        is_early = 0 < allocated == in_use or self.memstats.get("NumGC") in (0, 1)
        return self.has_in_use and not is_early


@dataclass(slots=True, kw_only=True)
class RequestGroup:
    """Logged requests of one method, client and key prefix.

    etcd logs only slow requests, so the totals are lower bounds. It may log a request
    once per `message`: do not add up groups with different messages.
    """

    message: str
    """`request stats`, which names the client, or `took too long`."""
    method: str
    """`Range`, `Put`, `Txn`, `DeleteRange` or `other`."""
    client: str = ""
    """Host without port."""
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
    """When `concurrent_bytes_max` was reached."""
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
    """Commit index at startup, revision of a compaction, index of a snapshot or log
    compaction, member ID of an alarm, anonymous RSS in bytes at an OOM kill, or bytes
    of a v2 store."""
    stamp: str = ""
    """The time as it was logged, if it has no year and no other source shows one."""
    revision: int | None = None
    """The store's revision at a `start`; etcd logs it from 3.5 on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogDigest:
    """A summary of a member's logs, of bounded size."""

    origin: str = ""
    line_count: int = 0
    first_s: float | None = None
    last_s: float | None = None
    requests: Sequence[RequestGroup] = ()
    """Largest `response_bytes` first."""
    events: Sequence[LogEvent] = ()
    """The latest events of each kind, oldest first."""
    event_counts: Mapping[str, int] = field(default_factory=dict)
    go_version: str = ""


class Form(StrEnum):
    """How a setting is configured."""

    FLAG = "flag"
    VARIABLE = "variable"
    CONFIG_FILE = "config file"
    REPORTED = "reported"
    """The server logged the value, but not how it was set."""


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
    """By flag name without dashes, and `GOGC`, `GOMEMLIMIT`, `GODEBUG`."""
    is_complete: bool = False
    """Whether a flag that is not listed is known to have its default."""
    form: Form | None = None
    """The form that a new setting should take."""
    config_file: str = ""
    ignored: Mapping[str, Form] = field(default_factory=dict)
    """Flags and `ETCD_*` variables that have no effect beside `config_file`."""
    manifest: str = ""
    """Path of the pod manifest, Compose file or systemd unit that was read."""
    memory_limit_bytes: int | None = None
    """The manifest's limit."""
    restart_count: int | None = None
    was_oom_killed: bool = False
    """The pod status shows that the last termination was an OOM kill."""
    is_saved_state: bool = False
    """A source is the output of kubectl or docker, so editing it changes nothing."""
    has_memory_volume: bool = False
    """The manifest may keep the data or the WAL on a volume in memory."""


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
    process_count: int | None = None
    is_limit_shared: bool = False
    """The limit is an ancestor's, such as the one for all pods of the node."""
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
    """What the host knows about the process. RSS and peak are in `Capture.process`."""

    pid: int
    program: str = ""
    started_s: float | None = None
    data_dir: str = ""
    cgroup: Cgroup | None = None
    sockets: Sequence[ClientSockets] = ()
    tmpfs_bytes: int | None = None
    """Size of the database, snapshot and WAL files that are stored in memory."""
    locked_bytes: int | None = None
    """Size of the mappings that are locked in memory, as by `--memory-mlock`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """The raft entries of one key, prefix or request type."""

    name: str
    count: int
    size_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WalWrites:
    """The entries of `WalFacts` that contain a put, or are larger than a probe."""

    count: int
    size_bytes: int
    conditional_count: int
    """Txns among them that have a comparison, and so may have written nothing."""
    recent_bytes: Sequence[int]
    """Mean size of the newest 100, 200, ... 500 of these entries."""
    large_count: int = 0
    """Those larger than a probe. 0 in evidence that a release before 0.14 saved."""
    large_ages: Sequence[int] = ()
    """How many entries follow the 1st, 100th, 200th, ... 500th newest large one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalFacts:
    """The WAL entries that the raft log holds in memory, or would after startup."""

    first_index: int
    entry_count: int
    size_bytes: int
    entry_bytes_max: int
    chunk_entry_count: int
    chunk_bytes: Sequence[int]
    """Size of each run of `chunk_entry_count` entries, newest first."""
    by_type: Sequence[Share] = ()
    """`put`, `txn`, `delete_range`, `compaction`, `lease_grant`, `lease_revoke`,
    `authenticate`, `v2` and `other`."""
    by_key: Sequence[Share] = ()
    """Largest first. A transaction counts if its first key takes most of it."""
    by_prefix: Sequence[Share] = ()
    batches: Sequence[Share] = ()
    """The other transactions, by their first key. Their further keys are not read."""
    snapshot_file_bytes: int | None = None
    """Size of the newest `.snap` file, which holds the v2 store."""
    purged_entry_count: int = 0
    """Older entries that are still in memory, but whose WAL segments were deleted."""
    replay_bytes: int = 0
    """What a restart reads, if that includes entries that have left the raft log."""
    sustained_entry_bytes: Sequence[int] = ()
    """Mean size of the newest 100, 200, ... 500 entries, apart from a few large ones.
    Entries around the writes, and in their latest pause, are left out.
    Empty in evidence that a release before 0.12 saved."""
    writes: WalWrites | None = None
    """None in evidence that a release before 0.13 saved."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySize:
    """The stored data of one key."""

    key: str
    value_bytes: int
    """Size of the newest value; for a hot key in a file, the mean of its old values."""
    old_revision_count: int = 0
    old_revision_bytes: int = 0
    version: int | None = None
    """Writes since the key was created, including compacted ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordSizes:
    """The bytes of backend pages that each of a set of revisions takes."""

    sizes: Sequence[int]
    counts: Sequence[int]
    """How many revisions have each of `sizes`."""
    batch_bytes: int | None
    """The most for 10,000 consecutive revisions; only a file shows their order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFacts:
    """What the backend stores, in bytes of keys and values."""

    live_bytes: int
    history_bytes: int | None
    is_exact: bool
    """Counted from the file. Through the API, value sizes are sampled, history is
    estimated from versions, and deleted keys are invisible."""
    is_complete: bool
    """False if the scan reached its budget: the totals then cover only a part."""
    prefixes: PrefixTable
    largest: Sequence[KeySize] = ()
    hottest: Sequence[KeySize] = ()
    """Most bytes rewritten first."""
    live_records: RecordSizes | None = None
    old_records: RecordSizes | None = None
    """Without tombstones. Earlier miniet releases stored neither field."""

    @property
    def has_all_batches(self) -> bool:
        """Whether the largest batches were measured in a whole file."""
        live = self.live_records
        return self.is_complete and live is not None and live.batch_bytes is not None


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
    errors: Sequence[str] = ()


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
    """Why this etcd is taken to store a Kubernetes cluster; empty without a sign."""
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
    """What a recorder read along with a sample: after a startup or a jump in RSS."""

    time_s: float
    configuration: Configuration = field(default_factory=Configuration)
    context: Context = Context()
    process: ProcessFacts | None = None
    heap: HeapProfile | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What a time series shows besides its samples, which may be thinned."""

    gaps: Sequence[Gap] = ()
    details: Sequence[Detail] = ()
    down_s: float | None = None
    """A time after the last sample at which the member did not respond."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """Everything that was read about one member."""

    capture: Capture
    """Counts, effective flags, RSS, Go statistics and health, from all sources."""
    endpoint: str = ""
    """The client URL that responded; empty for files and for a metrics port."""
    origins: Sequence[Origin] = ()
    identity: Identity = Identity()
    metrics: Sequence[MetricSample] = ()
    """Oldest first."""
    history: History | None = None
    """Set if `metrics` come from Prometheus or a recording."""
    heap: HeapProfile | None = None
    log: LogDigest | None = None
    configuration: Configuration = field(default_factory=Configuration)
    process: ProcessFacts | None = None
    wal: WalFacts | None = None
    keys: KeyFacts | None = None
    status: MemberStatus | None = None
    alarms: Sequence[Alarm] = ()
    """From a saved alarm list. `Capture.health` has those of all sources."""
    context: Context = Context()
    notes: Sequence[str] = ()
    """What was skipped or assumed, as sentences for the user."""

    @classmethod
    def part(cls, kind: Kind, name: str, time_s: float | None = None) -> Self:
        """Return empty evidence of one source; `merge` derives its capture."""
        capture = Capture(label="", time_s=0.0, product="", counts=Counts())
        return cls(capture=capture, origins=(Origin(kind, name, time_s),))

    def with_keys(self, keys: KeyFacts | None) -> Self:
        """Return a copy with scanned keys, which correct the estimates of the index."""
        capture = self.capture
        if keys and keys.is_complete and "index_key_bytes" in capture.estimated:
            size = keys.prefixes.total.key_bytes
            capture = replace(
                capture,
                counts=replace(capture.counts, index_key_bytes=size),
                estimated={**capture.estimated, "index_key_bytes": "the live keys"},
            )
        if keys and keys.is_exact and "index_revision_count" in capture.estimated:
            # After a restart, the estimate has only one revision for each txn.
            total, counts = keys.prefixes.total, capture.counts
            count = total.key_count + total.old_revision_count
            if count > counts.index_revision_count:
                counts = replace(counts, index_revision_count=count)
                capture = replace(capture, counts=counts)
        return replace(self, capture=capture, keys=keys)

    def with_notes(self, *notes: str) -> Self:
        """Return a copy with further notes."""
        return replace(self, notes=tuple(dict.fromkeys((*self.notes, *notes))))

    @property
    def peer_count(self) -> int:
        """Other members, from the member list or else from the metrics."""
        health = self.capture.health
        if health and health.members:
            return len(health.members) - 1
        if active := self.metric("etcd_network_active_peers"):
            return int(active)
        sent = "etcd_network_peer_sent_bytes_total"
        return len(self.metrics[-1].by_label(sent, "To")) if self.metrics else 0

    def metric(self, *names: str, **labels: str) -> float | None:
        """Return a value of the latest sample; see `MetricSample.get`."""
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
        return {"format": FORMAT, "version": VERSION, **records.to_json(self)}

    @classmethod
    def from_json(cls, document: Any) -> Self:
        """Read what `to_json` returned.

        Raises:
            ValueError: the document has another format or version, or is damaged.
        """
        if not isinstance(document, dict) or document.get("format") != FORMAT:
            raise ValueError("the document is not a miniet evidence file")
        if (version := document.get("version")) != VERSION:
            raise ValueError(f"unsupported evidence version {version}; upgrade miniet")
        names = document.keys() - {"format", "version"}
        return records.from_json(cls, {name: document[name] for name in names})

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write a JSON file that `collect` reads."""
        Path(path).write_text(json.dumps(self.to_json()) + "\n")
