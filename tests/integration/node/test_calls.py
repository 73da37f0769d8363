"""What a ToyNode promises beyond the results of a server."""

import inspect
import re
import sys
from contextlib import suppress
from datetime import timedelta

import pytest

import miniet
import miniet.node.toy_node
from miniet.client import ClientError, CompactedError, EtcdClient
from miniet.pb import rpc_pb2
from tests.support.invariants import check_invariants


@pytest.fixture
def node():
    with miniet.ToyNode() as node:
        yield node


def contents(node):
    histories = {key: node.key_index[key].generations() for key in node.key_index}
    records = {each: node.backend[each] for each in node.backend}
    return list(node.raft_log), histories, records, repr(node)


def test_same_calls_always_produce_the_same_node_contents():
    def run():
        with miniet.ToyNode() as node:
            node.watch("", prefix=True)
            for number in range(30):
                node.put(f"k{number % 7}", "v", lease=node.lease(5 + number % 3))
            node.advance(6)
            return contents(node)

    assert run() == run()


def test_printing_a_node_shows_one_line_per_data_structure(node):
    node.put("key", lease=node.lease(60))
    title, *lines = str(node).splitlines()
    assert title == "ToyNode at revision 2"
    names = ["raft_log", "key_index", "backend", "lease_heap", "watchers"]
    assert [line.split(maxsplit=1) for line in lines] == [
        [name, repr(getattr(node, name))] for name in names
    ]
    assert "0x1 at 60.0 s" in lines[3]


def test_saved_references_to_data_structures_reflect_later_calls(node):
    names = miniet.node.toy_node.STRUCTURES
    structures = [getattr(node, name) for name in names]
    assert list(map(len, structures)) == [1, 0, 0, 0, 0]
    node.watch("key")
    node.put("key", lease=node.lease(60))
    node.compact(node.put("key"))
    node.defragment()
    assert list(map(len, structures)) == [5, 1, 1, 1, 1]


def test_backend_sizes_are_current_after_each_call(node):
    revision = node.put("key", bytes(1_000_000))
    assert node.backend.size_in_use_bytes > 1_000_000
    node.put("key")
    node.compact(revision + 1)
    assert node.backend.size_in_use_bytes < 100_000 < node.backend.size_bytes
    node.defragment()
    assert node.backend.size_bytes < 100_000


def test_advancing_the_clock_expires_all_leases_even_if_they_span_several_batches(node):
    for number in range(1_100):
        node.put(str(number), lease=node.lease(10))
    node.advance(timedelta(seconds=9.999))
    assert len(node.lease_heap) == node.range("", prefix=True).count == 1_100
    node.advance(0.001)
    assert len(node.lease_heap) == node.range("", prefix=True).count == 0


def put_many(node, count):
    for first in range(0, count, 125):
        node.txn(success={f"{first + n:05}": "" for n in range(125)})


def test_store_operations_process_all_keys_even_if_they_span_several_batches(node):
    for _ in range(2):
        put_many(node, 2_500)
    node.delete("02000", "03000")
    node.compact(node.put("last"))
    assert node.key_index.revision_count == len(node.backend) == 2_001
    node.defragment()
    node.restart()
    assert node.key_index.revision_count == len(node.backend) == 2_001
    assert len(node.range("", prefix=True).kvs) == 2_001


def test_watcher_from_an_old_revision_catches_up_before_its_events_are_read(node):
    put_many(node, 6_000)
    events = node.watch("05999", start_revision=2)
    assert node.watchers[0].state.value == "synced"
    assert [event.key for event in events] == [b"05999"]


def test_new_lease_skips_the_ids_that_requests_have_chosen(node):
    for lease in 1, 2:
        grant = rpc_pb2.LeaseGrantRequest(ID=lease, TTL=60)
        node.call("Lease/LeaseGrant", grant, rpc_pb2.LeaseGrantResponse)
    assert node.lease(60) == 3


def test_only_a_txn_that_may_write_enters_the_raft_log(node):
    node.txn(compare={"key": None})
    node.txn(rpc_pb2.TxnRequest(success=[{"request_range": {"key": b"key"}}]))
    assert len(node.raft_log) == 1
    assert not node.txn(compare={"key": "old"}, success={"key": bytes(999)}).succeeded
    assert (node.revision(), len(node.raft_log[1].data) > 999) == (1, True)


def test_restart_restores_all_leases_even_if_they_span_several_batches(node):
    leases = [node.lease(10) for _ in range(1_100)]
    node.restart()
    assert sorted(node.lease_heap) == leases


def test_advancing_the_clock_by_tenths_of_a_second_expires_a_lease_on_time(node):
    node.put("key", lease=node.lease(10))
    for _ in range(100):
        assert node.get("key") is not None
        node.advance(0.1)
    assert node.get("key") is None


@pytest.mark.parametrize(("setting", "kept"), [(10, 10), (100, 100), (0, 101)])
def test_truncation_keeps_the_catchup_entries(setting, kept):
    with miniet.ToyNode(snapshot_catchup_entries=setting) as node:
        for _ in range(99):
            node.put("key")
        assert len(node.raft_log) == 100
        with pytest.raises(ClientError):  # a failed request counts, too
            node.revoke(7)
        assert (len(node.raft_log), node.raft_log[-1].index) == (kept, 101)


def test_code_change_suggested_in_a_comment_limits_the_raft_log_size_in_bytes():
    source = inspect.getsource(miniet.node.toy_node)
    hints = re.search(r"snapshot if (.*),\n.* be (.*)\.", source).groups()
    replaced = (
        "applied >= rule.next_snapshot(self._position)",
        "applied - rule.catchup_entries",
    )
    for old, hint in zip(replaced, hints, strict=True):
        source = source.replace(old, hint.replace("limit", "35_000"))
    module = {}
    exec(source, module)
    with module["ToyNode"]() as node:
        for _ in range(20):
            node.put("key", bytes(10_000))
        assert len(node.raft_log) == 3


@pytest.mark.parametrize(
    ("settings", "before", "after"),
    [
        ({"emulate": "3.4.9"}, 1, 1),
        ({"emulate": "3.5", "snapshot_count": 0}, 1, 1),
        ({"emulate": "3.5", "snapshot_count": 119}, 231, 241),
        ({"snapshot_count": 59}, 231, 241),
        ({"snapshot_count": 139}, 232, 232),  # etcd would reload 141 to 231 too
        ({}, 193, 193),
    ],
)
def test_snapshot_settings_determine_the_first_log_index_before_and_after_a_restart(
    settings, before, after
):
    with miniet.ToyNode(snapshot_catchup_entries=10, **settings) as node:
        for _ in range(249):
            node.put("key")
        assert node.raft_log[0].index == before
        node.restart()
        assert [each.index for each in node.raft_log] == [*range(after, 252)]
        assert [each.term for each in node.raft_log[-2:]] == [1, 2]


def test_restart_rebuilds_keys_and_leases_and_ends_watchers(node):
    kept, revoked = node.lease(10), node.lease(60)
    node.revoke(revoked)
    events = node.watch("key")
    node.put("key", lease=kept)
    node.advance(9)

    node.restart()

    assert list(node.lease_heap) == [kept]
    assert (len(node.watchers), node.watchers.statistics().held_event_count) == (0, 0)
    with pytest.raises(ClientError, match="restart") as error, events:
        next(events)
    assert error.value.code == "UNAVAILABLE"
    node.advance(10.5)
    assert list(node.key_index["key"]) == [(2, 0)]
    node.advance(0.5)
    assert list(node.key_index["key"]) == list(node.backend) == [(2, 0), (3, 0)]
    assert len(node.lease_heap) == 0


# ---- watchers


def revisions(events):
    return [event.revision for event in events]


def test_iterating_a_watch_yields_the_pending_events_and_stops(node):
    events = node.watch("/", prefix=True)
    assert list(events) == []
    node.txn(success={"/a": "1", "/b": "2", "other": "3"})
    assert next(events) == ("PUT", b"/a", b"1", 2)
    node.delete("/a")
    assert list(events) == [("PUT", b"/b", b"2", 2), ("DELETE", b"/a", b"", 3)]
    assert next(events, None) is None


def test_unread_watcher_becomes_a_victim_and_loses_nothing(node):
    slow, fast = node.watch("key"), node.watch("key")
    written = []
    for _ in range(1_300):  # more than one batch of history
        written.append(node.put("key"))
        assert revisions(fast) == written[-1:]
    assert [each.state.value for each in node.watchers] == ["victim", "synced"]
    assert node.watchers.statistics().held_event_count == 129
    assert revisions(slow) == written
    assert node.watchers[0].state.value == "synced"
    check_invariants(node.watchers)


def test_compaction_ends_a_slow_watcher_after_its_queued_events(node):
    events = node.watch("key")
    written = [node.put("key") for _ in range(200)]
    node.compact(written[-1])
    assert [next(events).revision for _ in range(129)] == written[:129]
    for _ in range(2):
        with pytest.raises(CompactedError) as error:
            next(events)
        assert error.value.compact_revision == written[-1]


def test_cancelling_a_watch_frees_a_very_large_batch_of_unread_events(node):
    put_many(node, 20_000)
    with node.watch("", prefix=True) as events:
        node.delete("", prefix=True)
        assert node.watchers.statistics().held_event_count == 20_000
    assert (len(node.watchers), node.watchers.statistics().held_event_count) == (0, 0)
    events.cancel()
    with pytest.raises(ClientError, match="cancelled"):
        next(events)


# ---- errors


def range_as(node, method):
    return node.call(method, rpc_pb2.RangeRequest(key=b"k"), rpc_pb2.RangeResponse)


def nested_txn(depth):
    request = inner = rpc_pb2.TxnRequest()
    for _ in range(depth):
        inner = inner.success.add().request_txn
    inner.success.add().request_put.key = b"k"
    return request


@pytest.mark.parametrize(
    ("call", "kind", "text"),
    [
        (lambda n: n.put("k", 5), TypeError, "str or bytes"),
        (lambda n: n.put(None), TypeError, "str or bytes"),
        (lambda n: n.put(""), ClientError, "key is not provided"),
        (lambda n: n.put("k", bytes(1_572_850)), ClientError, "too large"),
        (lambda n: n.put("k", bytes(5 << 20)), ClientError, "too large"),
        (lambda n: n.txn({"k": "v"}), TypeError, "success="),
        (lambda n: n.txn(success=[("k", "v")]), TypeError, "mappings"),
        (lambda n: n.txn(success={"k": "v", "": "v"}), ClientError, "not provided"),
        (lambda n: n.range("k", limits=1), ValueError, "limits"),
        (lambda n: n.watch(5), TypeError, "str or bytes"),
        (lambda n: n.watch("k", start_revision="1"), TypeError, "int"),
        (lambda n: n.watch("k", start_revision=-1), ClientError, "compacted"),
        (lambda n: n.advance(-1), ValueError, "at least 0"),
        (lambda n: n.advance(float("nan")), ValueError, "finite"),
        (lambda n: n.txn(nested_txn(60)), ClientError, "nested more than 49"),
        (lambda n: n.txn(nested_txn(0), lease=1), TypeError, "lease"),
        (lambda n: n.defrag(), AttributeError, "object has no attribute 'defrag'$"),
        (lambda n: type(n)(emulates="3.4"), TypeError, "unexpected.*'emulates'$"),
        (lambda n: n.watch([]), NotImplementedError, "Server"),
        (lambda n: range_as(n, "KV/RangeStream"), NotImplementedError, "RangeStream"),
        (lambda n: range_as(n, "KV/Ranges"), NotImplementedError, "no method 'KV/Ran"),
        (lambda n: n.no_space(), AttributeError, "'no_space'.*Server"),
        (lambda n: type(n)(data_dir="data"), TypeError, "data_dir.*Server"),
        (lambda n: type(n)(emulate="3.3"), ValueError, "emulate.*'3.4'"),
        (lambda n: type(n)(emulate=3.6), ValueError, "emulate.*'3.6'"),
        (lambda n: type(n)(snapshot_count="9"), ValueError, "snapshot_count"),
        (lambda n: type(n)(snapshot_catchup_entries=-1), ValueError, "catchup"),
    ],
)
def test_bad_call_gets_a_clear_error_and_changes_nothing(node, call, kind, text):
    node.put("k", "v", lease=node.lease(2))
    before = contents(node)
    with pytest.raises(kind, match=text):
        call(node)
    assert contents(node) == before
    assert node.put("k") == 3


@pytest.mark.parametrize(
    "call",
    [
        lambda node, events: node.put("k"),
        lambda node, events: node.get("k"),
        lambda node, events: node.watch("k"),
        lambda node, events: node.advance(1),
        lambda node, events: node.memory(),
        lambda node, events: node.restart(),
        lambda node, events: node.__enter__(),
        lambda node, events: next(events),
    ],
)
def test_call_on_a_closed_node_raises(node, call):
    with node.watch("k") as events:
        node.put("k")
        node.close()
        with pytest.raises(ClientError, match="closed"):
            call(node, events)
    assert (len(node.raft_log), list(node.key_index["k"])) == (2, [(2, 0)])
    assert str(node).startswith("ToyNode at revision 2, closed")


@pytest.mark.patching
def test_error_for_a_full_lmdb_map_mentions_the_virtual_memory_ulimit(monkeypatch):
    monkeypatch.setattr("miniet.backend.temporary.can_map", lambda size_bytes: False)
    with miniet.ToyNode() as node, pytest.raises(miniet.DataError, match="ulimit -v"):
        [node.put("key", bytes(1 << 20)) for _ in range(17)]


def test_error_suggests_the_server_class_for_each_feature_that_toy_node_lacks(
    node, etcd
):
    def public(*objects):
        return {name for each in objects for name in dir(each) if name[0] != "_"}

    with etcd.client().watch("k") as stream, node.watch("k") as events:
        assert node._only_on_server == public(etcd, etcd.client()) - public(node)
        assert events._only_on_server == public(stream) - public(events)
        with pytest.raises(AttributeError, match=r"'receive'.*Server"):
            events.receive()
    arguments = inspect.signature(miniet.Server).parameters.keys()
    for name in arguments - {"emulate", "settings"} | {"quota_backend_bytes"}:
        with pytest.raises(TypeError, match=f"{name}; use miniet.Server"):
            miniet.ToyNode(**{name: None})


@pytest.mark.traced  # it follows Python's frames
@pytest.mark.parametrize("call_count", range(10, 200, 20))
def test_interrupted_write_is_never_half_visible(node, call_count):
    calls = iter(range(call_count))

    def interrupt(frame, event, _):
        if event == "call" and next(calls, None) is None:
            raise KeyboardInterrupt

    with suppress(KeyboardInterrupt):
        sys.setprofile(interrupt)
        while True:
            node.put("key", "old")
    assert str(node).startswith("ToyNode")
    try:
        node.put("key", "new")
        check_invariants(node.store)
        outcome = node.get("key")
    except RuntimeError as error:
        outcome = str(error)
    assert outcome in (b"new", "an earlier call was interrupted; create a new toy node")


def test_signatures_match_the_client_and_the_server():
    def parameters(function):
        found = inspect.signature(function).parameters.values()
        return {each.name: each.default for each in found}

    assert parameters(miniet.ToyNode.advance) == parameters(miniet.Server.advance)
    ours, theirs = parameters(miniet.ToyNode.watch), parameters(EtcdClient.watch)
    assert ours.keys() == theirs.keys() - {"creates"}
    assert all(ours[name] == theirs[name] for name in ("prefix", "start_revision"))
