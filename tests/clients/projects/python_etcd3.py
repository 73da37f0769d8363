import etcd3
import grpc
import pytest
from etcd3.exceptions import ConnectionFailedError, ConnectionTimeoutError


@pytest.fixture
def client(etcd):
    with etcd3.client(etcd.host, etcd.port) as client:
        yield client


def test_lease_expiry_reaches_a_watcher(etcd, client):
    client.put("key", "value", lease=client.lease(60))
    events, cancel = client.watch("key")
    etcd.advance(60)
    assert isinstance(next(events), etcd3.events.DeleteEvent)
    cancel()


def test_faults(etcd, client):
    with etcd.failing("Put", times=1):
        with pytest.raises(ConnectionFailedError):
            client.put("key", "lost")
        client.put("key", "kept")
    with etcd.no_space(), pytest.raises(grpc.RpcError, match="database space exceeded"):
        client.put("key", "lost")
    with etcd.unreachable(), pytest.raises(ConnectionFailedError):
        client.put("key", "lost")
    assert etcd.dump() == {"key": "kept"}


def test_slow(etcd_factory):
    etcd = etcd_factory()
    with etcd.slow(30), pytest.raises(ConnectionTimeoutError):
        etcd3.client(etcd.host, etcd.port, timeout=0.2).get("key")


def test_tls_and_users(etcd_factory):
    etcd = etcd_factory(tls=True, users={"app": "secret"})
    client = etcd3.client(
        etcd.host, etcd.port, etcd.certificates.ca, user="app", password="secret"
    )
    client.put("a", "1")
    assert etcd.dump() == {"a": "1"}
