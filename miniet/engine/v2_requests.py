"""Raft entries for member attributes and the cluster version, as of etcd 3.5.

etcd 3.5 and older write them as requests to the v2 store. Such an entry is the bare
request, without an `InternalRaftRequest` around it:

    PUT /0/members/<member id>/attributes   {"name":"a","clientURLs":["http://..."]}
    PUT /0/version                          3.5.0

All other v2 requests change data of v2 clients.

etcd 3.4 panics if these two writes come as v3 requests. If they come as v2 requests,
3.7.0 to 3.7.3 panic, and later releases ignore them. A panic recurs at every restart.
So the cluster version decides which format is written.

miniet applies both formats under the rules of any release. The members of a 3.7 cluster
have repeated these writes as v3 requests, so the old entries have no lasting effect.
"""

import json
import re
from typing import Final

from miniet.common.protowire import fields, varint
from miniet.engine.membership import go_json
from miniet.engine.requests import (
    ClusterVersionSetRequest,
    MemberAttributesSetRequest,
    V2Request,
)

_ID, _METHOD, _PATH, _VALUE = 1, 2, 3, 4
# The tag of protobuf field 1, the ID with which a v2 request begins. A v3
# `InternalRaftRequest` never begins with field 1.
_ID_TAG: Final = b"\x08"
_ATTRIBUTES: Final = re.compile(r"/0/members/([0-9a-f]{1,16})/attributes")


def is_v2_request(data: bytes) -> bool:
    """Return whether an entry that does not parse as a v3 request is a v2 request."""
    return data.startswith(_ID_TAG)


def encode_v2_request(
    request_id: int, request: ClusterVersionSetRequest | MemberAttributesSetRequest
) -> bytes:
    """Encode a request as the data of a raft entry in the v2 format."""
    if isinstance(request, ClusterVersionSetRequest):
        path, value = "/0/version", request.version
    else:
        path = f"/0/members/{request.member_id:x}/attributes"
        attributes: dict[str, object] = {"name": request.name}
        if request.client_urls:
            attributes["clientURLs"] = request.client_urls
        value = go_json(attributes)
    texts = [(_METHOD, "PUT"), (_PATH, path), (_VALUE, value)]
    return (
        _ID_TAG
        + varint(request_id)
        + b"".join(
            varint(number << 3 | 2) + varint(len(text.encode())) + text.encode()
            for number, text in texts
        )
    )


def decode_v2_request(
    data: bytes,
) -> tuple[int, ClusterVersionSetRequest | MemberAttributesSetRequest | V2Request]:
    """Decode a v2 request; return its id, too.

    Raises:
        ValueError: `data` is not a v2 request.
    """
    numbers: dict[int, int] = {}
    texts: dict[int, str] = {}
    for number, value in fields(data):
        if isinstance(value, int):
            numbers[number] = value
        else:
            texts[number] = bytes(value).decode(errors="replace")
    return numbers.get(_ID, 0), _request(texts)


def _request(
    texts: dict[int, str],
) -> ClusterVersionSetRequest | MemberAttributesSetRequest | V2Request:
    path, value = texts.get(_PATH, ""), texts.get(_VALUE, "")
    if texts.get(_METHOD) == "PUT":
        if path == "/0/version":
            return ClusterVersionSetRequest(value)
        if found := _ATTRIBUTES.fullmatch(path):
            return _attributes_request(int(found[1], 16), value)
    return V2Request()


def _attributes_request(member_id: int, text: str) -> MemberAttributesSetRequest:
    try:
        attributes = json.loads(text)
        urls = tuple(attributes.get("clientURLs") or ())
        return MemberAttributesSetRequest(member_id, attributes.get("name", ""), urls)
    except (ValueError, AttributeError, TypeError) as error:
        raise ValueError(f"invalid member attributes: {text!r}") from error
