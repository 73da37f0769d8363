"""`/metrics`: miniet's statistics under etcd's metric names.

There are no separate counters for metrics. At each scrape the collector reads all
statistics once, and `metric_table.ROWS` names the field for each metric. Each scrape
has its own registry, so the metrics of members in one process stay separate.

Some of etcd's metrics are missing, because miniet has nothing that they could measure;
`tests/conformance/api/test_metrics.py` lists them with the reasons.

Cost: a scrape with the 46 methods of the API takes about 15 ms, mostly to format the
text.
"""

from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Any

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from miniet.releases import BASE_RELEASE, release_of
from miniet.server.http.histograms import (
    duration_families,
    go_number,
    handling_family,
    request_families,
)
from miniet.server.http.metric_table import (
    COUNTER,
    ROWS,
    MemberStatistics,
    MetricSources,
)
from miniet.server.http.network_metrics import network_families
from miniet.server.rpc.recorders import CallMetrics, Durations
from miniet.server.rpc.rpc_errors import Code

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
"""Content type of the text that `render` returns."""


class EtcdCollector(Collector):
    """Builds etcd's metrics at each scrape.

    Args:
        statistics: called once per scrape.
        durations, call_metrics: read at each scrape; the server updates them.
        extensive: include the durations of calls (`--metrics extensive`).
    """

    def __init__(
        self,
        statistics: Callable[[], MetricSources],
        durations: Durations,
        call_metrics: CallMetrics,
        *,
        extensive: bool = False,
    ) -> None:
        self._statistics = statistics
        self._durations = durations
        self._call_metrics = call_metrics
        self._extensive = extensive

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics with their current values."""
        sources = self._statistics()
        release = release_of(sources.member.server_version)
        oldest = BASE_RELEASE if sources.member.keeps_removed_metrics else release
        for name, kind, path, text in ROWS:
            if release.has_metric(f"etcd_{name}") or oldest.has_metric(f"etcd_{name}"):
                yield _scalar(f"etcd_{name}", kind, text, attrgetter(path)(sources))
        yield from _identity(sources.member)
        for family in (
            *_newer(sources.member, sources.network),
            *duration_families(self._durations),
            *request_families(self._call_metrics),
        ):
            if release.has_metric(family.name) and family.samples:
                yield family
        yield from network_families(sources.member.member_id, sources.network)
        yield from self._calls()

    def _calls(self) -> Iterator[Metric]:
        labels = ("grpc_type", "grpc_service", "grpc_method")
        started = CounterMetricFamily(
            "grpc_server_started", "gRPC calls started.", labels=labels
        )
        received = CounterMetricFamily(
            "grpc_server_msg_received", "gRPC messages received.", labels=labels
        )
        sent = CounterMetricFamily(
            "grpc_server_msg_sent", "gRPC messages sent.", labels=labels
        )
        handled = CounterMetricFamily(
            "grpc_server_handled",
            "gRPC calls completed, by status.",
            labels=(*labels, "grpc_code"),
        )
        for method in self._call_metrics.methods:
            values = (method.kind, method.service, method.method)
            started.add_metric(values, method.started)
            received.add_metric(values, method.received)
            sent.add_metric(values, method.sent)
            for code, count in zip(Code, method.handled, strict=True):
                handled.add_metric((*values, code.title), count)
        yield from (started, handled, received, sent)
        if self._extensive:
            yield handling_family(self._call_metrics, labels)
        yield from self._network()

    def _network(self) -> Iterator[Metric]:
        call_metrics = self._call_metrics
        yield _scalar(
            "etcd_network_client_grpc_received_bytes_total",
            COUNTER,
            "Bytes received from gRPC clients.",
            call_metrics.received_bytes_total,
        )
        yield _scalar(
            "etcd_network_client_grpc_sent_bytes_total",
            COUNTER,
            "Bytes sent to gRPC clients.",
            call_metrics.sent_bytes_total,
        )
        requests = CounterMetricFamily(
            "etcd_server_client_requests",
            "Client requests by API version.",
            labels=("type", "client_api_version"),
        )
        for values, count in call_metrics.requests.items():
            requests.add_metric(values, count)
        yield requests


def render(*collectors: Collector) -> bytes:
    """Return these metrics and the process's as text of type `CONTENT_TYPE`."""
    registry = CollectorRegistry()
    for collector in collectors:
        registry.register(collector)
    ProcessCollector(registry=registry)
    lines = generate_latest(registry).decode().split("\n")
    return "\n".join(map(_as_go, lines)).encode()


def _scalar(name: str, kind: str, text: str, value: float) -> Metric:
    if kind == COUNTER and not name.endswith("_total"):
        # prometheus_client would append `_total` to a counter's name, so declare the
        # type "unknown". `_as_go` changes it back to "counter".
        metric = Metric(name, text, "unknown")
        metric.add_sample(name, {}, value)
        return metric
    if kind == COUNTER:
        return CounterMetricFamily(name, text, value=value)
    return GaugeMetricFamily(name, text, value=value)


def _identity(member: MemberStatistics) -> Iterator[Metric]:
    """Yield the info gauges: each is always 1, with a version or ID as its label."""
    for name, label, value, text in (
        (
            "etcd_server_version",
            "server_version",
            member.server_version,
            "The etcd version that this server emulates.",
        ),
        (
            "etcd_cluster_version",
            "cluster_version",
            member.cluster_version,
            "The current cluster version.",
        ),
        ("etcd_server_id", "server_id", f"{member.member_id:x}", "This member's ID."),
    ):
        family = GaugeMetricFamily(name, text, labels=(label,))
        family.add_metric((value,), 1)
        yield family


def _newer(member: MemberStatistics, network: Any) -> Iterator[Metric]:
    """Yield the labeled metrics that were added after etcd 3.4."""
    own = f"{member.member_id:x}"
    peers = GaugeMetricFamily(
        "etcd_network_known_peers", "Known cluster members.", labels=("Local", "Remote")
    )
    for known in (own, *(f"{peer.member_id:x}" for peer in network.peers)):
        peers.add_metric((own, known), 1)
    gates = GaugeMetricFamily(
        "etcd_server_feature_enabled",
        "1 if the feature gate is enabled.",
        labels=("name", "stage"),
    )
    for name, stage, is_open in member.feature_gates:
        gates.add_metric((name, stage), is_open)
    alarms = GaugeMetricFamily(
        "etcd_debugging_server_alarms",
        "1 if the alarm is active.",
        labels=("server_id", "alarm_type"),
    )
    for alarm in member.alarms:
        alarms.add_metric(alarm, 1)
    last = GaugeMetricFamily(
        "etcd_server_healthcheck",
        "1 if the last run of the health check succeeded.",
        labels=("type", "name"),
    )
    for labels, is_well in member.probe_results.items():
        last.add_metric(labels, is_well)
    total = CounterMetricFamily(
        "etcd_server_healthchecks",
        "Health checks run for /livez and /readyz.",
        labels=("type", "name", "status"),
    )
    for each, count in member.probe_results_total.items():
        total.add_metric(each, count)
    yield from (peers, gates, alarms, last, total)


def _as_go(line: str) -> str:
    """Rewrite the value at the end of a metrics line as Go writes it."""
    if not line or line.startswith("#"):
        # The only untyped metrics are counters whose names do not end in `_total`; see
        # `_scalar`.
        return line.replace(" untyped", " counter")
    series, space, value = line.rpartition(" ")
    return f"{series}{space}{go_number(float(value))}"
