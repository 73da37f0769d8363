"""etcd flags that have no `Config` field.

Flags that only tune the v2 API or bbolt accept any value. Flags for profiling, log
details and defragmentation at startup cause a warning. A flag for any other missing
feature is accepted while it is off and rejected when on: silently ignoring
`--memory-mlock` would mislead the operator.
"""

from dataclasses import dataclass
from typing import Any

from miniet.server.errors import ConfigError
from miniet.server.settings.flag import (
    BOOL,
    DURATION,
    INT,
    TEXT,
    UINT,
    URLS,
    Kind,
    choice,
)


@dataclass(frozen=True, slots=True)
class OtherFlag:
    """An etcd flag that has no `Config` field.

    nothing: the value that turns the feature off; None: every value is accepted.
    reason: why miniet does not support other values.
    is_diagnostic: True if clients do not depend on the flag. An unsupported value then
        causes a warning instead of an error.
    """

    kind: Kind
    nothing: Any = None
    reason: str = ""
    is_diagnostic: bool = False

    def check(self, written: str, value: object) -> list[str]:
        """Reject an unsupported value, or return a warning if ignoring it is safe.

        Args:
            written: the flag or variable, as the user wrote it.
        Raises:
            ConfigError: the value enables a feature that miniet does not support.
        """
        if self.nothing is None or value == self.nothing:
            return []
        if self.is_diagnostic:
            return [f"{written} is ignored: {self.reason}"]
        raise ConfigError(f"{written} is not supported by miniet: {self.reason}")


OTHER_FLAGS: dict[str, OtherFlag] = {}
"""All flags without a field, by name."""


def _unused(kind: Kind, names: str) -> None:
    OTHER_FLAGS.update(dict.fromkeys(names.split(), OtherFlag(kind)))


def _refused(names: str, kind: Kind, nothing: object, reason: str) -> None:
    flag = OtherFlag(kind, nothing, reason)
    OTHER_FLAGS.update(dict.fromkeys(names.split(), flag))


def _warned(names: str, kind: Kind, nothing: object, reason: str) -> None:
    flag = OtherFlag(kind, nothing, reason, is_diagnostic=True)
    OTHER_FLAGS.update(dict.fromkeys(names.split(), flag))


# ---- peers and discovery

_unused(
    DURATION,
    """
    downgrade-check-time experimental-downgrade-check-time raft-read-timeout
    raft-write-timeout
    """,
)

_refused(
    "discovery discovery-endpoints discovery-srv discovery-token",
    TEXT,
    "",
    "list the members in --initial-cluster instead of using discovery",
)
_unused(BOOL, "discovery-insecure-skip-tls-verify discovery-insecure-transport")
_unused(
    TEXT,
    """
    discovery-cacert discovery-cert discovery-key discovery-password discovery-proxy
    discovery-srv-name discovery-user
    """,
)
_unused(
    DURATION,
    """
    discovery-dial-timeout discovery-keepalive-time discovery-keepalive-timeout
    discovery-request-timeout
    """,
)
_unused(choice("exit", "proxy"), "discovery-fallback")

# ---- the v2 API, and etcd's connection to itself

_refused("enable-v2", BOOL, False, "only the v3 API is served; remove this setting")
_refused(
    "experimental-enable-v2v3",
    TEXT,
    "",
    "only the v3 API is served; remove this setting",
)
_refused("proxy", TEXT, "off", "there is no v2 proxy; connect clients to the members")
_unused(
    UINT,
    """
    proxy-dial-timeout proxy-failure-wait proxy-read-timeout proxy-refresh-interval
    proxy-write-timeout
    """,
)
_unused(
    choice("not-yet", "write-only", "write-only-skip-check", "write-only-drop-data"),
    "v2-deprecation",
)
_unused(TEXT, "client-cert-file client-key-file")

# ---- the data file and the sockets

_unused(
    choice("array", "map"),
    "backend-bbolt-freelist-type experimental-backend-bbolt-freelist-type",
)
_unused(BOOL, "experimental-txn-mode-write-with-shared-buffer")
_unused(BOOL, "socket-reuse-address")  # always on, as in Go
_refused(
    "socket-reuse-port",
    BOOL,
    False,
    "SO_REUSEPORT is not implemented; give each server its own port",
)
_refused(
    "next-cluster-version-compatible",
    BOOL,
    False,
    "use --emulate to open the data of a newer release",
)
_refused(
    "memory-mlock experimental-memory-mlock",
    BOOL,
    False,
    "the database cannot be locked in memory; remove this setting",
)
_warned(
    "bootstrap-defrag-threshold-megabytes "
    "experimental-bootstrap-defrag-threshold-megabytes",
    UINT,
    0,
    "run `etcdctl defrag` after startup instead",
)
_refused(
    "experimental-stop-grpc-service-on-defrag",
    BOOL,
    False,
    "the gRPC health status ignores defragmentation; remove this setting",
)
_refused(
    "listen-client-http-urls",
    URLS,
    (),
    "use --listen-client-urls, which serves both gRPC and HTTP",
)

# ---- logs, traces and profiles

_refused("debug", BOOL, False, "use --log-level=debug")
_warned("log-package-levels", TEXT, "", "use --log-level")
_refused("enable-log-rotation", BOOL, False, "rotate logs with logrotate or journald")
_unused(TEXT, "log-rotation-config-json")
_warned("enable-pprof", BOOL, False, "miniet has no Go profiler; use /debug/memory")
_refused(
    "enable-distributed-tracing experimental-enable-distributed-tracing",
    BOOL,
    False,
    "OpenTelemetry export is not implemented; remove this setting",
)
_unused(
    TEXT,
    """
    distributed-tracing-address distributed-tracing-instance-id
    distributed-tracing-service-name experimental-distributed-tracing-address
    experimental-distributed-tracing-instance-id
    experimental-distributed-tracing-service-name
    """,
)
_unused(
    INT,
    "distributed-tracing-sampling-rate experimental-distributed-tracing-sampling-rate",
)
_warned(
    "warning-unary-request-duration experimental-warning-unary-request-duration",
    DURATION,
    0.3,
    "slow requests are not logged; use --metrics=extensive for latency",
)

# ---- etcd 2 flags, which etcd 3 ignores with a warning

_IGNORED = """
    cluster-active-size cluster-remove-delay cluster-sync-interval config force
    max-result-buffer max-retry-attempts peer-election-timeout peer-heartbeat-interval
    retry-interval snapshot v vv
    """

_unused(TEXT, _IGNORED)

IGNORED = frozenset(_IGNORED.split())
"""Flags that etcd also ignores. On the command line, they take no separate value."""
