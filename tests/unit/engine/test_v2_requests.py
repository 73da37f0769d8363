"""Entries that an etcd before 3.6 writes for its v2 store."""

import pytest

from miniet.engine.request_codec import decode
from miniet.engine.requests import (
    ClusterVersionSetRequest,
    MemberAttributesSetRequest,
    Request,
    V2Request,
)
from miniet.engine.v2_requests import encode_v2_request
from miniet.engine.versions import check_peer_version
from miniet.errors import DataError
from miniet.pb import etcdserver_pb2
from miniet.releases import release_of
from tests.support.engine_rig import MEMBER, EngineRig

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


@pytest.mark.parametrize("version", ["3.7.3", "3.7.4"])
def test_v2_entry_is_applied_as_a_release_that_panics_on_it_or_ignores_it(
    version: str,
) -> None:
    rig = EngineRig(release=release_of(version)).started()
    renamed = MemberAttributesSetRequest(MEMBER.member_id, "renamed", ())
    rig.engine._raft.propose((encode_v2_request(1, renamed),))
    rig.run()
    assert [member.name for member in rig.engine.membership.members] == ["renamed"]


@pytest.mark.parametrize("version", ["3.7.3", "3.7.4"])
def test_peer_that_panics_on_v2_entries_or_ignores_them_is_refused(
    version: str,
) -> None:
    with pytest.raises(DataError, match="cannot read the raft entries"):
        check_peer_version(version, release_of("3.5.37"))
    check_peer_version(version, release_of("3.6.18"))
