"""Every release of etcd, read with and without its process at hand."""

import urllib.request
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from miniet.client import EtcdClient
from miniet.embedded.cluster.ports import free_ports
from miniet.memory.counts import Counts
from miniet.probe.capture import read_capture
from miniet.probe.counts import SeenCounts, count
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.go_heap import read_heap
from miniet.probe.metrics import MetricSample
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

LARGE_BYTES = 60_000
LARGE_PUTS = 300
KEY = b"key/of-24-bytes/%08d"

pytestmark = pytest.mark.etcd


@pytest.fixture(params=["3.4", "3.5", "3.6", "3.7"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RealEtcd]:
    """An etcd with 1,000 keys, and 300 large values for ten of them."""
    binary = find_binary("etcd", request.param)
    if binary is None:
        pytest.skip(f"no etcd {request.param}")
    with RealEtcd(tmp_path / "data", binary=binary) as etcd:
        with EtcdClient(etcd.client_url) as client:
            for start in range(0, 1_000, 100):
                client.put_together((KEY % (start + n), b"v") for n in range(100))
            value = bytes(LARGE_BYTES)
            client.put_all((KEY % (n % 10), value) for n in range(LARGE_PUTS))
        yield etcd


def from_afar(etcd: RealEtcd) -> SeenCounts:
    """Count as if the process were on another machine."""
    with EtcdClient(etcd.client_url) as client:
        server = replace(EtcdServer.open(client, None), process=None)
        return count(server, read_heap(server), samples=True)


def check(counts: Counts, *, rel: float) -> None:
    expected = LARGE_PUTS * LARGE_BYTES + 1_000 * 30
    assert counts.raft_payload_bytes == pytest.approx(expected, rel=rel)
    assert counts.raft_entry_count == pytest.approx(314, abs=8)
    assert counts.index_key_bytes == 48 * 1_000  # assumed


def test_counts_match_the_workload(etcd: RealEtcd) -> None:
    capture = read_capture(etcd.client_url)
    check(capture.counts, rel=0.01)
    assert capture.flags["snapshot-count"] in ("100000", "10000")
    assert "raft_payload_bytes" not in capture.estimated


def test_remotely_estimated_counts_are_within_2_percent_and_explain_their_method(
    etcd: RealEtcd,
) -> None:
    seen = from_afar(etcd)
    check(seen.counts, rel=0.02)
    assert seen.estimated["raft_payload_bytes"].startswith(
        "the total size of all writes"
    )


def test_status_is_read_without_metrics_or_process_access(
    etcd: RealEtcd,
) -> None:
    with EtcdClient(etcd.client_url) as client:
        server = EtcdServer.open(client, None)
        blind = replace(server, process=None, metrics=MetricSample.parse(""))
        seen = count(blind, None, samples=True)
    assert seen.counts.backend_size_bytes == server.status.dbSize
    assert {"put_total", "key_count", "raft_payload_bytes"} <= set(seen.unseen)


def test_raft_log_size_after_a_restart_is_only_available_locally(
    etcd: RealEtcd,
) -> None:
    with EtcdClient(etcd.client_url) as client:
        client.defragment()  # commits; puts that a restart applies again are counted
    etcd.kill()
    with etcd:
        check(read_capture(etcd.client_url).counts, rel=0.01)
        # Without the WAL or a heap profile, no counter shows the replayed entries.
        assert "raft_payload_bytes" in from_afar(etcd).unseen


def test_flags_are_read_from_the_configuration_file(tmp_path: Path) -> None:
    binary = find_binary("etcd", "3.5")
    if binary is None:
        pytest.skip("no etcd 3.5")
    etcd = RealEtcd(tmp_path / "data", "--config-file=etcd.yml", binary=binary)
    settings = {
        "name": "test",
        "data-dir": str(etcd.data_dir),
        "listen-client-urls": etcd.client_url,
        "advertise-client-urls": etcd.client_url,
        "listen-peer-urls": etcd.peer_url,
        "initial-advertise-peer-urls": etcd.peer_url,
        "initial-cluster": f"test={etcd.peer_url}",
        "quota-backend-bytes": 16 << 20,
        "experimental-snapshot-catch-up-entries": 70,
    }
    (tmp_path / "etcd.yml").write_text(yaml.safe_dump(settings))
    with chdir(tmp_path), etcd:
        flags = read_capture(etcd.client_url).flags
    assert flags["quota-backend-bytes"] == str(16 << 20)
    assert flags["snapshot-catchup-entries"] == "70"
    assert flags["snapshot-count"] == "100000"


def test_metrics_are_read_from_the_separate_http_port(tmp_path: Path) -> None:
    """With --listen-client-http-urls the client port speaks gRPC alone."""
    binary = find_binary("etcd", "3.5")
    if binary is None:
        pytest.skip("no etcd 3.5")
    (port,) = free_ports(1)
    url = f"http://127.0.0.1:{port}"
    etcd = RealEtcd(
        tmp_path / "data", f"--listen-client-http-urls={url}", binary=binary
    )
    etcd.spawn()
    try:
        wait_until(lambda: _answers(url), "its pages are there")
        capture = read_capture(etcd.client_url)
    finally:
        etcd.kill()
    assert capture.counts.put_total == 0
    assert "put_total" not in capture.unseen


def _answers(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/health", timeout=1):
            return True
    except OSError:
        return False
