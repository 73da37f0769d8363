"""Lengths of keys and keys of leases, estimated from a few."""

import pytest

from miniet.client import EtcdClient
from miniet.evidence import collect
from miniet.evidence.endpoint import etcd_counts
from miniet.evidence.endpoint.samples import lease_keys, mean_key_bytes
from miniet.evidence.model import Cgroup
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd


@pytest.fixture
def client(endpoint: str) -> EtcdClient:
    return EtcdClient(endpoint)


def test_groups_of_keys_count_by_their_size(client: EtcdClient) -> None:
    with client:
        client.put_together((b"a/%02d" % n, b"") for n in range(100))
        client.put_together((b"b/%046d" % n, b"") for n in range(50))
        client.put_together((b"c/%098d" % n, b"") for n in range(50))
        assert mean_key_bytes(client, 200, 10) == (100 * 4 + 50 * 48 + 50 * 100) / 200
        client.delete(b"\0", b"\0")
        assert mean_key_bytes(client, 0, 0) is None


def test_some_leases_stand_for_all(client: EtcdClient) -> None:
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
@pytest.mark.parametrize(("room_mib", "is_sampled"), [(10, False), (100, True)])
def test_old_etcd_near_its_limit_is_not_sampled(
    room_mib, is_sampled, tmp_path, monkeypatch
):
    if not (binary := find_binary("etcd", "3.4")):
        pytest.skip("needs etcd 3.4")
    cgroup = Cgroup(version=2, path="/", limit_bytes=room_mib << 20, anonymous_bytes=0)
    monkeypatch.setattr(etcd_counts, "read_cgroup", lambda pid: cgroup)
    with RealEtcd(tmp_path / "data", "--unsafe-no-fsync", binary=binary) as etcd:
        with EtcdClient(etcd.client_url) as client:
            for batch in range(200):
                client.put_together((b"%d/%d" % (n, batch), b"") for n in range(100))
        capture = collect(etcd.client_url, interval_s=0).capture
    assert ("index_key_bytes" in capture.estimated) == is_sampled
