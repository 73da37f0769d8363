"""What can be read of a real etcd from outside, held against what was loaded."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.client import ClientError, EtcdClient
from miniet.diagnosis.doctor.ledger import ledger_of
from miniet.diagnosis.evidence import Evidence
from miniet.memory.capture import Capture
from miniet.memory.components import GoComponent
from miniet.memory.parts import Part
from miniet.pb import rpc_pb2
from miniet.probe import etcd_process
from miniet.probe.capture import read_capture, set_tracing
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.tcp_proxy import tcp_proxy

MIB = 1 << 20
PUTS = 40


pytestmark = NEEDS_ETCD


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealEtcd]:
    path: Path = tmp_path_factory.mktemp("etcd") / "data"
    with RealEtcd(
        path, "--enable-pprof", "--snapshot-count", "500", binary=etcd_binary()
    ) as etcd:
        yield etcd


@pytest.fixture(scope="module")
def capture(etcd: RealEtcd) -> Iterator[Capture]:
    with EtcdClient(etcd.client_url) as client:
        client.put_all(((b"one", bytes(MIB)) for _ in range(PUTS)), in_flight=4)
        lease = client.grant(3600)
        client.put(b"leased", lease=lease)
        stream = client.watch(
            [rpc_pb2.WatchCreateRequest(key=b"w%d" % n) for n in range(10)]
        )
        stream.wait_created()
        wait_until(
            lambda: client.status().dbSize > PUTS * MIB, "the last puts are committed"
        )
        yield read_capture(etcd.client_url, pid=etcd.pid, label="loaded", collect=True)


def test_exact_counts_match_the_workload(capture: Capture) -> None:
    counts = capture.counts
    assert counts.key_count == 2
    assert counts.put_total == PUTS + 1
    assert counts.lease_count == 1
    assert (counts.stream_count, counts.watcher_count) == (1, 10)
    assert PUTS * MIB < counts.backend_size_bytes < 2 * PUTS * MIB
    assert counts.connection_count >= 2


def test_raft_log_counts_are_read_from_the_wal_files(capture: Capture) -> None:
    counts = capture.counts
    assert counts.raft_payload_bytes == pytest.approx(PUTS * MIB, rel=0.001)
    assert counts.raft_entry_count == counts.raft_last_index
    assert "raft_payload_bytes" not in capture.estimated
    assert counts.index_revision_count == PUTS + 1


def test_memory_freed_by_gc_is_not_reported_as_unexplained(capture: Capture) -> None:
    """What a collection lets go of is not left in the remainder."""
    assert ledger_of(Evidence(capture=capture)).size(Part.UNEXPLAINED) < 8 * MIB


def test_heap_profile_attributes_raft_log_memory_to_the_raft_component(
    capture: Capture,
) -> None:
    assert capture.go is not None
    assert capture.go.is_collected
    sizes = capture.go.bytes_by_component
    assert sizes is not None
    assert tuple(sizes) == tuple(GoComponent)
    # Entries of 1 MiB take a page more; each is sampled with chance 0.86.
    assert sizes["raft"] == pytest.approx(PUTS * MIB * 1.008, rel=0.3)
    assert sum(sizes.values()) == pytest.approx(capture.go.heap_alloc_bytes, rel=0.3)


def test_capture_includes_process_flags_and_mapped_size(capture: Capture) -> None:
    assert capture.flags["snapshot-count"] == "500"
    assert capture.process is not None
    assert capture.process.mapped_bytes is not None
    assert capture.process.resident_bytes > PUTS * MIB


def test_capture_finds_the_etcd_process_without_being_given_its_pid(
    etcd: RealEtcd,
) -> None:
    capture = read_capture(etcd.client_url)
    assert capture.product.startswith("etcd 3.4.")
    assert capture.flags["snapshot-count"] == "500"
    assert capture.flags["quota-backend-bytes"] == str(2 << 30)
    assert capture.process is not None
    assert capture.process.mapped_bytes is not None


def test_capture_finds_the_etcd_process_even_if_the_endpoint_is_a_proxy(
    etcd: RealEtcd, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Only the start time identifies it, and another test's server may have the same.
    search = etcd_process._etcds
    monkeypatch.setattr(
        etcd_process, "_etcds", lambda at: (p for p in search(at) if p.pid == etcd.pid)
    )
    port = int(etcd.client_url.rpartition(":")[2])
    with tcp_proxy(port) as proxy:
        for pid in (None, etcd.pid):
            capture = read_capture(f"127.0.0.1:{proxy}", pid=pid)
            assert capture.flags["snapshot-count"] == "500"
            assert "connection_count" not in capture.estimated


def test_pid_of_an_unrelated_process_is_rejected(
    etcd: RealEtcd, tmp_path: Path
) -> None:
    with pytest.raises(ClientError, match=r"process \d+ is not etcd"):
        read_capture(etcd.client_url, pid=os.getpid())
    with (
        RealEtcd(tmp_path / "data", binary=etcd_binary()) as other,
        pytest.raises(ClientError, match="is not the server at"),
    ):
        read_capture(etcd.client_url, pid=other.pid)


def test_set_tracing_on_etcd_raises_a_client_error(etcd: RealEtcd) -> None:
    with pytest.raises(ClientError, match="works only on a miniet server"):
        set_tracing(etcd.client_url, on=True)
