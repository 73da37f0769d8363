"""`Config`: the checked settings of a server, and values derived from them."""

import os
from contextlib import suppress
from dataclasses import dataclass, fields

from miniet.releases import Release, release_of
from miniet.server.errors import ConfigError
from miniet.server.settings import identity
from miniet.server.settings.by_release import feature_gates
from miniet.server.settings.durations import COMPACTION_MODES, NS_PER_S, parse_retention
from miniet.server.settings.flag import ORIGINS, TEXT, URLS, Flag, Implied, Kind
from miniet.server.settings.flags import Settings
from miniet.server.settings.tls_options import check_versions, openssl_suites
from miniet.server.settings.urls import (
    SCHEMES,
    check_binding,
    has_port,
    parse_initial_cluster,
)

ELECTION_TIMEOUT_MS_MAX = 50_000
"""Longest election timeout that etcd accepts."""

REQUEST_OVERHEAD_BYTES_MAX = 512 * 1024
"""How many bytes a gRPC message may have beyond the largest request."""

_REQUEST_BYTES_MIN = 16
"""Lower bound on the size of a write, since each has a header with its request ID."""

_GRPC_KEEPALIVE_S = (7200.0, 20.0)
_GRPC_PING_INTERVAL_MIN_S = 300.0
"""grpc-go's defaults, which etcd uses if the corresponding flag is not positive.
`_GRPC_KEEPALIVE_S` is the (interval, timeout) of the server's pings.
`_GRPC_PING_INTERVAL_MIN_S` is the minimum time between a client's pings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(Settings):
    """Immutable server settings, validated on construction.

    Each keyword argument is a flag of `miniet serve --help`, with the same meaning
    and default. Names use underscores instead of hyphens, and durations end in a unit:

        --snapshot-count=500            snapshot_count=500
        --election-timeout=2000         election_timeout_ms=2000
        --backend-batch-interval=50ms   backend_batch_interval_s=0.05
        --listen-client-urls=A,B        listen_client_urls=["A", "B"]

    Paths may be `pathlib.Path`. Use `dataclasses.replace` to derive a modified copy.

    Raises:
        ConfigError: a value is invalid, or two values conflict.
    """

    def __post_init__(self) -> None:
        for spec in fields(self):
            value = getattr(self, spec.name)
            if value is None and spec.default is None:
                continue
            try:
                kind = spec.metadata["flag"].kind
                value = _normalized(kind, value)
                object.__setattr__(self, spec.name, value)
                kind.check(value)
                _check_encoding(spec.name, value)
            except ValueError as error:
                raise ConfigError(f"{spec.name}: {error}") from None
            if value == 0 and spec.name in _ZERO_IS_DEFAULT:
                object.__setattr__(self, spec.name, spec.default)
        self._resolve_intervals()
        feature_gates(self.feature_gates, self.release)
        self._check_urls()
        self._check_times()
        self._check_limits()
        self._check_combinations()

    def _resolve_intervals(self) -> None:
        """Replace intervals that are too short for a timer."""
        progress_s = self.watch_progress_notify_interval_s
        if progress_s <= 0:
            progress_s = Settings().watch_progress_notify_interval_s
        for name, seconds in (
            ("watch_progress_notify_interval_s", max(progress_s, 0.1)),  # as in etcd
            ("backend_batch_interval_s", max(self.backend_batch_interval_s, 0.001)),
            ("compaction_sleep_interval_s", max(self.compaction_sleep_interval_s, 0.0)),
        ):
            object.__setattr__(self, name, seconds)

    def _check_urls(self) -> None:
        for flag_name, urls, schemes in (
            ("listen-peer-urls", self.listen_peer_urls, SCHEMES),
            ("listen-client-urls", self.listen_client_urls, ("http", "https", "unix")),
            ("listen-metrics-urls", self.listen_metrics_urls, ("http", "https")),
        ):
            if not urls and flag_name != "listen-metrics-urls":
                raise ConfigError(f"--{flag_name} must name at least one URL")
            for url in urls:
                scheme = url.partition(":")[0]
                if scheme not in schemes:
                    raise ConfigError(
                        f"--{flag_name}: {scheme} is not supported by miniet ({url}); "
                        "use http or https"
                    )
                try:
                    check_binding(url)
                except ValueError as error:
                    raise ConfigError(str(error)) from None
        self._check_sockets()
        self._check_tls()

    def _check_sockets(self) -> None:
        """Reject client `unix://` URLs without a port, if the emulated release does."""
        release = self.release
        for url in () if release.names_sockets_freely else self.listen_client_urls:
            if not has_port(url):
                reason = 'URL address does not have the form "host:port"'
                raise ConfigError(f"{reason}: {url}")
        advertised = self.advertise_client_urls or ()
        for url in () if release.advertises_sockets else advertised:
            if not has_port(url):
                raise ConfigError(
                    f'--advertise-client-urls "{url}" must be "host:port"'
                )

    def _check_tls(self) -> None:
        """Check that https URLs have a certificate and a key.

        Source: etcd v3.4.23 embed/etcd.go, pkg/transport/listener.go.
        """
        check_versions(self.tls_min_version, self.tls_max_version, self.cipher_suites)
        openssl_suites(self.cipher_suites)
        cert, key = self.cert_file, self.key_file
        if self.makes_certificate:
            if not self.self_signed_cert_validity_years:
                raise ConfigError(
                    "selfSignedCertValidity is invalid,it should be greater than 0"
                )
            return
        clients = [*filter(_is_https, self.listen_client_urls)]
        metrics = [*filter(_is_https, self.listen_metrics_urls)]
        if clients and not cert and not key:
            raise ConfigError(
                "TLS key/cert (--cert-file, --key-file) must be provided for client "
                f"url {clients[0]} with HTTPS scheme"
            )
        if metrics and not cert and not key:
            raise ConfigError(
                f"cannot listen on TLS for {metrics[0].partition('//')[2]}: KeyFile "
                "and CertFile are not presented"
            )
        if self.https_urls and not (cert and key):
            raise ConfigError(
                f"KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
            )

    def _check_times(self) -> None:
        heartbeat_ms, election_ms = self.heartbeat_interval_ms, self.election_timeout_ms
        if heartbeat_ms == 0:
            raise ConfigError("--heartbeat-interval must be >0 (set to 0ms)")
        if election_ms == 0:
            raise ConfigError("--election-timeout must be >0 (set to 0ms)")
        if 5 * heartbeat_ms > election_ms:
            raise ConfigError(
                f"--election-timeout[{election_ms}ms] should be at least as 5 times "
                f"as --heartbeat-interval[{heartbeat_ms}ms]"
            )
        if election_ms > ELECTION_TIMEOUT_MS_MAX:
            raise ConfigError(
                f"--election-timeout[{election_ms}ms] is too long, and should be set "
                f"less than {ELECTION_TIMEOUT_MS_MAX}ms"
            )
        if (seconds := self.compact_hash_check_time_s) <= 0:
            flag = self._spelled("compact-hash-check-time")
            raise ConfigError(f"{flag} must be >0 (set to {seconds:g}s)")
        if (seconds := self.corrupt_check_time_s) < 0:
            flag = self._spelled("corrupt-check-time")
            raise ConfigError(f"{flag} must be >=0 (set to {seconds:g}s)")

    def _check_limits(self) -> None:
        if (limit := self.compaction_batch_limit) < 0:
            flag = self._spelled("compaction-batch-limit")
            raise ConfigError(f"{flag} must be >=0 (set to {limit})")
        if self.max_request_bytes < _REQUEST_BYTES_MIN:
            raise ConfigError(
                f"--max-request-bytes={self.max_request_bytes} is too small for any "
                "write; raise it, or remove it to use the default"
            )

    def _spelled(self, name: str) -> str:
        """Return a flag as the emulated release spells it."""
        return f"--{name}" if self.release.has_flag(name) else f"--experimental-{name}"

    def _check_combinations(self) -> None:
        if self.logger == "capnslog" and self.release.logs_json:
            raise ConfigError("--logger=capnslog is removed in v3.5")
        if "default" in self.log_targets and len(self.log_targets) > 1:
            raise ConfigError('multi logoutput for "default" is not supported yet')
        mode, retention = self.auto_compaction_mode, self.auto_compaction_retention
        if mode not in COMPACTION_MODES:
            raise ConfigError(f'unknown auto-compaction-mode "{mode}"')
        try:
            parse_retention(mode, retention)
        except ValueError as error:
            raise ConfigError(
                f"error parsing CompactionRetention: time: {error} "
                "(--auto-compaction-retention)"
            ) from None
        if self.enable_lease_checkpoint_persist and not self.enable_lease_checkpoint:
            raise ConfigError(
                "setting experimental-enable-lease-checkpoint-persist requires "
                "experimental-enable-lease-checkpoint"
            )
        if 0 < self.max_raft_log_bytes < self.max_request_bytes:
            raise ConfigError(
                f"--max-raft-log-bytes={self.max_raft_log_bytes} is less than the "
                f"largest request, --max-request-bytes={self.max_request_bytes}; raise "
                "it, or set it to 0 for no limit"
            )

    def check_initial_cluster(self) -> None:
        """Validate `initial_cluster` for a first startup; later startups ignore it.

        Raises:
            ConfigError: `initial_cluster` omits this member, disagrees with the
                member's advertised peer URLs (for a new cluster), or lists no other
                member (when joining an existing cluster).
        Source: etcd v3.4.9 embed/etcd.go, StartEtcd.
        """
        text = self.initial_cluster_text
        try:
            members = parse_initial_cluster(text)
        except ValueError as error:
            raise ConfigError(f"error setting up initial cluster: {error}") from None
        if self.name not in members:
            raise ConfigError(
                f'couldn\'t find local name "{self.name}" in the initial cluster '
                "configuration"
            )
        if self.initial_cluster_state == "existing":
            if len(members) == 1:
                raise ConfigError(
                    "cannot fetch cluster info from peer urls: --initial-cluster lists "
                    "no other member; list them, or set --initial-cluster-state=new"
                )
            # Skip the peer URL check: `member add` has already announced this member's
            # URLs.
            return
        advertised = self.initial_advertise_peer_urls
        if _resolved(members[self.name]) != _resolved(advertised):
            raise ConfigError(
                f"--initial-cluster has {text} but missing from "
                f"--initial-advertise-peer-urls={','.join(advertised)}"
            )

    # ---- derived values

    @property
    def data_path(self) -> str:
        """The data directory that `miniet serve` uses: `data_dir` or `<name>.etcd`."""
        return self.data_dir or f"{self.name}.etcd"

    @property
    def release(self) -> Release:
        """The behavior of the emulated etcd release."""
        return release_of(self.emulate)

    @property
    def emulates_exactly(self) -> bool:
        """Whether `emulate` was set.

        If it was not set, the server keeps the cluster version of existing data, and
        also supports the flags, metrics and gateway error fields of older releases.
        """
        return not isinstance(self.emulate, Implied)

    @property
    def gates(self) -> dict[str, bool]:
        """Whether each feature gate of the release is enabled, by name."""
        gates = feature_gates(self.feature_gates, self.release)
        for name, field_name in _FIELD_OF_GATE.items():
            if name in gates and getattr(self, field_name):
                gates[name] = True
        return gates

    def has_feature(self, gate: str) -> bool:
        """Return whether a feature is enabled, by its gate or its older flag."""
        by_flag: bool = getattr(self, _FIELD_OF_GATE[gate])
        return by_flag or self.gates.get(gate, False)

    @property
    def logs_json(self) -> bool:
        """Whether logs are JSON; the default depends on the release."""
        if self.log_format is None:
            return self.release.logs_json or self.logger == "zap"
        return self.log_format == "json"

    @property
    def log_targets(self) -> list[str]:
        """Log destinations: `default`, `stderr`, `stdout` or file paths."""
        return sorted(set(self.log_outputs.split(",")))

    @property
    def raft_snapshot_count(self) -> int:
        """The effective `snapshot_count`; the default depends on the release."""
        return self.snapshot_count or self.release.snapshot_count

    @property
    def bcrypt_cost_used(self) -> int:
        """The effective bcrypt cost; as in etcd, 10 if the setting is out of range."""
        return self.bcrypt_cost if 4 <= self.bcrypt_cost <= 31 else 10

    @property
    def client_urls(self) -> tuple[str, ...]:
        """URLs advertised to clients; defaults to `listen_client_urls`."""
        if self.advertise_client_urls is None:
            return self.listen_client_urls
        return self.advertise_client_urls

    @property
    def https_urls(self) -> list[str]:
        """Client and metrics URLs that use TLS."""
        return [*filter(_is_https, self.listen_client_urls + self.listen_metrics_urls)]

    @property
    def allowed_hosts(self) -> list[str]:
        """Allowed values of the HTTP Host header; `*` allows all."""
        return (self.host_whitelist or "*").split(",")

    @property
    def makes_certificate(self) -> bool:
        """Whether the server generates a self-signed certificate for clients."""
        has_files = self.cert_file or self.key_file
        return self.auto_tls and not has_files and bool(self.https_urls)

    @property
    def initial_cluster_text(self) -> str:
        """The initial cluster; by default this member alone.

        As in etcd, that default uses the advertised peer URLs, except that a member
        named `default` gets `http://localhost:2380`.
        """
        if self.initial_cluster is not None:
            return self.initial_cluster
        if self.name == "default":
            return "default=http://localhost:2380"
        name = self.name or "default"
        return ",".join(f"{name}={url}" for url in self.initial_advertise_peer_urls)

    @property
    def member_id(self) -> int:
        """The member ID at first startup; restarts read it from the WAL."""
        peer_urls = parse_initial_cluster(self.initial_cluster_text)[self.name]
        return identity.member_id(peer_urls, self.initial_cluster_token)

    @property
    def cluster_id(self) -> int:
        """The cluster ID at first startup; restarts read it from the WAL."""
        return identity.cluster_id(self.founders)

    @property
    def founders(self) -> dict[int, tuple[str, tuple[str, ...]]]:
        """Name and peer URLs of each initial member, by member ID."""
        return {
            identity.member_id(peer_urls, self.initial_cluster_token): (name, peer_urls)
            for name, peer_urls in parse_initial_cluster(
                self.initial_cluster_text
            ).items()
        }

    @property
    def asks_before_elections(self) -> bool:
        """Whether raft pre-vote is enabled; the default depends on the release."""
        return self.release.pre_vote if self.pre_vote is None else self.pre_vote

    @property
    def election_ticks(self) -> int:
        """The election timeout in heartbeats, rounded down."""
        return self.election_timeout_ms // self.heartbeat_interval_ms

    @property
    def min_lease_ttl_s(self) -> int:
        """Minimum lease TTL: 1.5 election timeouts, rounded up."""
        return -(-(3 * self.election_ticks // 2 * self.heartbeat_interval_ms) // 1000)

    @property
    def request_timeout_s(self) -> float:
        """The request timeout: 5 s plus two election timeouts."""
        return 5 + 2 * self.election_timeout_ms / 1000

    @property
    def receive_bytes_max(self) -> int:
        """Largest gRPC message accepted from a client."""
        return self.max_request_bytes + REQUEST_OVERHEAD_BYTES_MAX

    @property
    def keepalive_s(self) -> tuple[float, float]:
        """The interval and the timeout of the server's keepalive pings, in seconds.

        Unless both settings are positive, gRPC's defaults apply to both.
        """
        given = self.grpc_keepalive_interval_s, self.grpc_keepalive_timeout_s
        return given if min(given) > 0 else _GRPC_KEEPALIVE_S

    @property
    def ping_interval_min_s(self) -> float:
        """The effective `grpc_keepalive_min_time_s`."""
        given = self.grpc_keepalive_min_time_s
        return given if given > 0 else _GRPC_PING_INTERVAL_MIN_S

    @property
    def quota_bytes(self) -> int | None:
        """Database size at which writes are rejected, or None if unlimited."""
        return self.quota_backend_bytes if self.quota_backend_bytes > 0 else None

    @property
    def auto_compaction_period_s(self) -> float:
        """Seconds of history that periodic compaction retains; 0 if disabled."""
        if self.auto_compaction_mode != "periodic":
            return 0
        return parse_retention("periodic", self.auto_compaction_retention) / NS_PER_S

    @property
    def auto_compaction_revisions(self) -> int:
        """Revisions that revision-based compaction retains; 0 if disabled."""
        if self.auto_compaction_mode != "revision":
            return 0
        return parse_retention("revision", self.auto_compaction_retention)


_FIELD_OF_GATE = {
    "CompactHashCheck": "compact_hash_check_enabled",
    "InitialCorruptCheck": "initial_corrupt_check",
    "LeaseCheckpoint": "enable_lease_checkpoint",
    "LeaseCheckpointPersist": "enable_lease_checkpoint_persist",
}
"""The `Config` field for each feature gate that is also a flag up to etcd 3.6."""

_ZERO_IS_DEFAULT = frozenset(
    (
        "snapshot_catchup_entries",
        "quota_backend_bytes",
        "backend_batch_interval_s",
        "backend_batch_limit",
        "compaction_batch_limit",
        "max_concurrent_streams",
    )
)


def _normalized(kind: Kind, value: object) -> object:
    """Convert paths, lists and single URLs to the type that the field stores."""
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if kind is URLS or kind is ORIGINS:
        value = value.split(",") if isinstance(value, str) else value
        return tuple(value) if isinstance(value, list) else value
    if kind is TEXT and isinstance(value, list | tuple):
        with suppress(TypeError):  # the caller reports the wrong type
            return ",".join(map(os.fspath, value))
    return value


def _check_encoding(name: str, value: object) -> None:
    """Reject strings that cannot be stored or passed to the OS."""
    has_paths = name.endswith(("_dir", "_file")) or name in (
        "log_outputs",
        "auth_token",
    )
    for text in value if isinstance(value, tuple) else (value,):
        if not isinstance(text, str):
            continue
        try:
            encoded = os.fsencode(text) if has_paths else text.encode()
        except UnicodeEncodeError:
            raise ValueError(f"{text!r} is not valid UTF-8") from None
        if b"\0" in encoded:
            raise ValueError(f"{text!r} contains a NUL character")


def _is_https(url: str) -> bool:
    return url.startswith("https:")


def _resolved(urls: tuple[str, ...]) -> list[str]:
    """Normalize URLs for comparison; unlike etcd, make no DNS lookups."""
    return sorted(url.replace("//localhost:", "//127.0.0.1:") for url in urls)


FIELD_OF_FLAG: dict[Flag, str] = {
    spec.metadata["flag"]: spec.name for spec in fields(Config)
}
"""Every flag with the field of `Config` that it sets, in the order of the help."""
