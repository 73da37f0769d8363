"""`Server.inspect` and `Server.hold`."""

import asyncio
import json
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import miniet
from miniet.client import ClientError
from miniet.client.slow import SlowClient
from miniet.client.watch import watcher_of
from miniet.common.units import KIB, MIB
from miniet.memory.components import Component
from miniet.memory.inspection import live_store
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.pb import rpc_pb2
from tests.support.proc import needs_proc
from tests.support.served import wait_until


@pytest.fixture(scope="module")
def process():
    """Use only the thread mode; a cluster member below covers the process mode."""
    return False


def holders(inspection):
    return [(each.structure, each.what) for each in inspection.holders]


def test_raft_log_keeps_old_values_after_compaction_and_defragmentation(frozen):
    client = frozen.client()
    client.put("foo", bytes(MIB))
    client.put("foo", bytes(MIB))
    client.delete("foo")
    revision = client.put("foo", "1", lease=client.grant(30))
    assert holders(frozen.inspect("foo")) == [
        ("raft_log", "3 copies, 1 delete"),
        ("index", "4 revisions"),
        ("backend", "3 old revisions"),
        ("backend", "1 current value"),
        ("leases", "1 attached key"),
    ]
    client.compact(revision)
    assert frozen.inspect().backend.free_bytes > 2 * MIB
    client.defragment()
    found = frozen.inspect("foo")
    assert found.backend.free_bytes < MIB
    assert found.backend.size.etcd_bytes < 3 * MIB
    assert {each.structure for each in found.holders if each.size_bytes > MIB} == {
        "raft_log"
    }
    assert [each.revision for each in found.raft_log.entries] == [2, 3, 4, 5]


@pytest.mark.extended
@pytest.mark.parametrize(("release", "count"), [("3.4", 30), ("3.6", 10_000)])
def test_raft_log_drops_an_entry_after_the_number_of_writes_that_inspect_predicts(
    release, count
):
    settings = {"snapshot_count": count, "snapshot_catchup_entries": 45}
    with miniet.Server(emulate=release, **settings) as etcd:
        etcd.client().put("foo", "bar")
        predicted = int(etcd.inspect("foo").holders[0].freed_by.split()[-2])
        for _ in range(predicted - 1):
            etcd.client().put("other")
        assert etcd.inspect("foo").raft_log.entries
        etcd.client().put("other")
        wait_until(lambda: not etcd.inspect("foo").raft_log.entries, "the truncation")


def test_inspect_shows_no_revision_for_raft_entries_replayed_from_the_wal(tmp_path):
    etcd = miniet.Server(tmp_path)
    with etcd:
        etcd.client().put("foo", "1")
    with etcd:
        etcd.client().put("foo", "2")
        assert [e.revision for e in etcd.inspect("foo").raft_log.entries] == [None, 3]


def test_inspect_lists_the_same_files_for_a_live_server_and_its_data_directory(
    tmp_path, frozen
):
    data, wal = tmp_path / "data", tmp_path / "log"
    with miniet.Server(data, wal_dir=str(wal), snapshot_count=5) as etcd:
        etcd.client().put_all([(b"foo", b"x")] * 20, in_flight=1)
        (data / "member/snap/\x1b[2J.snap.db").write_bytes(bytes(7))
        with etcd.hold("commit"):  # so that the file does not grow in between
            live = etcd.inspect("foo", limit=1)
            everything = str(etcd.inspect())
            files = inspect_files(data, Selection.of(None, False, 1), wal_dir=wal)
    assert live.disk.segments == files.disk.segments
    assert live.disk.db_bytes == files.disk.db_bytes > 0
    assert live.disk.segments.size_bytes == 64_000_000
    assert live.disk.raft_snapshots.omitted_count > 0
    text = str(live)
    assert r"snap/\x1b[2J.snap.db" in everything
    assert f"raft snapshot at {live.disk.raft_snapshots.files[0].index}" in text
    assert "current, version 20, create_revision 2" in text
    assert all(line.isprintable() and len(line) <= 80 for line in text.splitlines())
    assert miniet.Inspection.from_json(live.to_json()) == live
    assert frozen.inspect().disk is None


def test_inspect_omits_a_puts_revision_if_many_lease_grants_follow_it(frozen):
    client = frozen.client()
    client.put("foo")
    client.grant_all(60, range(1, 301))
    client.put("foo")
    client.grant(60)
    assert [e.revision for e in frozen.inspect("foo").raft_log.entries] == [None, 3]


@needs_proc
def test_inspect_does_not_make_large_values_resident(frozen):
    with frozen.hold("commit"):
        frozen.load({f"large/{n}": bytes(MIB) for n in range(20)})
    found = frozen.inspect("large/", prefix=True, limit=20)
    assert [each.value_bytes for each in found.backend.records] == [MIB] * 20
    assert frozen.inspect().backend.resident_bytes < 5 * MIB


@pytest.mark.parametrize("process", ["thread"], indirect=True)  # it patches the server
def test_inspect_estimates_the_size_of_many_backend_records_from_a_sample(
    frozen, monkeypatch
):
    for first in range(0, 3_000, 100):
        pairs = ((b"k%04d" % n, bytes(n % 7 * 100)) for n in range(first, first + 100))
        frozen.client().put_together(pairs)
    with frozen.hold("commit"):
        exact = frozen.inspect("k", prefix=True).holders[-1]
        monkeypatch.setattr(live_store, "SAMPLED_FROM", 400)
        found = frozen.inspect("k", prefix=True)
    sampled = found.holders[-1]
    assert (exact.is_estimate, sampled.is_estimate) == (False, True)
    assert exact.count == sampled.count == 3_000
    assert exact.size_bytes == pytest.approx(3_000 * (300 + 16), rel=0.01)
    assert sampled.size_bytes == pytest.approx(exact.size_bytes, rel=0.05)
    assert f"~{round(sampled.size_bytes / KIB, -1):.0f} KiB" in str(found)


def test_revoked_lease_stays_in_the_expiry_queue_until_it_reaches_the_front(frozen):
    client = frozen.client()
    client.revoke(client.grant(90, lease=3))
    frozen.advance(0)
    client.grant(30, lease=2)
    client.revoke(client.grant(60, lease=1))
    frozen.advance(10)
    shown = frozen.inspect().leases.leases
    assert [(int(e.id), e.expires_in_s, e.is_revoked) for e in shown] == [
        (2, 20, False),
        (1, 50, True),
    ]
    assert "1 lease, 1 revoked" in str(frozen.inspect())


def test_inspect_shows_queued_events_for_a_watch_client_that_does_not_read(frozen):
    with SlowClient(frozen.endpoint) as slow, slow.watch("/jobs/", prefix=True):
        for _ in range(300):
            frozen.client().put("/jobs/1", bytes(16 * KIB))
        found = frozen.inspect("/jobs/1")
    (watcher,) = found.watchers.watchers
    assert (watcher.key, watcher.is_prefix, watcher.state) == ("/jobs/", True, "victim")
    assert watcher.queued_count == watcher.queue_limit == 128
    assert holders(found)[-1] == ("watchers", f"{watcher.event_count} waiting events")


@pytest.mark.extended
def test_estimate_of_etcds_watcher_memory_includes_all_undelivered_events(frozen):
    """Measured on 3.6.14 with 900 values of 128 KiB: from 20 to 116 MiB."""

    def sizes():
        size = frozen.inspect().watchers.size
        return round(size.miniet_bytes / MIB), round(size.etcd_bytes / MIB)

    with SlowClient(frozen.endpoint) as slow, slow.watch("job") as events:
        for count, size in ((129, 100 * KIB), (150, MIB)):
            frozen.client().put_all([(b"job", bytes(size))] * count)
        stalled, in_etcd = sizes()
        assert in_etcd == pytest.approx(stalled, abs=2)
        # gRPC renews its window irregularly: two reads free two to four places in the
        # queue. The victim's batch takes one, and each other gets a pass of 16 MiB.
        for _ in range(2):
            next(events)
        wait_until(lambda: sizes()[0] > stalled + 4, "the first pass over the backlog")
        in_miniet, in_etcd = sizes()
    assert in_miniet < stalled + 100
    assert in_etcd == pytest.approx(stalled + 150, rel=0.2)


def test_no_output_format_contains_values(frozen):
    frozen.client().txn(compare={"a": "secret"}, failure={"a": "secret"})
    frozen.client().put("a", "secret")
    found = frozen.inspect("a")
    document = json.dumps(found.to_json())
    for form in (str(found), found._repr_html_(), document, str(pickle.dumps(found))):
        assert "secret" not in form
    assert miniet.Inspection.from_json(json.loads(document)) == found
    assert pickle.loads(pickle.dumps(found)) == found


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"key": ""}, ValueError, "the key is empty"),
        ({"key": 5}, TypeError, "str or bytes"),
        ({"prefix": True}, ValueError, "a prefix needs a key"),
        ({"prefix": "/a/"}, TypeError, "pass the prefix itself as the key"),
        ({"limit": 0}, ValueError, "limit must be 1 to 1,000"),
        ({"limit": 1_001}, ValueError, "limit must be 1 to 1,000"),
    ],
)
def test_invalid_arguments_are_rejected(frozen, arguments, error, message):
    with pytest.raises(error, match=message):
        frozen.inspect(**arguments)


def test_inspect_rpc_requires_the_root_user_and_a_limit_of_at_most_1000():
    with miniet.Server(users={"alice": "password"}) as etcd:
        etcd.client().put("foo")
        assert etcd.client().inspect("foo").index.keys[0].key == "foo"
        with pytest.raises(ClientError, match="limit must be 1 to 1,000"):
            etcd.client().inspect(limit=5_000)
        # A user without any role.
        etcd.client().call(
            "Auth/UserAdd",
            rpc_pb2.AuthUserAddRequest(name="bob", password="password"),
            rpc_pb2.AuthUserAddResponse,
        )
        with pytest.raises(ClientError, match="permission denied"):
            etcd.client("bob", "password").inspect()
        with pytest.raises(ClientError, match="user name is empty"):
            etcd.client("").inspect()


@pytest.mark.extended
@pytest.mark.traced
def test_estimated_sizes_agree_with_tracemalloc():
    with miniet.Server(clock="frozen", memory_trace=True) as etcd:
        client, empty = etcd.client(), etcd.capture().traced.bytes_by_component
        leases = client.grant_all(600, range(1 << 40, (1 << 40) + 300))
        client.attach_all(
            (lease, [(b"/pods/%d/%d" % (lease, n), bytes(50)) for n in range(5)])
            for lease in leases
        )
        with client.watch(watcher_of(b"/nodes/%d" % n) for n in range(300)):
            wait_until(
                lambda: etcd.statistics().watch.watcher_count == 300, "the watchers"
            )
            traced, found = etcd.capture().traced.bytes_by_component, etcd.inspect()
    structures = {
        Component.RAFT: found.raft_log,
        Component.MVCC: found.index,
        Component.LEASE: found.leases,
        Component.WATCH: found.watchers,
    }
    estimated = {name: each.size.miniet_bytes for name, each in structures.items()}
    grown = {name: traced[name] - empty[name] for name in structures}
    assert estimated == pytest.approx(grown, rel=0.25)


# ---- hold


def where(inspection):
    """Return the stage of each log entry, and whether each record is committed."""
    return (
        [each.stage for each in inspection.raft_log.entries],
        [each.is_committed for each in inspection.backend.records],
    )


def test_hold_method_can_pause_a_put_at_each_stage_of_the_write_path(tmp_path):
    with miniet.Server(tmp_path) as etcd:
        with etcd.hold("commit"):
            with etcd.hold("apply"):
                with etcd.hold("wal") as held:
                    written = etcd.statistics().wal
                    held.put("foo", "bar")
                    assert where(etcd.inspect("foo")) == (["unstable"], [])
                    assert etcd.statistics().wal == written
                assert where(etcd.inspect("foo")) == (["committed"], [])
                assert not etcd.client().range("foo", serializable=True).kvs
            assert where(etcd.inspect("foo")) == (["applied"], [False])
            assert etcd.client().get("foo") == b"bar"
        assert where(etcd.inspect("foo")) == (["applied"], [True])


@pytest.mark.parametrize("stage", ["wal", "apply"])
def test_put_paused_by_the_hold_method_gets_its_response_once_resumed(frozen, stage):
    with ThreadPoolExecutor(1) as pool:
        with frozen.hold(stage):
            put = pool.submit(frozen.client().put, "foo", "bar")
            wait_until(lambda: frozen.inspect("foo").raft_log.entries, "the entry")
            assert not put.done()
        assert put.result() == 2


def test_defragmentation_does_not_resume_writes_paused_by_the_hold_method(frozen):
    with frozen.hold("apply") as held:
        held.put("foo")
        frozen.client().defragment()
        held.put("foo")
        assert where(frozen.inspect("foo")) == (["committed"] * 2, [])
    assert frozen.inspect().revision == 3


def test_nested_with_blocks_of_the_hold_method_can_exit_in_any_order(frozen):
    with ExitStack() as apply:
        held = apply.enter_context(frozen.hold("apply"))
        held.put("foo")
        with frozen.hold("wal"):
            held.put("foo")
            apply.close()
    assert where(frozen.inspect("foo"))[0] == ["applied"] * 2


def test_server_can_be_reset_or_stopped_while_writes_are_paused():
    with miniet.Server() as etcd:
        with etcd.hold("wal") as held:
            held.put("foo")
            etcd.reset()
            assert etcd.client().put("bar") == 2
        with etcd.hold("apply") as held:
            held.put("foo")
            etcd.stop()


def test_hold_method_rejects_invalid_arguments_and_puts_after_it_has_exited(frozen):
    with pytest.raises(ValueError, match='"wal", "apply" or "commit"'):
        frozen.hold("disk").__enter__()
    with frozen.hold("wal") as held, pytest.raises(miniet.RequestError, match="key"):
        held.put("")
    with pytest.raises(RuntimeError, match="this hold has ended"):
        held.put("foo")


@pytest.mark.parametrize("stage", ["wal", "apply"])
def test_hold_method_raises_on_exit_if_a_put_that_it_paused_then_fails(frozen, stage):
    with ExitStack() as block:
        held = block.enter_context(frozen.hold(stage))
        held.put("foo", lease=404)
        held.put("bar")
        with frozen.hold("commit"):
            pass
        with pytest.raises(miniet.RequestError, match="lease not found"):
            block.close()
    with frozen.hold(stage) as held:
        held.put("baz")
    assert frozen.inspect().revision == 3


def test_hold_method_does_not_mask_the_users_exception_with_a_failed_put(frozen):
    with pytest.raises(KeyError), frozen.hold("apply") as held:  # noqa: PT012
        held.put("foo", lease=404)
        raise KeyError
    with frozen.hold("apply"):
        pass


@pytest.mark.extended
def test_hold_method_pauses_writes_on_a_follower_in_another_process():
    with miniet.Cluster(3) as cluster:
        leader = cluster.leader
        follower = next(each for each in cluster.members if each is not leader)
        with follower.hold("apply") as held:
            held.put("foo", lease=leader.client().grant(600))
            wait_until(lambda: leader.client().get("foo") == b"", "the put")
            assert not follower.inspect("foo").index.keys
        wait_until(lambda: follower.inspect("foo").index.keys, "the apply")
        (lease,) = follower.inspect().leases.leases
        assert (lease.keys, lease.expires_in_s) == (("foo",), None)

        follower.kill()
        leader.client().put("bar")
        log = leader.inspect().raft_log
        assert (log.role, log.term) == ("leader", leader.client().status().raftTerm)
        behind = {
            each.name: log.last_index - each.match_index for each in log.followers
        }
        (other,) = set(cluster.members) - {leader, follower}
        assert (behind[other.name], behind[follower.name] > 0) == (0, True)
        assert f"follower {other.name}: has entry {log.last_index}, 0 behind" in str(
            log
        )
        log = other.inspect().raft_log
        assert (log.role, log.followers) == ("follower", ())


def test_active_alarm_is_shown(frozen):
    with frozen.no_space():
        assert "The NOSPACE alarm is active." in str(frozen.inspect())
    assert frozen.inspect().alarms == ()


def test_tombstone_that_survives_a_compaction_is_explained(frozen):
    frozen.load({"foo": "1"})
    frozen.delete("foo")
    frozen.client().compact(3)
    (note,) = frozen.inspect().notes
    assert "kept the tombstone at revision 3" in note
    frozen.client().compact(frozen.client().put("bar"))
    assert frozen.inspect("foo").index.keys == frozen.inspect().notes == ()


def test_async_server_supports_the_hold_and_inspect_methods():
    async def main():
        async with miniet.AsyncServer() as etcd, etcd.hold("wal") as held:
            await held.put("foo", "bar")
            return await etcd.inspect("foo")

    assert where(asyncio.run(main())) == (["unstable"], [])


@pytest.mark.traced
def test_compacted_watchers_are_counted_until_their_stream_closes(frozen):
    frozen.load(dict.fromkeys("abc", ""))
    frozen.compact()
    retries = [watcher_of(b"a", start_revision=2)] * 100
    with ExitStack() as streams:
        with frozen.trace_memory() as trace:
            streams.enter_context(frozen.client().watch(retries))
            wait_until(lambda: frozen.statistics().watch.compacted_count == 100, "all")
        assert "+100 watchers" in repr(trace)
        assert "compacted: 100 watchers" in repr(frozen.inspect().watchers)
        assert frozen.statistics().watch.watcher_count == 0
    wait_until(lambda: frozen.statistics().watch.open_count == 0, "they are freed")
    assert "compacted" not in repr(frozen.inspect().watchers)
