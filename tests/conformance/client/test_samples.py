"""Lengths of keys and keys of leases, estimated from a few."""

import pytest

from miniet.client import EtcdClient
from miniet.evidence.endpoint.samples import lease_keys, mean_key_bytes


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
