"""Checks a server's read RPCs, JSON gateway and metrics against the model."""

import json
import re
from base64 import b64encode
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

import pytest

import miniet
from miniet.testing.api import HashAnswer, HashKV, Range
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.hashes import expected_hash
from miniet.testing.remote import Remote
from miniet.testing.responses import describe
from tests.support.api_client import ApiClient, CallRefused
from tests.support.retained import retained_counts

COMPACTED = "etcdserver: mvcc: required revision has been compacted"
_OUT_OF_RANGE = 11
_KEYS = {"key": b"a", "range_end": b"\0"}
_JSON_KEYS = {name: b64encode(value).decode() for name, value in _KEYS.items()}


def open_page(server, path, document=None):
    """Send an HTTP request and return the response, even if its status is an error."""
    data = None if document is None else json.dumps(document).encode()
    try:
        return build_opener(ProxyHandler({})).open(
            server.client_urls[0] + path, data, timeout=30
        )
    except HTTPError as error:
        return error


def post(server, path, document):
    """POST to the JSON gateway, and return the first document of the response.

    A watch's `created` response is skipped.
    """
    with open_page(server, f"/v3/{path}", document) as response:
        found = (json.loads(line) for line in response)
        return next(each for each in found if "created" not in each.get("result", ()))


def check_reads(server, model):
    remote, oldest = Remote(EmbeddedHost(server)), model.compact_revision
    for at in range(oldest - 1, model.revision + 2):
        read = Range(**_KEYS, revision=at)
        assert describe(remote.send(read)) == describe(model.apply(read))
    found = remote.send(HashKV())
    assert found == expected_hash(model, 0, found)


def check_read_methods(server, model):
    oldest = model.compact_revision
    keys = [pair.key for pair in model.pairs(oldest)]
    with ApiClient(server.endpoint) as client:
        serializable = {**_KEYS, "serializable": True}
        found = client.call("Range", **serializable, revision=oldest)
        assert [kv.key for kv in found.kvs] == keys
        assert COMPACTED in str(
            client.refusal("Range", **serializable, revision=oldest - 1)
        )
        parts = client.range_stream(**_KEYS, revision=oldest)
        assert [kv.key for part in parts for kv in part.range_response.kvs] == keys
        with pytest.raises(CallRefused, match=COMPACTED):
            client.range_stream(**_KEYS, revision=oldest - 1)
        assert client.status().header.revision == model.revision
        hashed = client.call("HashKV", revision=oldest)
        assert (hashed.hash_revision, hashed.header.revision) == (
            oldest,
            model.revision,
        )
        answer = HashAnswer(hashed.hash, hashed.compact_revision)
        assert answer == expected_hash(model, oldest, answer)
        assert client.leases() == model.leases.keys()
        for lease in model.leases:
            attached = client.call("LeaseTimeToLive", ID=lease, keys=True).keys
            assert sorted(attached) == model.keys_of(lease)


def check_gateway(server, model):
    oldest = model.compact_revision
    found = post(server, "kv/range", {**_JSON_KEYS, "revision": oldest})
    assert int(found.get("count", 0)) == len(model.pairs(oldest))
    for path, request in [
        ("kv/range", {**_JSON_KEYS, "revision": oldest - 1}),
        ("kv/compaction", {"revision": oldest}),
    ]:
        error = post(server, path, request)
        assert (error["code"], error["message"]) == (_OUT_OF_RANGE, COMPACTED)
    create = {"create_request": {**_JSON_KEYS, "start_revision": oldest - 1}}
    notice = post(server, "watch", create)["result"]
    assert (notice["canceled"], int(notice["compact_revision"])) == (True, oldest)


def check_reports(server, model, deleted_count):
    """Check the metrics, a capture and an inspection, when no compaction runs."""
    oldest = model.compact_revision
    left = retained_counts(model, oldest, keeps_deletes=True)
    with open_page(server, "/metrics") as page:
        found = re.findall(
            r"(?m)^etcd_debugging_mvcc_(\w+) (.*)$", page.read().decode()
        )
    metrics = {name: float(value) for name, value in found}
    assert metrics["compact_revision"] == oldest
    assert metrics["current_revision"] == model.revision
    assert metrics["keys_total"] == left.key_count
    assert metrics["db_compaction_keys_total"] == deleted_count
    assert metrics["db_compaction_last"] > 0
    counts = server.capture().counts
    assert counts.compact_revision == server.inspect().compact_revision == oldest
    assert counts.index_revision_count == left.index_revision_count


def restored(server, path):
    """Save a snapshot of `server`, and return an unstarted server that restores it."""
    path.write_bytes(b"".join(each.blob for each in server.client().snapshot()))
    return miniet.Server(snapshot=path, emulate="3.7")
