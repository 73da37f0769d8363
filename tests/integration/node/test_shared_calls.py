"""The calls that a node and the built-in client share, on both."""

import pytest

import miniet
from miniet.client import ClientError
from miniet.pb import rpc_pb2
from miniet.testing.api import Txn


@pytest.fixture(params=["node", "server"])
def member(request):
    """Yield the object with the calls, and the function that moves its clock."""
    if request.param == "node":
        with miniet.ToyNode() as node:
            yield node, node.advance
    else:
        with miniet.Server(clock="frozen") as etcd:
            yield etcd.client(), etcd.advance


def test_txn_lease_applies_to_the_puts_of_both_branches(member):
    client, advance = member

    def campaign(name):
        return client.txn(
            compare={"leader": None},
            success={"leader": name},
            failure={f"waiting/{name}": ""},
            lease=client.lease(10),
        ).succeeded

    assert [campaign("a"), campaign("b")] == [True, False]
    advance(10)
    assert client.range("", prefix=True).count == 0
    assert campaign("b")


def test_lease_expiry_increments_the_revision_and_sets_the_ttl_to_minus_one(member):
    client, advance = member
    lease = client.lease(10)
    assert (client.revision(), client.put("key", lease=lease)) == (1, 2)
    advance(4)
    assert (client.revision(), client.ttl(lease)) == (2, 6)
    advance(6)
    assert (client.revision(), client.ttl(lease)) == (3, -1)


def test_user_without_permissions_can_call_the_revision_method():
    with miniet.Server(users={"root": "secret"}) as etcd:
        guest = rpc_pb2.AuthUserAddRequest(name="guest", password="word")
        etcd.client().call("Auth/UserAdd", guest, rpc_pb2.AuthUserAddResponse)
        revision = etcd.client().put("key")
        client = etcd.client("guest", "word")
        with pytest.raises(ClientError, match="permission denied"):
            client.get("key")
        assert client.revision() == revision


def test_request_of_the_wrong_type_is_a_type_error(member):
    client, _ = member
    put = rpc_pb2.PutRequest(key=b"a", value=b"z")
    for wrong in put, Txn(), [put], "key", rpc_pb2.TxnRequest:
        with pytest.raises(TypeError, match=r"takes a miniet\.pb\.rpc_pb2\.TxnRequest"):
            client.txn(wrong)
    with pytest.raises(TypeError, match="DeleteRangeRequest, not PutRequest"):
        client.call("KV/DeleteRange", put, rpc_pb2.DeleteRangeResponse)
    assert client.put("key") == 2
