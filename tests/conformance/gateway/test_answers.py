"""A table of requests has equal answers from miniet and from etcd 3.6."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.conformance.api.conftest import NEEDS_ETCD_3_6
from tests.conformance.api.targets import ETCD, MINIET, running
from tests.conformance.gateway.client import Gateway, shared
from tests.conformance.gateway.requests import ENDLESS, MALFORMED, REQUESTS
from tests.support.binaries import find_binary

pytestmark = NEEDS_ETCD_3_6

Answer = tuple[int, str | None, list[Any]]
"""Status, content type, lines of JSON."""


@pytest.fixture(scope="module")
def gateways(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Gateway]]:
    """miniet's and etcd's."""
    directory = tmp_path_factory.mktemp("gateways")
    binary = find_binary("etcd", "3.6")
    with (
        running(MINIET, directory, release="3.6") as ours,
        running(ETCD, directory, binary=binary) as theirs,
    ):
        yield [Gateway(each.endpoint) for each in (ours, theirs)]


@pytest.fixture(scope="module")
def answers(gateways: list[Gateway]) -> list[dict[str, Answer]]:
    """The answers of both to all requests, sent in order."""
    return [{name: ask(gateway, name) for name in REQUESTS} for gateway in gateways]


def ask(gateway: Gateway, name: str) -> Answer:
    path, body = REQUESTS[name]
    with gateway.open(f"/v3/{path}", body) as response:
        if name in ENDLESS:
            lines = [response.readline() for _ in range(ENDLESS[name])]
        else:
            lines = response.read().splitlines()
        content_type = response.headers["Content-Type"] if lines else None
        documents = [shared(json.loads(line)) for line in lines]
        return response.status, content_type, documents


@pytest.mark.parametrize("name", REQUESTS)
def test_response_matches_etcd(answers: list[dict[str, Answer]], name: str) -> None:
    ours, theirs = answers
    assert ours[name] == theirs[name]


@pytest.mark.parametrize("name", MALFORMED)
def test_malformed_request_gets_the_same_status_code_as_from_etcd(
    gateways: list[Gateway], name: str
) -> None:
    ours, theirs = (gateway.post("kv/put", MALFORMED[name]) for gateway in gateways)
    assert (ours[0], ours[1]["code"]) == (theirs[0], theirs[1]["code"]) == (400, 3)
    assert ours[1].keys() == theirs[1].keys()
    assert ours[1]["message"]


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
@pytest.mark.parametrize("path", ["/v3/kv/range", "/v3/watch", "/v3/nothing"])
def test_wrong_http_method_is_rejected_as_by_etcd(
    gateways: list[Gateway], method: str, path: str
) -> None:
    found = []
    for gateway in gateways:
        with gateway.open(path, "", method) as response:
            found.append((response.status, shared(json.loads(response.read()))))
    assert found[0] == found[1]


@pytest.mark.usefixtures("answers")  # first, or they show this lock and its leases
def test_v3beta_prefix_and_timeout_header_work_as_in_etcd(
    gateways: list[Gateway],
) -> None:
    lock = {"name": "bG9jaw=="}
    found = []
    for gateway in gateways:
        assert gateway.post("lock/lock", lock)[0] == 200
        with gateway.open("/v3beta/lock/lock", lock, Grpc_Timeout="50m") as response:
            found.append((response.status, shared(json.loads(response.read()))))
    ours, theirs = found
    assert ours == (504, {"code": 4, "message": "context deadline exceeded"})
    # In etcd, gateway and server each have a timer; the first one decides the text.
    reset = "stream terminated by RST_STREAM with error code: CANCEL"
    assert theirs in (ours, (504, {"code": 4, "message": reset}))
