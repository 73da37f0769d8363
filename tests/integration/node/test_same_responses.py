"""The toy node and `miniet.Server` respond alike to the same calls."""

from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import miniet
from miniet.pb import rpc_pb2
from tests.support.api_client import ApiClient, CallRefused
from tests.support.toy_node import ToyNode


def calls(name, **fields):
    return st.tuples(st.just(name), st.fixed_dictionaries(fields))


KEYS = st.sampled_from([b"a", b"ab", b"b", b"\xff", b""])
RANGES = {"key": KEYS, "range_end": st.sampled_from([b"", b"b", b"\0"])}
LEASES = st.integers(1, 2)
REVISIONS = st.integers(-1, 10)
COMPARISONS = st.lists(st.fixed_dictionaries(RANGES), max_size=1)
OPERATIONS = st.lists(
    st.builds(
        lambda kind, key: {kind: {"key": key}},
        st.sampled_from(["request_put", "request_range", "request_delete_range"]),
        KEYS,
    ),
    max_size=2,
)
CALLS = st.one_of(
    calls("Txn", compare=COMPARISONS, success=OPERATIONS, failure=OPERATIONS),
    calls("HashKV", revision=REVISIONS),
    calls("Put", key=KEYS, prev_kv=st.booleans(), ignore_value=st.booleans()),
    calls("Put", key=KEYS, value=st.binary(max_size=4)),
    calls("Put", key=KEYS, lease=st.just(0) | LEASES),
    calls("DeleteRange", **RANGES, prev_kv=st.booleans()),
    calls("Range", **RANGES, revision=REVISIONS, limit=st.integers(0, 2)),
    calls("Range", **RANGES, keys_only=st.booleans(), count_only=st.booleans()),
    calls("Range", **RANGES, sort_order=st.integers(0, 3), sort_target=st.just("MOD")),
    calls("Compact", revision=REVISIONS, physical=st.just(True)),
    calls("Defragment"),
    calls("LeaseGrant", ID=LEASES, TTL=st.sampled_from([600, 900, 2**40])),
    calls("LeaseKeepAlive", ID=LEASES),
    calls("LeaseRevoke", ID=LEASES),
    calls("Watch", start_revision=REVISIONS),
)


def events_until_now(client, stream):
    """Return the stream's events up to a new put, or why its watch ends."""
    events = []
    for response in stream.responses_until(client.put(b"last")):
        if response.canceled:
            return response.compact_revision, response.cancel_reason
        events += response.events
    return events


def watch(client, start_revision):
    stream = client.watch()
    start_revision = min(start_revision, client.status().header.revision)
    stream.create(key=b"\0", range_end=b"\0", start_revision=start_revision)
    return stream


def respond(client, name, fields):
    if name == "Watch":
        stream = watch(client, fields["start_revision"] or 1)
        return events_until_now(client, stream)
    if name == "LeaseKeepAlive":
        stream = client.keep_alive()
        stream.send(rpc_pb2.LeaseKeepAliveRequest(**fields))
        response = stream.receive()
    else:
        response = client.call(name, **fields)
    revision = response.header.revision
    response.ClearField("header")  # the IDs and the term differ
    return response if name == "Defragment" else (revision, response)


def play(endpoint, history):
    with ApiClient(endpoint) as client:
        live = watch(client, 0)
        assert live.receive().created
        for name, fields in history:
            try:
                yield name, respond(client, name, fields)
            except CallRefused as error:
                yield name, error.refusal
        yield events_until_now(client, live)


@pytest.mark.extended
@settings(max_examples=settings().max_examples // 10)
@given(st.lists(CALLS, min_size=40, max_size=80))
@example([("Put", {"key": b"a", "value": bytes(n)}) for n in (1_500_000, 1_600_000)])
def test_toy_node_and_full_server_return_the_same_responses_and_events(history):
    with TemporaryDirectory() as files, ToyNode(files) as toy, miniet.Server() as full:
        assert list(play(toy.endpoint, history)) == list(play(full.endpoint, history))
