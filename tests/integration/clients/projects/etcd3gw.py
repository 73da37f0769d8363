import etcd3gw
import pytest
from etcd3gw.exceptions import ConnectionFailedError, Etcd3Exception


def test_lease_and_faults(etcd):
    client = etcd3gw.client(etcd.host, etcd.port, api_path="/v3/")
    client.put("key", "value", lease=client.lease(60))
    assert client.get("key") == [b"value"]
    etcd.advance(60)
    with etcd.failing("Put"), pytest.raises(Etcd3Exception, match="Unavailable"):
        client.put("key", "value")
    with etcd.unreachable(), pytest.raises(ConnectionFailedError):
        client.put("key", "value")
    assert client.get("key") == []
