"""`/health`, `/version` and `/metrics` over real HTTP, on both kinds of URL."""

import asyncio
import http.client
import json
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest
from prometheus_client.parser import text_string_to_metric_families

import miniet
from miniet.pb import rpc_pb2
from miniet.server.http import health
from miniet.server.member.memory import MemoryReader
from miniet.server.rpc.recorders import Durations, Histogram
from tests.support.api_client import ApiClient

# What etcd's Grafana dashboards (D) and Prometheus alerts (A) read, and what else is
# looked at to size an etcd. Peers are left out: there are none.
DASHBOARDS = {
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_bucket",
    "process_resident_memory_bytes",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_lease_granted_total",
    "etcd_server_is_leader",
    "etcd_server_id",
    "etcd_server_version",
    "etcd_cluster_version",
}


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class Etcd(NamedTuple):
    server: miniet.Server
    client: ApiClient
    url: str
    """Where the pages are asked for."""

    @property
    def address(self) -> tuple[str, int]:
        parts = urlsplit(self.url)
        return parts.hostname or "", parts.port or 0

    def ask(self, path: str, method: str = "GET", body: bytes | None = None) -> Answer:
        return ask(self.url, path, method, body)

    def metrics(self) -> dict[str, float]:
        """Scrape; samples that differ in labels are summed up."""
        sums: dict[str, float] = {}
        for family in text_string_to_metric_families(
            self.ask("/metrics").body.decode()
        ):
            for sample in family.samples:
                sums[sample.name] = sums.get(sample.name, 0) + sample.value
        return sums


def ask(url: str, path: str, method: str = "GET", body: bytes | None = None) -> Answer:
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=10)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return Answer(response.status, dict(response.headers), response.read())
    finally:
        connection.close()


def config(**settings: object) -> miniet.Config:
    return miniet.Config(
        listen_client_urls=("http://127.0.0.1:0",),
        listen_metrics_urls=("http://127.0.0.1:0",),
        metrics="extensive",
        **settings,  # type: ignore[arg-type]
    )


@pytest.fixture(params=["client_urls", "metrics_urls"])
def etcd(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Etcd]:
    directory = tmp_path_factory.mktemp("data")
    with (
        miniet.Server(directory, config=config()) as server,
        ApiClient(server.endpoint) as client,
    ):
        yield Etcd(server, client, getattr(server, request.param)[0])


def alarm(client: ApiClient, action: int) -> None:
    member_id = client.status().header.member_id
    client.call("Alarm", action=action, memberID=member_id, alarm=rpc_pb2.NOSPACE)


# ---- health and version


def test_health_is_true_without_alarms(etcd: Etcd) -> None:
    answer = etcd.ask("/health")
    assert (answer.status, answer.body) == (200, b'{"health":"true","reason":""}')
    assert answer.headers["Content-Type"] == "text/plain; charset=utf-8"


def test_alarm_makes_the_member_unhealthy_until_it_is_disarmed(etcd: Etcd) -> None:
    alarm(etcd.client, rpc_pb2.AlarmRequest.ACTIVATE)
    answer = etcd.ask("/health")
    assert (answer.status, answer.body) == (
        503,
        b'{"health":"false","reason":"ALARM NOSPACE"}\n',
    )
    alarm(etcd.client, rpc_pb2.AlarmRequest.DEACTIVATE)
    assert etcd.ask("/health").status == 200
    counts = etcd.metrics()
    assert counts["etcd_server_health_failures_total"] == 1
    assert counts["etcd_server_health_success_total"] == 1


def test_health_ignores_excluded_alarms(etcd: Etcd) -> None:
    alarm(etcd.client, rpc_pb2.AlarmRequest.ACTIVATE)
    for query, status in {
        "exclude=NOSPACE": 200,
        "exclude=CORRUPT": 503,
        "exclude=CORRUPT&exclude=NOSPACE&serializable=true": 200,
        "serializable=true": 503,
    }.items():
        assert etcd.ask(f"/health?{query}").status == status, query


@pytest.mark.parametrize(("release", "status"), [("3.4", 503), ("3.6", 200)])
def test_only_old_releases_use_a_shorter_health_check_timeout(
    release, status, monkeypatch
):
    monkeypatch.setattr(health, "_OLD_READ_TIMEOUT_S", 0)
    with miniet.Server(emulate=release) as server:
        assert ask(server.client_urls[0], "/health").status == status


def test_version_page_reports_the_emulated_etcd_version(etcd: Etcd) -> None:
    answer = etcd.ask("/version")
    assert answer.headers["Content-Type"] == "application/json"
    assert json.loads(answer.body) == {
        "etcdserver": "3.6.14",
        "etcdcluster": "3.6.0",
        "storage": "3.6.0",
    }


# ---- what is not a question


def test_other_paths_are_not_found(etcd: Etcd) -> None:
    for path in ("/", "/healthz", "/v2/keys", "/v3", "/metrics/x"):
        for method in ("GET", "DELETE"):
            answer = etcd.ask(path, method)
            assert answer.status == 404
            assert answer.body.startswith(b"404 page not found\n")


def test_host_whitelist_applies_only_to_client_urls() -> None:
    with miniet.Server(config=config(host_whitelist="x.example")) as server:
        for url, host, status, is_open in (
            (server.client_urls[0], "y.example", 421, False),
            (server.client_urls[0], "x.example", 200, True),
            (server.metrics_urls[0], "y.example", 200, False),
        ):
            line = http.client.HTTPConnection(urlsplit(url).netloc, timeout=10)
            line.request("GET", "/health", headers={"Host": host})
            response = line.getresponse()
            origin = response.headers["Access-Control-Allow-Origin"]
            assert (response.status, origin) == (status, "*" if is_open else None)
            line.close()


def test_unsupported_etcd_path_gets_a_hint(etcd: Etcd) -> None:
    for path, words in (
        ("/v2/keys/a", b"The v2 API is not supported"),
        ("/v3alpha/kv/put", b"under /v3/"),
        ("/debug/pprof/heap", b"/debug/memory"),
        ("/", b"Try /health"),
    ):
        assert words in etcd.ask(path).body


def test_only_get_is_allowed(etcd: Etcd) -> None:
    for method, body in (
        ("POST", b"x"),
        ("PUT", b""),
        ("DELETE", None),
        ("HEAD", None),
    ):
        answer = etcd.ask("/health", method, body)
        assert (answer.status, answer.headers["Allow"]) == (405, "GET")
        assert answer.body == (b"" if method == "HEAD" else b"Method Not Allowed\n")


def test_head_on_metrics_returns_the_same_headers_as_get(etcd: Etcd) -> None:
    head, get = etcd.ask("/metrics", "HEAD"), etcd.ask("/metrics")
    assert (head.status, head.body) == (200, b"")
    assert head.headers["Content-Type"] == get.headers["Content-Type"]
    assert abs(int(head.headers["Content-Length"]) - len(get.body)) < 200
    assert etcd.ask("/metrics", "POST").headers["Allow"] == "GET, HEAD"


def test_query_string_is_ignored_for_routing(etcd: Etcd) -> None:
    assert etcd.ask("/health?serializable=true").status == 200


@pytest.mark.extended
def test_one_connection_serves_many_requests(etcd: Etcd) -> None:
    connection = http.client.HTTPConnection(*etcd.address, timeout=10)
    for _ in range(3):
        for path, status in (("/health", 200), ("/nothing", 404), ("/metrics", 200)):
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            assert response.status == status
    connection.close()


def test_malformed_requests_do_not_affect_other_clients(
    etcd: Etcd, capfd: pytest.CaptureFixture[str]
) -> None:
    for sent in (b"\0\xff\r\n\r\n", b"GET /health", b"G" * 100_000, b""):
        with socket.create_connection(etcd.address) as line:
            line.sendall(sent)
    assert etcd.ask("/health").status == 200
    assert capfd.readouterr().err == ""


# ---- metrics


def test_metrics_include_the_names_that_dashboards_use(etcd: Etcd) -> None:
    assert DASHBOARDS - set(etcd.metrics()) == set()


def test_metrics_use_the_prometheus_text_format(etcd: Etcd) -> None:
    answer = etcd.ask("/metrics")
    assert answer.status == 200
    content_type = "text/plain; version=0.0.4; charset=utf-8"
    assert answer.headers["Content-Type"] == content_type
    assert int(answer.headers["Content-Length"]) == len(answer.body)


@pytest.mark.extended
@pytest.mark.parametrize("emulate", [None, "3.6"])
def test_metrics_removed_from_etcd_are_served_unless_a_release_is_emulated(emulate):
    with miniet.Server(emulate=emulate) as server:
        metrics = ask(server.url, "/metrics").body.decode()
    assert ("etcd_debugging_mvcc_put_total" in metrics) == (emulate is None)


def test_metrics_change_by_exactly_the_workload(etcd: Etcd) -> None:
    before = etcd.metrics()
    watch = etcd.client.watch(key=b"k")
    watch.receive()
    lease = etcd.client.grant(60)
    for n in range(10):
        etcd.client.put(b"k%d" % n, bytes(1000), lease)
    for _ in range(5):
        etcd.client.range(b"k1")
    after = etcd.metrics()
    moved = {name: after[name] - before.get(name, 0) for name in after}
    expected = {
        "etcd_mvcc_put_total": 10,
        "etcd_mvcc_range_total": 5,
        "etcd_debugging_mvcc_keys_total": 10,
        "etcd_debugging_mvcc_current_revision": 10,
        "etcd_debugging_mvcc_total_put_size_in_bytes": 10 * 1002,
        "etcd_debugging_mvcc_watcher_total": 1,
        "etcd_debugging_mvcc_watch_stream_total": 1,
        "etcd_debugging_lease_granted_total": 1,
        "etcd_server_proposals_committed_total": 11,
        "etcd_server_proposals_applied_total": 11,
        "etcd_server_proposals_failed_total": 0,
        "grpc_server_started_total": 17,
        "grpc_server_handled_total": 16,  # the watch is still open
        "etcd_debugging_lease_ttl_total_count": 1,
        "etcd_debugging_lease_ttl_total_sum": 60,
    }
    assert {name: moved[name] for name in expected} == expected
    assert 10_000 < moved["etcd_network_client_grpc_received_bytes_total"] < 11_000
    # Five ranges of one value each, and the headers of all answers.
    assert 5_000 < moved["etcd_network_client_grpc_sent_bytes_total"] < 6_500
    assert moved["etcd_disk_wal_write_bytes_total"] > 10_000
    assert moved["etcd_disk_wal_fsync_duration_seconds_count"] >= 11
    assert after["etcd_server_has_leader"] == after["etcd_server_is_leader"] == 1
    assert after["etcd_server_quota_backend_bytes"] == 2147483648
    in_use = after["etcd_mvcc_db_total_size_in_use_in_bytes"]
    assert 0 < in_use <= after["etcd_mvcc_db_total_size_in_bytes"]
    watch.cancel()


def test_every_duration_histogram_gets_samples(tmp_path: Path) -> None:
    settings = config(snapshot_count=5)
    with (
        miniet.Server(tmp_path, config=settings) as server,
        ApiClient(server.endpoint) as client,
    ):
        client.grant(60)
        for _ in range(10):
            client.put(b"k")
        client.compact(11, physical=True)
        for name in ("Defragment", "Hash", "HashKV"):
            client.call(name)
        assert len(list(client.snapshot())) > 1
        counts = Etcd(server, client, server.metrics_urls[0]).metrics()
    recorded = [getattr(Durations(), field.name) for field in fields(Durations)]
    histograms = [each for each in recorded if isinstance(each, Histogram)]
    silent = [h.name for h in histograms if not counts[f"{h.name}_count"]]
    assert silent == []


@pytest.mark.extended
def test_db_size_metrics_match_status(etcd: Etcd) -> None:
    etcd.client.put(b"k", bytes(100_000))
    etcd.client.call("Defragment")
    status, counts = etcd.client.status(), etcd.metrics()
    assert counts["etcd_mvcc_db_total_size_in_bytes"] == status.dbSize > 100_000
    assert counts["etcd_mvcc_db_total_size_in_use_in_bytes"] == status.dbSizeInUse


# ---- life


@pytest.fixture
def earlier_threads():
    """Threads of other servers, such as the session's `etcd_server`."""
    return set(threading.enumerate())


def test_stop_closes_http_connections_and_threads(
    earlier_threads, long_grace_s, etcd
) -> None:
    """Connections that stay open too, and the threads that serve them."""
    idle = [socket.create_connection(etcd.address) for _ in range(3)]
    for line in idle:
        line.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
        assert line.recv(100).startswith(b"HTTP/1.1 200")
    begun_s = time.monotonic()
    etcd.server.stop()
    assert time.monotonic() - begun_s < long_grace_s / 2
    names = {thread.name for thread in set(threading.enumerate()) - earlier_threads}
    assert not {name for name in names if name.startswith("miniet")}
    for line in idle:
        with line:
            while line.recv(10_000):
                pass
    with pytest.raises(ConnectionError):
        socket.create_connection(etcd.address)


def test_concurrent_scrapes_share_memory_readings(monkeypatch):
    readings, gauges = [], MemoryReader.gauges

    async def counted_gauges(reader):
        readings.append(reader)
        return await gauges(reader)

    async def scrape_concurrently():
        async with miniet.AsyncServer() as server:
            streams = [
                await asyncio.open_connection(server.host, server.port)
                for _ in range(50)
            ]
            for _, writer in streams:
                writer.write(b"GET /metrics HTTP/1.0\r\n\r\n")
            pages = [await reader.read() for reader, _ in streams]
            for _, writer in streams:
                writer.close()
                await writer.wait_closed()
            return pages

    monkeypatch.setattr(MemoryReader, "gauges", counted_gauges)
    pages = asyncio.run(scrape_concurrently())
    assert all(b"etcd_server_has_leader 1" in page for page in pages)
    assert len(readings) < 10
