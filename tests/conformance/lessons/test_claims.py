"""Statements about etcd that a replay of the lessons does not show.

They are from the lessons, docs/internals.md and the "Who holds" lines. These cannot be
observed from outside, and rest on the source of etcd v3.6.14:

- An entry is first in `unstable`, then in `MemoryStorage`: raft/log_unstable.go, and
  `raftNode.start` in server/etcdserver/raft.go.
- A follower is never served from the WAL: `maybeSendAppend` in raft/raft.go reads only
  `raftLog`, and sends a snapshot on `ErrCompacted`.
- Truncation copies the rest to a new array: `MemoryStorage.Compact`, raft/storage.go.
- The treeIndex is a B-tree of keyIndexes; a tombstone starts an empty generation, and a
  compaction only re-slices: server/storage/mvcc/index.go and key_index.go.
- The backend commits every 100 ms or 10,000 writes: `defaultBatchInterval` and
  `defaultBatchLimit`, server/storage/backend/backend.go.
- The leader checks the top of a heap of leases every 500 ms; a revoked lease stays
  until it is at the top: `runLoop` and `expireExists`, server/lease/lessor.go.
- Victims are retried every 10 ms: `syncVictimsLoop`, mvcc/watchable_store.go.
- Go collects at least every two minutes: `forcegcperiod`, runtime/proc.go.
- A defragmentation blocks reads and writes: `defrag` takes both locks, backend.go.
- Leases are checkpointed every 5 minutes: `defaultLeaseCheckpointInterval`, lessor.go.
- Kubernetes compacts every five minutes: kube-apiserver's `--etcd-compaction-interval`.
- The kernel reclaims clean file pages before an OOM kill: Linux, mm/vmscan.c.
"""

import resource
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from miniet.client import ClientError
from miniet.client.errors import CompactedError
from miniet.client.slow import SlowClient
from miniet.common.units import KIB, MIB
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.selection import Selection
from miniet.memory.process import read_process
from miniet.pb.rpc_pb2 import (
    AuthUserAddRequest,
    AuthUserAddResponse,
    HashRequest,
    HashResponse,
)
from miniet.releases import CURRENT, DEFAULT_RELEASE, release_of
from miniet.tools.explore import actions
from miniet.tools.explore.fields import Fields
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.projection import project
from tests.conformance.lessons.playing import GC_TRACE, measure
from tests.conformance.lessons.replay import EtcdSandbox, metric, untraced_explorer
from tests.support.binaries import find_binary
from tests.support.go_heap import EXACT_PROFILE, live_heap, sampling_error
from tests.support.served import wait_until

pytestmark = pytest.mark.etcd
SLOW_WATCHERS = "etcd_debugging_mvcc_slow_watcher_total"
PENDING_EVENTS = "etcd_debugging_mvcc_pending_events_total"


@pytest.fixture(
    params=[
        pytest.param(
            each,
            marks=pytest.mark.extended if each == DEFAULT_RELEASE else pytest.mark.slow,
        )
        for each in CURRENT
    ]
)
def release(request):
    return request.param


@contextmanager
def running(release, *flags, size=1, environment=EXACT_PROFILE, **options):
    """Real etcds with the explorer's flags, which `flags` override."""
    binary = find_binary("etcd", release) or pytest.skip(f"no etcd {release}")
    etcds = EtcdSandbox(binary, flags=flags, environment=environment, **options)
    try:
        etcds.start(size)
        yield etcds
    finally:
        etcds.stop()


def heap(member):
    return live_heap(f"http://{member.endpoint}")


def files(member, key=None):
    return inspect_files(member.data_dir, Selection.of(key, False, 20))


def put(client, key, size, count):
    client.put_all([(key, bytes(size))] * count, in_flight=1)


def test_put_survives_a_crash_only_after_it_reaches_the_wal(release):
    with running(release, "--backend-batch-interval=1h") as etcds:
        member = etcds.leader
        # No file may grow, so etcd dies as it writes the entry to the WAL.
        resource.prlimit(member.pid, resource.RLIMIT_FSIZE, (0, 0))
        with pytest.raises(ClientError):
            member.client().put("one", bytes(64 * KIB))
        member.kill()
        member.start()
        assert member.client().get("one") is None

        # Before and after the apply, the files are the same: only the WAL has the put.
        revision = member.client().put("two", "value")
        member.kill()
        found = files(member, "two")
        assert (len(found.raft_log.entries), found.backend.records) == (1, ())
        member.start()
        (pair,) = member.client().range("two").kvs
        assert (pair.value, pair.mod_revision) == (b"value", revision)


def test_large_values_do_not_trigger_an_early_backend_commit(release):
    commits = "etcd_disk_backend_commit_duration_seconds_count"
    flags = "--backend-batch-interval=1h", "--snapshot-count=1000"  # snapshots commit
    with running(release, *flags) as etcds:
        before = metric(etcds.leader, commits)
        put(etcds.client, b"foo", MIB, 12)
        assert metric(etcds.leader, commits) == before


def test_restart_resets_a_lease_ttl_and_lease_expiry_appends_a_raft_entry(release):
    with running(release) as etcds:
        member, client = etcds.leader, etcds.client
        client.put("lock", lease=(lease := client.grant(60)))
        client.put("job", lease=client.grant(2))
        last_index = client.status().raftIndex
        client.keep_alive(lease)
        with client.watch("job") as events:
            assert next(events).type == "DELETE"
        assert client.status().raftIndex == last_index + 1  # the revoke, no keep-alive
        assert client.ttl(lease) < 60
        member.kill()
        killed_s = time.monotonic()
        member.start()
        assert member.client().ttl(lease) >= 60 - (time.monotonic() - killed_s)


def test_restart_resets_a_short_ttl_even_with_lease_checkpoints(release):
    flag = "--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true"
    if release == "3.4":
        pytest.skip("etcd 3.4.23 panics at startup with lease checkpoints")
    if release == "3.5":
        flag = "--experimental-enable-lease-checkpoint"
    with running(release, flag) as etcds:
        member, lease = etcds.leader, etcds.client.grant(60)
        wait_until(lambda: member.client().ttl(lease) < 58, "the lease to age")
        member.kill()
        member.start()
        assert member.client().ttl(lease) >= 59


def disk_usage(member):
    return sum(512 * path.stat().st_blocks for path in member.data_dir.rglob("*"))


def test_etcd_files_match_the_backend_lesson(release):
    """Empty, compacted, defragmented, and after a raft snapshot."""
    with untraced_explorer(release) as explorer:
        explorer.act({"action": "lesson", "lesson": "backend"})
        pages = [explorer.act({"action": "next"}) for _ in LESSONS["backend"].steps]
    # Each periodic commit between the puts would copy the last values.
    with running(release, "--backend-batch-interval=1h") as etcds:
        member = etcds.leader
        for step, page in zip(LESSONS["backend"].steps, pages, strict=True):
            for action in step.actions:
                actions.run(etcds, Fields(action))
            if step.focus != "disk":
                continue
            wait_until(lambda: files(member).disk.spare_segments.files, "the .tmp file")
            etcds.client.call(
                "Maintenance/Hash", HashRequest(), HashResponse
            )  # commits
            found, status = files(member), etcds.client.status()
            disk, backend = found.disk, found.backend
            assert backend.in_use_bytes + backend.free_bytes == status.dbSize
            assert disk.segments.size_bytes == disk.spare_segments.size_bytes == 64e6
            assert disk_usage(member) == pytest.approx(
                128e6 + status.dbSize, abs=2 * MIB
            )
            assert status.dbSize <= disk.db_bytes <= status.dbSize + 17 * MIB
            if release != DEFAULT_RELEASE:
                continue
            shown, own = page["members"][0]["etcd_files"], page["inspection"]
            assert shown["reported_bytes"] == pytest.approx(status.dbSize, abs=5 * MIB)
            assert shown["db_bytes"] == pytest.approx(disk.db_bytes, abs=2 * MIB)
            # etcd 3.4 still counts the pages that a compaction has just freed.
            for in_use in (own["backend"]["in_use_bytes"], backend.in_use_bytes):
                assert in_use == pytest.approx(status.dbSizeInUse, abs=MIB / 4)
        assert disk.raft_snapshots.files[-1].index >= 13
        (wal,) = member.data_dir.glob("member/wal/*.wal")
        with wal.open("rb") as file:
            assert file.read(5 * MIB).count(b"foo") >= 4


def test_snap_file_has_the_members_and_db_has_the_data(release):
    with running(release) as etcds:
        member, client = etcds.leader, etcds.client
        client.put("some-key", b"some-value" * 50_000, lease=client.grant(600))
        add = AuthUserAddRequest(name="some-user", password="x")
        client.call("Auth/UserAdd", add, AuthUserAddResponse)
        put(client, b"bar", 1, 12)
        wait_until(lambda: files(member).disk.raft_snapshots.files, "a .snap file")
        client.defragment()  # commits
        snap = max(member.data_dir.glob("member/snap/*.snap")).read_bytes()
        db = (member.data_dir / "member/snap/db").read_bytes()
        for text in (b"some-key", b"some-value", b"some-user"):
            assert (text in snap, text in db) == (False, True)
        assert files(member).leases.lease_count == 1
        assert len(snap) < 16 * KIB
        assert member.name.encode() in snap


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("version", CURRENT)
def test_etcd_purges_the_wal_to_five_segments_only_after_a_raft_snapshot(version):
    def segment_count():
        return len([*member.data_dir.glob("member/wal/*.wal")])

    with running(version, "--snapshot-count=500", environment=None) as etcds:
        member, client = etcds.leader, etcds.client
        while segment_count() < 6:  # the WAL gets both branches, and the backend none
            client.txn(compare={"a": "b"}, success={"foo": bytes(MIB)})
        time.sleep(32)
        assert segment_count() == 6
        put(client, b"bar", 1, 500)
        wait_until(lambda: segment_count() == 5, "the purge", 45)
        assert disk_usage(member) > 384e6


def test_compaction_is_replicated_and_defragmentation_is_not(release):
    with running(release, size=3) as etcds:
        put(etcds.client, b"foo", MIB, 5)
        etcds.client.compact(etcds.client.status().header.revision)
        members = etcds.processes
        wait_until(
            lambda: all(files(each).backend.record_count == 1 for each in members),
            "the compaction",
        )
        actions.run(etcds, Fields({"action": "defragment", "member": "infra2"}))
        is_small = [each.client().status().dbSize < 2 * MIB for each in members]
        assert is_small == [False, True, False]


def test_auto_compaction_is_off_by_default_and_does_not_shrink_the_db_file(release):
    with (
        running(release) as default,
        running(release, "--auto-compaction-retention=1s") as periodic,
    ):
        put(default.client, b"foo", 64 * KIB, 6)
        put(periodic.client, b"foo", MIB, 1)
        put(periodic.client, b"foo", 1, 1)
        wait_until(
            lambda: files(periodic.leader).compact_revision == 3, "the compaction"
        )
        assert periodic.client.status().dbSize > MIB
        assert default.client.get("foo", revision=2) == bytes(64 * KIB)
        usage = subprocess.run(
            [find_binary("etcd", release), "--help"], capture_output=True, text=True
        )
        assert "--auto-compaction-retention '0'" in usage.stdout + usage.stderr


def test_delete_resets_the_version_and_keeps_old_revisions_readable(release):
    with running(release) as etcds:
        client = etcds.client
        client.put("foo", "1")
        old = client.put("foo", "2")
        client.delete("foo")
        assert client.get("foo", revision=old) == b"2"
        if release_of(client.status().version).keeps_deletes_at_compaction:
            client.compact(old + 1)
            with client.watch("foo", start_revision=old + 1) as events:
                assert next(events).type == "DELETE"
        client.put("foo", "3")
        (pair,) = client.range("foo").kvs
        assert (pair.version, pair.create_revision) == (1, old + 2)


def test_each_data_structure_in_etcd_is_freed_the_way_the_lesson_says(release):
    """Also: free pages are reused, and count toward the quota."""
    with running(release, "--snapshot-count=40") as etcds:
        member, client = etcds.leader, etcds.client
        put(client, b"foo", MIB, 12)
        client.compact(client.status().header.revision)
        wait_until(lambda: files(member).backend.record_count == 1, "the compaction")
        size = client.status().dbSize
        assert size > 12 * MIB
        assert metric(member, "etcd_mvcc_db_total_size_in_bytes") == size
        client.put("foo", bytes(MIB))
        client.compact(client.status().header.revision)
        assert client.status().dbSize == pytest.approx(size, abs=MIB // 2)
        client.defragment()
        assert client.status().dbSize < 2 * MIB
        holders = {each.structure: each.what for each in files(member, "foo").holders}
        assert holders == {
            "raft_log": "13 copies",
            "index": "1 revision",
            "backend": "1 current value",
        }
        assert heap(member)["raft"] == pytest.approx(
            13 * MIB, abs=MIB + sampling_error(release, 13 * MIB)
        )
        if not release_of(release).catch_up_flag:
            client.put_all([(b"bar", b"")] * 5_100)
        put(client, b"bar", 1, 45)
        assert heap(member)["raft"] < MIB


def test_lagging_watcher_gets_1000_revisions_per_response_and_fails_if_compacted(
    release,
):
    with running(release, "--snapshot-count=10000") as etcds:
        member, client = etcds.leader, etcds.client
        with SlowClient(member.endpoint) as slow, slow.watch("job") as stalled:
            client.put_all([(b"job", bytes(4 * KIB))] * 1_300)
            assert metric(member, SLOW_WATCHERS) == 1
            assert metric(member, PENDING_EVENTS) == pytest.approx(128, abs=1)
            with client.watch("job", start_revision=2) as late:
                assert len(late.receive().events) == 1_000
            client.compact(client.status().header.revision)
            with pytest.raises(CompactedError):
                list(stalled)


@pytest.mark.parametrize(("size", "count"), [("64KiB", "100"), ("256KiB", "40")])
def test_explorer_matches_etcd_memory_for_stalled_watchers_of_the_same_key(
    release, size, count
):
    steps = [{"action": "watch", "key": "job"}] * 4
    steps += [{"action": "stall", "watcher": number} for number in "1234"]
    steps += [{"action": "put", "key": "job", "size": size, "count": count}] * 2
    steps += [{"action": "put", "key": "other", "size": "1", "count": "30"}]
    with untraced_explorer(release) as explorer:
        *_, page = map(explorer.act, steps)
    with running(release) as etcds:
        for step in steps:
            actions.run(etcds, Fields(step))
        etcds.settle()
        found = heap(etcds.leader)
    shown, measured = page["rss"]["parts"]["watchers"], found["watch"]
    noise = sampling_error(release, measured)
    assert shown == pytest.approx(measured, abs=0.15 * measured + noise)


def test_blocked_etcdctl_watch_buffers_events_in_the_client_not_the_server(release):
    etcdctl = find_binary("etcdctl", "3.6") or pytest.skip("no etcdctl 3.6")
    with running(release) as etcds:
        member = etcds.leader
        command = [etcdctl, f"--endpoints={member.endpoint}", "watch", "job"]
        # Nothing reads the pipe, so etcdctl soon stops reading its watch channel.
        with subprocess.Popen(command, stdout=subprocess.PIPE, env={}) as watch:
            try:
                watchers = "etcd_debugging_mvcc_watcher_total"
                wait_until(lambda: metric(member, watchers) == 1, "the watcher")
                grown = read_process(watch.pid).resident_bytes + 18 * MIB
                put(etcds.client, b"job", 64 * KIB, 300)
                wait_until(
                    lambda: read_process(watch.pid).resident_bytes > grown, "RSS"
                )
                wait_until(lambda: not metric(member, PENDING_EVENTS), "the events")
                assert metric(member, SLOW_WATCHERS) == 0
            finally:
                watch.kill()


def test_range_allocates_twice_its_response_size_and_rss_stays_high_afterwards(release):
    allocated = "go_memstats_alloc_bytes_total"
    with running(release) as etcds:
        member, client = etcds.leader, etcds.client
        client.put_all((b"pod/%d" % n, bytes(128 * KIB)) for n in range(256))
        client.defragment()  # commits
        heap(member)
        before = metric(member, allocated)
        size = client.range("pod/", prefix=True).ByteSize()
        assert metric(member, allocated) - before == pytest.approx(2 * size, rel=0.2)
        assert read_process(member.pid).anonymous_bytes > 2 * size
        assert heap(member)["requests"] < MIB + sampling_error(release, MIB)


def test_leader_does_not_truncate_its_raft_log_right_after_sending_a_snapshot(release):
    if not release_of(release).catch_up_flag:
        pytest.skip("a snapshot takes 5,000 missed entries")
    with running(release, size=3) as etcds:
        leader, _, follower = etcds.processes
        etcds.pause(follower)
        put(leader.client(), b"bar", 1, 20)
        etcds.unpause(follower)
        etcds.settle()
        put(leader.client(), b"foo", 256 * KIB, 40)
        assert heap(leader)["raft"] > 10 * MIB
        etcds.settle()
        assert heap(follower)["raft"] < 7 * MIB


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "step", LESSONS["raft-log"].steps[-3:-1], ids=["default", "fix"]
)
@pytest.mark.parametrize("version", CURRENT)
def test_explorers_memory_graph_for_1000_puts_matches_a_real_etcd(version, step):
    load = step.settings
    flags = [f"--{n}={v}" for n, v in load.raft_flags(release_of(version)).items()]
    if load.catch_up < 5000 and not flags:
        pytest.skip("no flag for the fix")
    graph = project(load, version)
    ends = [row["points"][-1]["parts"] for row in graph["history"]]
    with running(version, *flags, environment=GC_TRACE, is_default=True) as etcds:
        member, client = etcds.leader, etcds.client
        put(client, b"foo", load.value_bytes, load.puts)
        readings = [measure(member)]
        client.compact(client.status().header.revision)
        readings.append(measure(member))
        client.defragment()
        readings.append(measure(member))
        live = heap(member)["raft"]
        goal = metric(member, "go_memstats_next_gc_bytes")
    shown, measured = [sum(each.values()) for each in ends], [r.rss for r in readings]
    points = [point for row in graph["history"] for point in row["points"]]
    drawn = sum(each["is_collection"] for each in points)
    sys.stdout.write(
        f"\n{version} {step.button}: {[each // MIB for each in shown]} MiB and {drawn} "
        f"collections, etcd {[each // MIB for each in measured]} and "
        f"{readings[-1].collections}"
    )
    # How much of the file the puts map depends on how fast this machine is.
    measured[0] += ends[0]["backend"] - readings[0].mapped
    assert shown == pytest.approx(measured, rel=0.25)
    assert 1 / 1.5 < drawn / readings[-1].collections < 1.5
    assert ends[-1]["raft_log"] == pytest.approx(live, rel=0.2)
    assert measured[-1] > 1.5 * live
    assert goal == pytest.approx(2 * live, rel=0.1)
