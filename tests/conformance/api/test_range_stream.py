"""RangeStream, which etcd has from 3.7 on: which parts an answer comes in."""

from collections.abc import Iterator
from typing import Any

import pytest

from miniet.pb import rpc_pb2
from tests.conformance.api.conftest import needs_etcd
from tests.conformance.api.refusals import COMPACTED, FUTURE_REVISION
from tests.conformance.api.targets import ETCD, MINIET, Target, running
from tests.support.api_client import CallRefused, Refusal

A: dict[str, Any] = {"key": b"a", "range_end": b"b"}
ORDER = Refusal("UNIMPLEMENTED", "RangeStream does not support custom sort orders")
FILTER = Refusal("UNIMPLEMENTED", "RangeStream does not support revision filters")


@pytest.fixture(
    scope="module", params=[MINIET, pytest.param(ETCD, marks=needs_etcd("3.7"))]
)
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Target]:
    """A server with 100 small, 60 larger and 20 large pairs."""
    path = tmp_path_factory.mktemp("server")
    with running(request.param, path, release="3.7") as target:
        for prefix, count, size in ((b"a", 100, 20), (b"b", 60, 60_000)):
            target.put_all(
                *((b"%b%03d" % (prefix, i), bytes(size)) for i in range(count))
            )
        target.put_all(*((b"c%03d" % i, bytes(900_000)) for i in range(20)))
        yield target


@pytest.mark.parametrize(
    ("fields", "counts"),
    [
        (A, [10, 20, 40, 30]),
        (A | {"limit": 25}, [10, 15]),
        (A | {"limit": 30, "revision": 50}, [10, 20]),
        (A | {"limit": 100, "sort_order": "ASCEND"}, [10, 20, 40, 30]),
        (A | {"limit": -1}, [100]),
        (A | {"count_only": True}, [0]),
        (A | {"keys_only": True, "sort_target": "MOD"}, [10, 20, 40, 30]),
        ({"key": b"b", "range_end": b"c"}, [10, 20, 20, 10]),
        ({"key": b"c", "range_end": b"d"}, [10, 5, 2, 2, 1]),
        ({"key": b"a001"}, [1]),
        ({"key": b"z"}, [0]),
    ],
)
def test_merged_stream_chunks_equal_the_range_response(
    server: Target, fields: dict[str, Any], counts: list[int]
) -> None:
    parts = [part.range_response for part in server.range_stream(**fields)]
    assert [len(part.kvs) for part in parts] == counts
    assert [part.header.revision for part in parts[:-1]] == [0] * (len(parts) - 1)
    whole = rpc_pb2.RangeResponse()
    for part in parts:
        whole.MergeFrom(part)
    if "sort_target" in fields:  # ignored here
        fields = {name: fields[name] for name in fields if name != "sort_target"}
    assert whole == server.call("Range", **fields)


@pytest.mark.parametrize(
    ("fields", "refusal"),
    [
        ({"sort_order": "DESCEND"}, ORDER),
        ({"sort_order": "ASCEND", "sort_target": "MOD"}, ORDER),
        ({"min_mod_revision": 3}, FILTER),
        ({"revision": 999}, FUTURE_REVISION),
    ],
)
def test_range_that_cannot_be_streamed_is_rejected(
    server: Target, fields: dict[str, Any], refusal: Refusal
) -> None:
    with pytest.raises(CallRefused) as caught:
        server.range_stream(**A, **fields)
    assert caught.value.refusal == refusal


def test_compacted_revision_is_rejected(server: Target) -> None:
    server.call("Compact", revision=10)  # another test reads revision 50
    with pytest.raises(CallRefused) as caught:
        server.range_stream(**A, revision=9)
    assert caught.value.refusal == COMPACTED
