"""An error never claims that a request had no effect if it may have been applied."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from miniet import ToyNode
from miniet.client import ClientError
from miniet.pb import rpc_pb2

TOO_DEEP = "txns are nested more than 49 deep"


def nested_put(levels, branch="success"):
    """Return a put inside `levels` txns, including the outermost."""
    request = inner = rpc_pb2.TxnRequest()
    for _ in range(levels - 1):
        inner = getattr(inner, branch).add().request_txn
    inner.success.add(request_put={"key": b"a", "value": b"new", "prev_kv": True})
    return request


@pytest.mark.parametrize("code", ["UNAVAILABLE", "CANCELLED", "INTERNAL", "NOT_FOUND"])
def test_applied_put_is_not_reported_as_refused(etcd, code):
    text = "etcdserver: request timed out"
    with (
        etcd.losing_responses("Put", code, message=text),
        pytest.raises(ClientError) as error,
    ):
        etcd.client().put("a", "1")
    assert etcd.client().get("a") == b"1"
    assert str(error.value) == f"the Put request to {etcd.endpoint} failed: {text}"
    assert error.value.code == code


@pytest.mark.parametrize("branch", ["success", "failure"])
@pytest.mark.parametrize("levels", [50, 51, 129])
def test_too_deep_txn_is_not_sent(etcd, levels, branch):
    with ToyNode() as node:
        for client in (etcd.client(), node):
            client.put("a", "old")
            with pytest.raises(ClientError, match=f"not sent: {TOO_DEEP}") as error:
                client.txn(nested_put(levels, branch))
            assert error.value.code == "INTERNAL"
            assert client.get("a") == b"old"
            assert client.txn(nested_put(49)).succeeded
            assert client.get("a") == b"new"


@pytest.mark.parametrize("levels", [50, 129])
def test_gateway_names_the_nesting_limit(etcd, levels):
    def post(levels):
        put = '{"success":[{"request_put":{"key":"YQ==","prev_kv":true}}]}'
        body = '{"success":[{"request_txn":' * (levels - 1) + put + "}]}" * (levels - 1)
        with closing(HTTPConnection(etcd.host, etcd.port, timeout=20)) as connection:
            connection.request("POST", "/v3/kv/txn", body)
            response = connection.getresponse()
            return response.status, json.load(response).get("message")

    etcd.client().put("a", "old")
    assert post(levels) == (400, TOO_DEEP)
    assert etcd.client().get("a") == b"old"
    assert post(49) == (200, None)
