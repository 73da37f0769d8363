"""The keys of leases, estimated from a few leases."""

import pytest

from miniet.client import EtcdClient
from miniet.diagnosis.evidence import collect
from miniet.probe import counts as etcd_counts
from miniet.probe.counts import lease_keys
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd


@pytest.fixture
def client(endpoint: str) -> EtcdClient:
    return EtcdClient(endpoint)


def test_lease_key_totals_are_extrapolated_from_a_sample(client: EtcdClient) -> None:
    with client:
        leases = client.grant_all(3600, [0] * 40)
        client.attach_all((lease, [(b"%019d" % lease, b"")]) for lease in leases)
        assert lease_keys(client, leases) == {
            "keyed_lease_count": 40,
            "attached_key_count": 40,
            "attached_key_bytes": 40 * 19,
        }
        client.revoke_all(leases)


@pytest.mark.etcd
def test_evidence_is_collected_without_lease_rpcs_if_there_are_too_many_leases(
    tmp_path, monkeypatch
):
    if not (binary := find_binary("etcd", "3.6")):
        pytest.skip("needs etcd 3.6")
    monkeypatch.setattr(etcd_counts, "_LISTED_MAX", 10)
    with RealEtcd(tmp_path / "data", "--unsafe-no-fsync", binary=binary) as etcd:
        with EtcdClient(etcd.client_url) as client:
            lease, *_ = client.grant_all(3600, [0] * 20)
            client.put_all(((b"%d" % n, b"") for n in range(20)), lease=lease)
            client.defragment()  # commits the backend
        for remote in (False, True, True):
            evidence = collect(etcd.client_url, remote=remote, interval_s=0)
            assert evidence.capture.counts.lease_count == 20
            assert ("lease_count" in evidence.capture.estimated) == remote
    calls = evidence.metrics[-1].by_label("grpc_server_started_total", "grpc_method")
    assert calls["LeaseGrant"] == 20
    assert not any(map(calls.get, ("LeaseLeases", "LeaseTimeToLive")))
