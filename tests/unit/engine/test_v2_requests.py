"""Entries that an etcd before 3.6 writes for its v2 store."""

import pytest

from miniet.engine.request_codec import decode
from miniet.engine.requests import (
    ClusterVersionSetRequest,
    MemberAttributesSetRequest,
    Request,
    V2Request,
)
from miniet.pb import etcdserver_pb2

ATTRIBUTES = '{"name":"a","clientURLs":["http://a:1"]}'


@pytest.mark.parametrize(
    ("method", "path", "value", "request_"),
    [
        ("PUT", "/0/version", "3.5.0", ClusterVersionSetRequest("3.5.0")),
        (
            "PUT",
            "/0/members/8e9e05c52164694d/attributes",
            ATTRIBUTES,
            MemberAttributesSetRequest(0x8E9E05C52164694D, "a", ("http://a:1",)),
        ),
        (
            "PUT",
            "/0/members/1/attributes",
            '{"name":"a"}',
            MemberAttributesSetRequest(1, "a", ()),
        ),
        ("PUT", "/1/key", "value", V2Request()),
        ("DELETE", "/0/version", "", V2Request()),
        ("SYNC", "", "", V2Request()),
    ],
)
def test_only_cluster_metadata_is_decoded_from_v2_requests(
    method: str, path: str, value: str, request_: Request
) -> None:
    # All fields are written, also those with their default.
    message = etcdserver_pb2.Request(ID=1 << 60, Method=method, Path=path, Val=value)
    message.Dir = message.Recursive = False
    message.Expiration = 0
    assert decode(message.SerializeToString()) == (1 << 60, request_, None)


@pytest.mark.parametrize("value", ["", "[]", "{", '{"clientURLs":1}'])
def test_invalid_member_attributes_raise_value_error(value: str) -> None:
    path = "/0/members/1/attributes"
    message = etcdserver_pb2.Request(ID=1, Method="PUT", Path=path, Val=value)
    with pytest.raises(ValueError, match="invalid member attributes"):
        decode(message.SerializeToString())
