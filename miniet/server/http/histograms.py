"""The histograms of `/metrics`, built from the counts in `recorders`.

Each call is recorded once. Three metrics show its duration, each with its own buckets:
`grpc_server_handling_seconds`, `etcd_server_range_duration_seconds` and
`etcd_server_request_duration_seconds`. etcd measures the last two inside the server, so
there they exclude malformed requests.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from math import inf, isinf, isnan
from types import MappingProxyType

from prometheus_client.metrics_core import HistogramMetricFamily, Metric

from miniet.engine.auth_calls import AuthKind
from miniet.engine.requests import MemberAttributesSetRequest, V2Request
from miniet.server.rpc.recorders import (
    CALL_BOUNDS_S,
    FILE_BOUNDS_S,
    RANGE_METHOD,
    REQUEST_BOUNDS_S,
    CallMetrics,
    Durations,
    Histogram,
)

_TYPES: Mapping[str, str] = MappingProxyType(
    {
        RANGE_METHOD: "Range",
        "/etcdserverpb.KV/Put": "Put",
        "/etcdserverpb.KV/DeleteRange": "DeleteRange",
        "/etcdserverpb.KV/Txn": "Txn",
        "/etcdserverpb.KV/Compact": "Compaction",
        "/etcdserverpb.Lease/LeaseGrant": "LeaseGrant",
        "/etcdserverpb.Lease/LeaseRevoke": "LeaseRevoke",
        "/etcdserverpb.Maintenance/Alarm": "Alarm",
    }
)
"""gRPC method path -> its `type` label in `etcd_server_request_duration_seconds`."""

_OPERATIONS: Mapping[object, str] = MappingProxyType(
    {
        V2Request: "PUT",
        MemberAttributesSetRequest: "ClusterMemberAttrSet",
        AuthKind.AUTHENTICATE: "Authenticate",
    }
)
"""Special cases for `_operation`: requests whose `op` label in etcd's metrics differs
from the label derived from their class name or `AuthKind`."""

_SUCCESS = ("false", "true")


def duration_families(durations: Durations) -> Iterator[Metric]:
    """Yield the duration histograms of the member's internal operations."""
    for field in fields(durations):
        histogram = getattr(durations, field.name)
        if isinstance(histogram, Histogram):
            family = HistogramMetricFamily(histogram.name, histogram.help)
            _add(family, (), [histogram], histogram.bounds)
            yield family
    applies = HistogramMetricFamily(
        "etcd_server_apply_duration_seconds",
        "Latency of applying a raft entry.",
        labels=("version", "op", "success"),
    )
    for (kind, is_done), histogram in durations.applies_s.items():
        version = "v2" if kind is V2Request else "v3"
        labels = (version, _operation(kind), str(is_done).lower())
        _add(applies, labels, [histogram], REQUEST_BOUNDS_S)
    yield applies


def _operation(kind: object) -> str:
    """Return etcd's `op` label for a raft request's class or an `AuthKind`."""
    if kind in _OPERATIONS:
        return _OPERATIONS[kind]
    if isinstance(kind, AuthKind):
        return "Auth" + kind.name.title().replace("_", "")
    assert isinstance(kind, type)
    return kind.__name__.removesuffix("Request")


def request_families(call_metrics: CallMetrics) -> Iterator[Metric]:
    """Yield the durations of ranges, and of all requests in `_TYPES`."""
    ranges = HistogramMetricFamily(
        "etcd_server_range_duration_seconds",
        "Latency of range requests.",
        labels=("success",),
    )
    requests = HistogramMetricFamily(
        "etcd_server_request_duration_seconds",
        "Latency of client requests.",
        labels=("type", "success"),
    )
    for method in call_metrics.methods:
        for is_done, histogram in zip(_SUCCESS, method.handling_s, strict=True):
            if method.path in _TYPES and any(histogram.counts):
                labels = (_TYPES[method.path], is_done)
                _add(requests, labels, [histogram], FILE_BOUNDS_S)
                if method.path == RANGE_METHOD:
                    _add(ranges, (is_done,), [histogram], REQUEST_BOUNDS_S)
    yield from (ranges, requests)


def handling_family(call_metrics: CallMetrics, labels: tuple[str, ...]) -> Metric:
    """Return the duration histogram of all gRPC calls.

    `labels` are the names of the type, service and method labels.
    """
    family = HistogramMetricFamily(
        "grpc_server_handling_seconds", "Latency of gRPC calls.", labels=labels
    )
    for method in call_metrics.methods:
        values = (method.kind, method.service, method.method)
        _add(family, values, method.handling_s, CALL_BOUNDS_S)
    return family


def _add(
    family: HistogramMetricFamily,
    labels: tuple[str, ...],
    histograms: Iterable[Histogram],
    bounds: tuple[float, ...],
) -> None:
    """Add the sum of `histograms` to `family`, as cumulative Prometheus buckets."""
    histograms = list(histograms)
    counts = map(sum, zip(*(each.below(bounds) for each in histograms), strict=True))
    names = map(go_number, (*bounds, inf))
    buckets = list(zip(names, counts, strict=True))
    family.add_metric(labels, buckets, sum(each.sum for each in histograms))


def go_number(value: float) -> str:
    """Format a number as Go does: fewest digits, with an exponent from 1e+06 on.

    Python writes `1.0` and `1048576.0`, which programs that expect integers reject.
    Source: prometheus/common v0.4 expfmt/text_create.go, writeFloat.
    """
    if isinf(value) or isnan(value):
        return {"inf": "+Inf", "-inf": "-Inf", "nan": "NaN"}[str(float(value))]
    text = repr(float(value)).removesuffix(".0")
    if not 1e6 <= abs(value) < 1e16:  # from 1e16 on, Python writes an exponent, too
        return text
    digits = text.replace(".", "").strip("-0")
    return f"{value:.{len(digits) - 1}e}"
