"""The table of all settings: fields, flags, kinds, defaults and help.

The command line, the environment, the help and `Config` all use this table.
"""

from dataclasses import dataclass
from functools import partial

from miniet.releases import DEFAULT_RELEASE
from miniet.server.settings.flag import (
    BOOL,
    DURATION,
    INT,
    ORIGINS,
    RELEASE,
    TEXT,
    UINT,
    UINT32,
    URLS,
    Implied,
    choice,
    setting,
)

_member = partial(setting, "Member")
_cluster = partial(setting, "Clustering")
_security = partial(setting, "Security")
_observation = partial(setting, "Observation and logs")
_experimental = partial(setting, "Experimental")
_unsafe = partial(setting, "Unsafe")
OWN_SECTION = "Not in etcd"
_own = partial(setting, OWN_SECTION)


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The fields of `Config`, without its checks.

    Each field is a flag of etcd, with etcd's meaning and default. Its name is that of
    the flag, with the unit at the end. Only the last section has flags that etcd lacks.
    """

    name: str = _member("name", TEXT, "default", "Name of this member, for people.")
    data_dir: str | None = _member(
        "data-dir",
        TEXT,
        "<name>.etcd",
        "Directory of everything the member keeps.",
        derived=True,
    )
    wal_dir: str = _member(
        "wal-dir", TEXT, "", "Directory of the write-ahead log, if not in data-dir."
    )
    snapshot_count: int | None = _member(
        "snapshot-count",
        UINT,
        "10000; 100000 as 3.4 or 3.5",
        "Entries applied between two raft snapshots; each frees the log before it.",
        derived=True,
    )
    snapshot_catchup_entries: int = _member(
        "experimental-snapshot-catchup-entries snapshot-catchup-entries",
        UINT,
        "5000",
        "Entries kept in memory behind a raft snapshot, for slow followers.",
    )
    heartbeat_interval_ms: int = _member(
        "heartbeat-interval", UINT, "100", "Milliseconds of one raft tick."
    )
    election_timeout_ms: int = _member(
        "election-timeout", UINT, "1000", "Milliseconds without a leader to wait."
    )
    initial_election_tick_advance: bool = _member(
        "initial-election-tick-advance",
        BOOL,
        "true",
        "Begin an election timeout almost elapsed, so that a leader is there sooner.",
    )
    enable_grpc_gateway: bool = _member(
        "enable-grpc-gateway", BOOL, "true", "Serve JSON, too, below `/v3/`."
    )
    listen_peer_urls: tuple[str, ...] = _member(
        "listen-peer-urls",
        URLS,
        "http://localhost:2380",
        "URLs for peers; a single member opens them when it gets a second one.",
    )
    listen_client_urls: tuple[str, ...] = _member(
        "listen-client-urls",
        URLS,
        "http://localhost:2379",
        "URLs to serve clients on, gRPC and HTTP alike; https needs a cert-file.",
    )
    max_snapshots: int = _member(
        "max-snapshots", UINT, "5", "Snapshot files to keep; 0 = all."
    )
    max_wals: int = _member("max-wals", UINT, "5", "Log files to keep; 0 = all.")
    quota_backend_bytes: int = _member(
        "quota-backend-bytes",
        INT,
        "2147483648",
        "Size of the data file at which writes stop; 0 = default, negative = none.",
    )
    backend_batch_interval_s: float = _member(
        "backend-batch-interval",
        DURATION,
        "100ms",
        "Longest time between two commits of the data file; 0 = default.",
    )
    backend_batch_limit: int = _member(
        "backend-batch-limit",
        INT,
        "10000",
        "Most operations between two commits of the data file; 0 = default.",
    )
    max_txn_ops: int = _member(
        "max-txn-ops", UINT, "128", "Most operations in one list of a transaction."
    )
    max_request_bytes: int = _member(
        "max-request-bytes", UINT, "1572864", "Largest request taken from a client."
    )
    max_concurrent_streams: int = _member(
        "max-concurrent-streams",
        UINT32,
        "4294967295",
        "Most streams that one connection may have open.",
    )
    grpc_keepalive_min_time_s: float = _member(
        "grpc-keepalive-min-time",
        DURATION,
        "5s",
        "Shortest time between two pings of a client; 0 = any.",
    )
    grpc_keepalive_interval_s: float = _member(
        "grpc-keepalive-interval",
        DURATION,
        "2h",
        "Time without activity after which the server pings a client; 0 = never.",
    )
    grpc_keepalive_timeout_s: float = _member(
        "grpc-keepalive-timeout",
        DURATION,
        "20s",
        "Wait for the answer to a ping before the connection is closed; 0 = never.",
    )

    feature_gates: str = _member(
        "feature-gates",
        TEXT,
        "",
        "Features to switch, as LeaseCheckpoint=true; etcd 3.6 and later.",
    )

    initial_advertise_peer_urls: tuple[str, ...] = _cluster(
        "initial-advertise-peer-urls",
        URLS,
        "http://localhost:2380",
        "URLs under which peers would find this member; part of its id.",
    )
    initial_cluster: str | None = _cluster(
        "initial-cluster",
        TEXT,
        "default=http://localhost:2380",
        "The members a new cluster begins with, name=URL,name=URL.",
        derived=True,
    )
    initial_cluster_state: str = _cluster(
        "initial-cluster-state",
        choice("new", "existing"),
        "new",
        "`existing`: join a cluster, after `member add` there.",
    )
    pre_vote: bool | None = _cluster(
        "pre-vote",
        BOOL,
        "true; false as 3.4",
        "Ask if an election can be won before it begins.",
        derived=True,
    )
    strict_reconfig_check: bool = _cluster(
        "strict-reconfig-check",
        BOOL,
        "true",
        "Refuse changes of the members that could cost the quorum.",
    )
    max_learners: int = _cluster(
        "experimental-max-learners max-learners",
        INT,
        "1",
        "Learners that the cluster may have at a time.",
    )
    initial_cluster_token: str = _cluster(
        "initial-cluster-token",
        TEXT,
        "etcd-cluster",
        "Text that tells clusters apart; part of the ids of member and cluster.",
    )
    advertise_client_urls: tuple[str, ...] | None = _cluster(
        "advertise-client-urls",
        URLS,
        "http://localhost:2379",
        "URLs told to clients; needed whenever listen-client-urls is set.",
        derived=True,
    )
    auto_compaction_mode: str = _cluster(
        "auto-compaction-mode",
        TEXT,
        "periodic",
        "What auto-compaction-retention counts: `periodic` time, `revision` changes.",
    )
    auto_compaction_retention: str = _cluster(
        "auto-compaction-retention",
        TEXT,
        "0",
        "History to leave: hours or a duration, or revisions; 0 = compact nothing.",
    )

    cert_file: str = _security(
        "cert-file", TEXT, "", "Certificate (PEM) shown to clients, with its chain."
    )
    key_file: str = _security(
        "key-file", TEXT, "", "Private key (PEM) of --cert-file, without a password."
    )
    client_cert_auth: bool = _security(
        "client-cert-auth",
        BOOL,
        "false",
        "Serve only clients that show a certificate of a CA that is trusted.",
    )
    trusted_ca_file: str = _security(
        "trusted-ca-file",
        TEXT,
        "",
        "CA (PEM) that client certificates must be from; implies client-cert-auth.",
    )

    client_crl_file: str = _security(
        "client-crl-file",
        TEXT,
        "",
        "Revocation list (PEM or DER): client certificates that are refused.",
    )
    client_cert_allowed_hostname: str = _security(
        "client-cert-allowed-hostname",
        TEXT,
        "",
        "Host names, with commas: a client's certificate must be for one of them.",
    )
    auto_tls: bool = _security(
        "auto-tls",
        BOOL,
        "false",
        "Serve https URLs with a certificate that the server makes for itself.",
    )
    self_signed_cert_validity_years: int = _security(
        "self-signed-cert-validity",
        UINT,
        "1",
        "Years that such a certificate is valid.",
    )
    cipher_suites: str = _security(
        "cipher-suites",
        TEXT,
        "",
        "Cipher suites of TLS 1.2, by Go's names; with commas.",
    )
    tls_min_version: str = _security(
        "tls-min-version", TEXT, "TLS1.2", "Oldest version of TLS: TLS1.2 or TLS1.3."
    )
    tls_max_version: str = _security(
        "tls-max-version", TEXT, "", "Newest version of TLS, if not all are allowed."
    )

    peer_cert_file: str = _security(
        "peer-cert-file", TEXT, "", "Certificate (PEM) shown to other members."
    )
    peer_key_file: str = _security(
        "peer-key-file", TEXT, "", "Private key (PEM) of --peer-cert-file."
    )
    peer_client_cert_file: str = _security(
        "peer-client-cert-file",
        TEXT,
        "",
        "Another certificate for connections that this member opens.",
    )
    peer_client_key_file: str = _security(
        "peer-client-key-file",
        TEXT,
        "",
        "Private key (PEM) of --peer-client-cert-file.",
    )
    peer_client_cert_auth: bool = _security(
        "peer-client-cert-auth",
        BOOL,
        "false",
        "Let only members connect that show a certificate of a trusted CA.",
    )
    peer_trusted_ca_file: str = _security(
        "peer-trusted-ca-file",
        TEXT,
        "",
        "CA (PEM) of the members' certificates; implies peer-client-cert-auth.",
    )
    peer_crl_file: str = _security(
        "peer-crl-file", TEXT, "", "Revocation list for members' certificates."
    )
    peer_cert_allowed_cn: str = _security(
        "peer-cert-allowed-cn",
        TEXT,
        "",
        "Common names, with commas: a member's certificate must have one of them.",
    )
    peer_cert_allowed_hostname: str = _security(
        "peer-cert-allowed-hostname",
        TEXT,
        "",
        "Host names, with commas: a member's certificate must be for one of them.",
    )
    peer_skip_client_san_verification: bool = _security(
        "experimental-peer-skip-client-san-verification "
        "peer-skip-client-san-verification",
        BOOL,
        "false",
        "Accept a peer certificate that does not match the peer's address.",
    )
    peer_auto_tls: bool = _security(
        "peer-auto-tls",
        BOOL,
        "false",
        "Encrypt connections to other members without checking who they are.",
    )

    cors: tuple[str, ...] = _security(
        "cors",
        ORIGINS,
        "*",
        "Web pages that may read responses, as https://a.example:443; with commas.",
    )
    host_whitelist: str = _security(
        "host-whitelist",
        TEXT,
        "*",
        "Host names that HTTP requests without TLS may be for; with commas.",
    )

    auth_token: str = _security(
        "auth-token",
        TEXT,
        "simple",
        "Kind of tokens: `simple`, or `jwt,sign-method=RS256,pub-key=FILE,...`.",
    )
    auth_token_ttl_s: int = _security(
        "auth-token-ttl", UINT, "300", "Seconds until an unused simple token expires."
    )
    bcrypt_cost: int = _security(
        "bcrypt-cost", UINT, "10", "Cost of a password's hash; a step doubles it."
    )

    metrics: str = _observation(
        "metrics",
        choice("basic", "extensive"),
        "basic",
        "`extensive` adds a histogram of the time that calls take.",
    )
    listen_metrics_urls: tuple[str, ...] = _observation(
        "listen-metrics-urls", URLS, "", "More URLs that serve /metrics and /health."
    )
    log_level: str = _observation(
        "log-level",
        choice("debug", "info", "warn", "error", "panic", "fatal", ignore_case=True),
        "info",
        "Least important message to log.",
    )
    log_outputs: str = _observation(
        "log-outputs log-output",
        TEXT,
        "default",
        "Where log lines go: stderr (the default), stdout, or files; with commas.",
    )
    logger: str | None = _observation(
        "logger",
        choice("zap", "capnslog"),
        "zap; capnslog as 3.4",
        "`zap` writes JSON, `capnslog` text.",
        derived=True,
    )
    log_format: str | None = _observation(
        "log-format",
        choice("json", "console"),
        "json; console as 3.4",
        "`json`: an object per line, as etcd 3.5 and later write it.",
        derived=True,
    )

    compaction_batch_limit: int = _experimental(
        "experimental-compaction-batch-limit compaction-batch-limit",
        INT,
        "1000",
        "Revisions deleted in one step of a compaction; 0 = default.",
    )
    compaction_sleep_interval_s: float = _experimental(
        "experimental-compaction-sleep-interval compaction-sleep-interval",
        DURATION,
        "10ms",
        "Pause between two steps of a compaction.",
    )
    watch_progress_notify_interval_s: float = _experimental(
        "experimental-watch-progress-notify-interval watch-progress-notify-interval",
        DURATION,
        "10m",
        "Time without events after which watchers with progress_notify get a notice.",
    )
    warning_apply_duration_s: float = _experimental(
        "experimental-warning-apply-duration warning-apply-duration",
        DURATION,
        "100ms",
        "Time of applying one request beyond which a warning is logged.",
    )
    enable_lease_checkpoint: bool = _experimental(
        "experimental-enable-lease-checkpoint",
        BOOL,
        "false",
        "Tell all members every 5 minutes what long leases have left.",
    )
    enable_lease_checkpoint_persist: bool = _experimental(
        "experimental-enable-lease-checkpoint-persist",
        BOOL,
        "false",
        "Keep what leases have left through a restart too.",
    )
    initial_corrupt_check: bool = _experimental(
        "experimental-initial-corrupt-check",
        BOOL,
        "false",
        "Compare the data with that of the other members before a restart serves it.",
    )
    corrupt_check_time_s: float = _experimental(
        "experimental-corrupt-check-time corrupt-check-time",
        DURATION,
        "0s",
        "Time between two comparisons of all members' data; 0 = never.",
    )
    compact_hash_check_enabled: bool = _experimental(
        "experimental-compact-hash-check-enabled",
        BOOL,
        "false",
        "Compare what the members had at their last compactions.",
    )
    compact_hash_check_time_s: float = _experimental(
        "experimental-compact-hash-check-time compact-hash-check-time",
        DURATION,
        "1m",
        "Time between two such comparisons.",
    )

    force_new_cluster: bool = _unsafe(
        "force-new-cluster",
        BOOL,
        "false",
        "Go on alone with this member's data: for a cluster without a quorum.",
    )
    unsafe_no_fsync: bool = _unsafe(
        "unsafe-no-fsync",
        BOOL,
        "false",
        "Do not wait for the disk: a power loss then loses acknowledged writes.",
    )

    memory_only: bool = _own(
        "memory-only",
        BOOL,
        "false",
        "Keep nothing on disk: all of it is gone when the server stops.",
    )
    emulate: str = _own(
        "emulate",
        RELEASE,
        Implied(DEFAULT_RELEASE),
        "The etcd release to emulate: its API, flags, metrics and raft log.",
    )
    profile: str = _own(
        "profile", RELEASE, Implied(DEFAULT_RELEASE), "Deprecated: use --emulate."
    )
    transport: str = _own(
        "transport",
        choice("miniet", "grpcio"),
        Implied("miniet"),
        "Deprecated and ignored.",
    )
    memory_trace: bool = _own(
        "memory-trace",
        BOOL,
        "false",
        "Trace memory from the start: puts take 8 to 10 times as long.",
    )
