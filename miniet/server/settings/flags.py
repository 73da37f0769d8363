"""The table of all settings: fields, flags, kinds, defaults and help.

The command line, the environment, the help and `Config` all use this table.
"""

from dataclasses import dataclass
from functools import partial

from miniet import releases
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
_observation = partial(setting, "Monitoring and logging")
_experimental = partial(setting, "Experimental")
_unsafe = partial(setting, "Unsafe")
OWN_SECTION = "Not in etcd"
_own = partial(setting, OWN_SECTION)


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The fields of `Config`, without validation."""

    name: str = _member("name", TEXT, "default", "Human-readable name of this member.")
    data_dir: str | None = _member(
        "data-dir",
        TEXT,
        "<name>.etcd",
        "Path of the data directory.",
        derived=True,
    )
    wal_dir: str = _member(
        "wal-dir", TEXT, "", "Path of the write-ahead log (WAL), if outside --data-dir."
    )
    snapshot_count: int | None = _member(
        "snapshot-count",
        UINT,
        "10000; 100000 in 3.4 and 3.5",
        "Number of applied entries between raft snapshots on disk.",
        derived=True,
    )
    snapshot_catchup_entries: int = _member(
        "experimental-snapshot-catchup-entries snapshot-catchup-entries",
        UINT,
        str(releases.CATCHUP_ENTRIES),
        "Raft entries kept in memory after a snapshot, for slow followers.",
    )
    heartbeat_interval_ms: int = _member(
        "heartbeat-interval",
        UINT,
        "100",
        "Interval between leader heartbeats, in milliseconds.",
    )
    election_timeout_ms: int = _member(
        "election-timeout",
        UINT,
        "1000",
        "Milliseconds without a heartbeat before a follower starts an election.",
    )
    initial_election_tick_advance: bool = _member(
        "initial-election-tick-advance",
        BOOL,
        "true",
        "Shorten the first election timeout, for a faster startup.",
    )
    enable_grpc_gateway: bool = _member(
        "enable-grpc-gateway",
        BOOL,
        "true",
        "Serve the JSON and WebSocket gateway under /v3/.",
    )
    listen_peer_urls: tuple[str, ...] = _member(
        "listen-peer-urls",
        URLS,
        "http://localhost:2380",
        "URLs to listen on for peers, once the cluster has a second member.",
    )
    listen_client_urls: tuple[str, ...] = _member(
        "listen-client-urls",
        URLS,
        "http://localhost:2379",
        "URLs to listen on for gRPC and HTTP clients; https requires a certificate.",
    )
    max_snapshots: int = _member(
        "max-snapshots",
        UINT,
        "5",
        "Maximum number of raft snapshot files to keep; 0 = unlimited.",
    )
    max_wals: int = _member(
        "max-wals",
        UINT,
        str(releases.MAX_WALS),
        "Maximum number of WAL files to keep; 0 = unlimited.",
    )
    quota_backend_bytes: int = _member(
        "quota-backend-bytes",
        INT,
        str(releases.QUOTA_BYTES),
        "Database size that raises the NOSPACE alarm; 0 = default, negative = no "
        "quota.",
    )
    backend_batch_interval_s: float = _member(
        "backend-batch-interval",
        DURATION,
        "100ms",
        "Maximum time between database commits; 0 = default.",
    )
    backend_batch_limit: int = _member(
        "backend-batch-limit",
        INT,
        str(releases.BATCH_OPERATIONS),
        "Maximum number of operations between database commits; 0 = default.",
    )
    max_txn_ops: int = _member(
        "max-txn-ops",
        UINT,
        str(releases.MAX_TXN_OPS),
        "Maximum number of comparisons, or operations per branch, in a transaction.",
    )
    max_request_bytes: int = _member(
        "max-request-bytes",
        UINT,
        str(releases.MAX_REQUEST_BYTES),
        "Maximum size of a client request, in bytes.",
    )
    max_concurrent_streams: int = _member(
        "max-concurrent-streams",
        UINT32,
        "4294967295",
        "Maximum number of concurrent gRPC streams per connection.",
    )
    grpc_keepalive_min_time_s: float = _member(
        "grpc-keepalive-min-time",
        DURATION,
        "5s",
        "Minimum interval allowed between a client's pings; 0 = 5m.",
    )
    grpc_keepalive_interval_s: float = _member(
        "grpc-keepalive-interval",
        DURATION,
        "2h",
        "Idle time after which the server pings a client; 0 = 2h, with a 20s timeout.",
    )
    grpc_keepalive_timeout_s: float = _member(
        "grpc-keepalive-timeout",
        DURATION,
        "20s",
        "Time to wait for a ping's response; 0 = 20s, with a 2h interval.",
    )

    feature_gates: str = _member(
        "feature-gates",
        TEXT,
        "",
        "Comma-separated feature gates, such as LeaseCheckpoint=true (3.6 and later).",
    )

    initial_advertise_peer_urls: tuple[str, ...] = _cluster(
        "initial-advertise-peer-urls",
        URLS,
        "http://localhost:2380",
        "URLs that peers use to reach this member; the member ID is derived from them.",
    )
    initial_cluster: str | None = _cluster(
        "initial-cluster",
        TEXT,
        "default=http://localhost:2380",
        "Cluster members at first startup, in the form name=URL,name=URL.",
        derived=True,
    )
    initial_cluster_state: str = _cluster(
        "initial-cluster-state",
        choice("new", "existing"),
        "new",
        "`new` creates a cluster; `existing` joins one after `etcdctl member add`.",
    )
    pre_vote: bool | None = _cluster(
        "pre-vote",
        BOOL,
        "true; false in 3.4",
        "Use raft pre-vote, so that a rejoining member does not disrupt the leader.",
        derived=True,
    )
    strict_reconfig_check: bool = _cluster(
        "strict-reconfig-check",
        BOOL,
        "true",
        "Reject membership changes that could lose quorum.",
    )
    max_learners: int = _cluster(
        "experimental-max-learners max-learners",
        INT,
        "1",
        "Maximum number of learners in the cluster.",
    )
    initial_cluster_token: str = _cluster(
        "initial-cluster-token",
        TEXT,
        "etcd-cluster",
        "Token that makes the member and cluster IDs of a new cluster unique.",
    )
    advertise_client_urls: tuple[str, ...] | None = _cluster(
        "advertise-client-urls",
        URLS,
        "http://localhost:2379",
        "URLs that clients use to reach this member; required with "
        "--listen-client-urls.",
        derived=True,
    )
    auto_compaction_mode: str = _cluster(
        "auto-compaction-mode",
        TEXT,
        "periodic",
        "Retain history by age (`periodic`) or by revision count (`revision`).",
    )
    auto_compaction_retention: str = _cluster(
        "auto-compaction-retention",
        TEXT,
        "0",
        "History to retain: hours, a duration or a revision count; 0 = keep all.",
    )

    cert_file: str = _security(
        "cert-file", TEXT, "", "TLS certificate chain (PEM) presented to clients."
    )
    key_file: str = _security(
        "key-file", TEXT, "", "Unencrypted private key (PEM) for --cert-file."
    )
    client_cert_auth: bool = _security(
        "client-cert-auth",
        BOOL,
        "false",
        "Require clients to present a certificate signed by a trusted CA.",
    )
    trusted_ca_file: str = _security(
        "trusted-ca-file",
        TEXT,
        "",
        "CA certificate (PEM) for clients; if set, each must present a certificate.",
    )

    client_crl_file: str = _security(
        "client-crl-file",
        TEXT,
        "",
        "Revocation list (PEM or DER) for client certificates.",
    )
    client_cert_allowed_hostname: str = _security(
        "client-cert-allowed-hostname",
        TEXT,
        "",
        "Comma-separated hostnames; a client certificate must match one of them.",
    )
    auto_tls: bool = _security(
        "auto-tls",
        BOOL,
        "false",
        "Generate a self-signed certificate for https client URLs.",
    )
    self_signed_cert_validity_years: int = _security(
        "self-signed-cert-validity",
        UINT,
        "1",
        "Validity of generated certificates, in years.",
    )
    cipher_suites: str = _security(
        "cipher-suites",
        TEXT,
        "",
        "Comma-separated TLS 1.2 cipher suites (Go names), for clients and peers.",
    )
    tls_min_version: str = _security(
        "tls-min-version", TEXT, "TLS1.2", "Minimum TLS version: TLS1.2 or TLS1.3."
    )
    tls_max_version: str = _security(
        "tls-max-version",
        TEXT,
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3; unlimited by default.",
    )

    peer_cert_file: str = _security(
        "peer-cert-file", TEXT, "", "TLS certificate chain (PEM) presented to peers."
    )
    peer_key_file: str = _security(
        "peer-key-file", TEXT, "", "Unencrypted private key (PEM) for --peer-cert-file."
    )
    peer_client_cert_file: str = _security(
        "peer-client-cert-file",
        TEXT,
        "",
        "Certificate for outgoing peer connections; defaults to --peer-cert-file.",
    )
    peer_client_key_file: str = _security(
        "peer-client-key-file",
        TEXT,
        "",
        "Unencrypted private key (PEM) for --peer-client-cert-file.",
    )
    peer_client_cert_auth: bool = _security(
        "peer-client-cert-auth",
        BOOL,
        "false",
        "Require peers to present a certificate signed by a trusted CA.",
    )
    peer_trusted_ca_file: str = _security(
        "peer-trusted-ca-file",
        TEXT,
        "",
        "CA certificate (PEM) for verifying peers; implies --peer-client-cert-auth.",
    )
    peer_crl_file: str = _security(
        "peer-crl-file", TEXT, "", "Revocation list (PEM or DER) for peer certificates."
    )
    peer_cert_allowed_cn: str = _security(
        "peer-cert-allowed-cn",
        TEXT,
        "",
        "Comma-separated common names (CN); a peer certificate must match one of them.",
    )
    peer_cert_allowed_hostname: str = _security(
        "peer-cert-allowed-hostname",
        TEXT,
        "",
        "Comma-separated hostnames; a peer certificate must match one of them.",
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
        "Encrypt peer traffic with a self-signed certificate; peers are not verified.",
    )

    cors: tuple[str, ...] = _security(
        "cors",
        ORIGINS,
        "*",
        "Comma-separated origins allowed by CORS, such as https://a.example:443.",
    )
    host_whitelist: str = _security(
        "host-whitelist",
        TEXT,
        "*",
        "Comma-separated Host header values allowed in plain HTTP requests.",
    )

    auth_token: str = _security(
        "auth-token",
        TEXT,
        "simple",
        "Auth token type: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,...`.",
    )
    auth_token_ttl_s: int = _security(
        "auth-token-ttl",
        UINT,
        str(releases.TOKEN_TTL_S),
        "Seconds until an unused simple token expires.",
    )
    bcrypt_cost: int = _security(
        "bcrypt-cost",
        UINT,
        "10",
        "Password hashing cost, 4 to 31; each increment doubles the CPU time.",
    )

    metrics: str = _observation(
        "metrics",
        choice("basic", "extensive"),
        "basic",
        "Level of detail of /metrics; `extensive` adds gRPC latency histograms.",
    )
    listen_metrics_urls: tuple[str, ...] = _observation(
        "listen-metrics-urls",
        URLS,
        "",
        "Additional URLs that serve /metrics and /health.",
    )
    log_level: str = _observation(
        "log-level",
        choice("debug", "info", "warn", "error", "panic", "fatal", ignore_case=True),
        "info",
        "Minimum severity of logged messages.",
    )
    log_outputs: str = _observation(
        "log-outputs log-output",
        TEXT,
        "default",
        "Comma-separated log destinations: stderr (the default), stdout or files.",
    )
    logger: str | None = _observation(
        "logger",
        choice("zap", "capnslog"),
        "zap; capnslog in 3.4",
        "Log style: `zap` writes JSON, `capnslog` (3.4 only) writes text.",
        derived=True,
    )
    log_format: str | None = _observation(
        "log-format",
        choice("json", "console"),
        "json; console in 3.4",
        "Log format: `json` writes one object per line, `console` writes text.",
        derived=True,
    )

    compaction_batch_limit: int = _experimental(
        "experimental-compaction-batch-limit compaction-batch-limit",
        INT,
        "1000",
        "Maximum number of revisions deleted per compaction batch; 0 = default.",
    )
    compaction_sleep_interval_s: float = _experimental(
        "experimental-compaction-sleep-interval compaction-sleep-interval",
        DURATION,
        "10ms",
        "Pause between compaction batches; 0 = none.",
    )
    watch_progress_notify_interval_s: float = _experimental(
        "experimental-watch-progress-notify-interval watch-progress-notify-interval",
        DURATION,
        "10m",
        "Interval of watch progress notifications, at least 100ms; 0 = default.",
    )
    warning_apply_duration_s: float = _experimental(
        "experimental-warning-apply-duration warning-apply-duration",
        DURATION,
        "100ms",
        "Apply latency above which a request counts as slow in the metrics.",
    )
    enable_lease_checkpoint: bool = _experimental(
        "experimental-enable-lease-checkpoint",
        BOOL,
        "false",
        "Replicate remaining lease TTLs every 5 minutes, to survive leader changes.",
    )
    enable_lease_checkpoint_persist: bool = _experimental(
        "experimental-enable-lease-checkpoint-persist",
        BOOL,
        "false",
        "Persist lease checkpoints, so that remaining TTLs survive a restart.",
    )
    initial_corrupt_check: bool = _experimental(
        "experimental-initial-corrupt-check",
        BOOL,
        "false",
        "Compare data hashes with the peers at startup, before serving clients.",
    )
    corrupt_check_time_s: float = _experimental(
        "experimental-corrupt-check-time corrupt-check-time",
        DURATION,
        "0s",
        "Interval between cluster-wide corruption checks; 0 = disabled.",
    )
    compact_hash_check_enabled: bool = _experimental(
        "experimental-compact-hash-check-enabled",
        BOOL,
        "false",
        "Periodically compare the members' compaction hashes to detect corruption.",
    )
    compact_hash_check_time_s: float = _experimental(
        "experimental-compact-hash-check-time compact-hash-check-time",
        DURATION,
        "1m",
        "Interval between compaction hash checks.",
    )

    force_new_cluster: bool = _unsafe(
        "force-new-cluster",
        BOOL,
        "false",
        "Recover from quorum loss: start a one-member cluster from this member's data.",
    )
    unsafe_no_fsync: bool = _unsafe(
        "unsafe-no-fsync",
        BOOL,
        "false",
        "Disable fsync. A power failure can then lose acknowledged writes.",
    )

    memory_only: bool = _own(
        "memory-only",
        BOOL,
        "false",
        "Run without a data directory; all data is lost when the server stops.",
    )
    convert_etcd_data: bool = _own(
        "convert-etcd-data",
        BOOL,
        "false",
        "Convert a real etcd's data directory in place; etcd then cannot open it.",
    )
    max_raft_log_bytes: int = _own(
        "max-raft-log-bytes",
        UINT,
        "0",
        "Most bytes of raft log in memory, also after a restart; 0 is unlimited.",
    )
    emulate: str = _own(
        "emulate",
        RELEASE,
        Implied(DEFAULT_RELEASE),
        "The etcd release to emulate: 3.4 to 3.7, or a patch release such as 3.5.14.",
    )
    memory_trace: bool = _own(
        "memory-trace",
        BOOL,
        "false",
        "Enable tracemalloc at startup; puts become much slower.",
    )
