"""Each statement in the notes of `compare_memory` holds on real etcds.

Run `make notes` after changing a note.
"""

import re
import sys
import time
from pathlib import Path

import pytest

import miniet
from miniet.client import ClientError, watcher_of
from miniet.common.units import KIB, MIB
from miniet.probe.metrics import MetricSample
from miniet.releases import release_of
from tests.integration.node.test_compare_memory import binary_of
from tests.integration.node.test_two_etcds import mib, on_etcd, second_of, write_keys
from tests.support.served import wait_until

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
    pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"]),
]
GARBAGE = "garbage and runtime"


@pytest.fixture(autouse=True)
def default_gogc(monkeypatch):
    monkeypatch.delenv("GOGC", raising=False)


def write(etcd, count, size, key_count=1):
    etcd.put_all((b"/k/%d" % (n % key_count), bytes(size)) for n in range(count))


def allocated_mib(result):
    return [(stage.etcd.allocated_bytes or 0) / MIB for stage in result.stages]


def test_raft_log_is_bounded_in_entries_and_only_a_restart_or_writes_shrink_it(release):
    def experiment(etcd):
        write(etcd, 8000, 20_000)
        yield "full"
        etcd.compact(etcd.revision())
        yield "compacted"
        etcd.restart()
        yield "restarted"

    result = on_etcd(experiment, release, snapshot_count=100)
    full, compacted, restarted = mib(result, "raft log")
    assert re.search("up to 5,100 recent|Every 100 .* all but 5,000", result.summary)
    assert full == pytest.approx(5100 * 20 * KIB / MIB, rel=0.15)
    assert compacted == pytest.approx(full, rel=0.1)
    assert restarted < 5


def test_restart_grows_the_raft_log_only_where_the_note_says_so(release):
    def experiment(etcd):
        write(etcd, 9000, 10_000)
        yield "written"
        etcd.restart()
        yield "restarted"

    result = on_etcd(experiment, release)
    before, after = mib(result, "raft log")
    growth = 9000 / 5100 if "shrink or grow" in result.summary else 1
    assert after == pytest.approx(growth * before, rel=0.15)


def test_keys_without_values_stay_in_the_key_index_until_they_are_compacted(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 100_000, "")
        yield "loaded"
        etcd.delete("/k/", prefix=True)
        yield "deleted"
        etcd.compact(etcd.revision())
        yield "compacted at the delete"
        etcd.compact(etcd.put("later"))
        yield "compacted later"

    result = on_etcd(experiment, release)
    loaded, deleted, at_delete, later = mib(result, "keyIndex")
    assert later < 2 < 10 < loaded < deleted
    assert (at_delete > 10) == ("at a later revision" in result.summary)


@pytest.mark.parametrize("ending", ["writes", "restart"])
def test_live_keys_keep_the_room_of_compacted_revisions(release, ending):
    def rewrite(etcd, count):
        for _ in range(count):
            write_keys(etcd, "/k/", 100, "")

    def experiment(etcd):
        rewrite(etcd, 8000)
        yield "rewritten"
        etcd.compact(etcd.revision())
        yield "compacted"
        if ending == "restart":
            etcd.restart()
        else:
            rewrite(etcd, 1000)
        yield ending

    rewritten, compacted, last = mib(on_etcd(experiment, release), "keyIndex")
    assert last < rewritten / 2 < compacted
    assert rewritten > 8


def test_leases_stay_without_keys_and_leave_emptied_tables(release):
    def experiment(etcd):
        leases = etcd.grant_all(3600, [0] * 40_000)
        yield "granted"
        etcd.attach_all((each, [(b"/k/%d" % each, b"")]) for each in leases)
        yield "attached"
        assert etcd.ttl(leases[0]) < 3598
        etcd.restart()
        assert etcd.ttl(leases[0]) >= 3598
        etcd.revoke_all(leases)
        yield "revoked"
        etcd.restart()
        yield "restarted"

    result = on_etcd(experiment, release)
    granted, attached, revoked, restarted = mib(result, "lease heap")
    assert restarted < 1 < revoked < granted < attached
    assert [stage.etcd.lease_count for stage in result.stages] == [40_000, 40_000, 0, 0]


def test_election_renews_a_lease(release):
    with miniet.Cluster(3, command=str(binary_of(release))) as cluster:
        lease = cluster.leader.client().lease(600)
        time.sleep(5)  # a real etcd's clock cannot be moved
        assert cluster.leader.client().ttl(lease) <= 595
        cluster.leader.stop()
        assert cluster.leader.client().ttl(lease) >= 598


def test_each_idle_watcher_costs_memory(release):
    def experiment(etcd):
        for _ in range(2):
            stream = etcd.watch([watcher_of(b"/k/%d" % n) for n in range(20_000)])
            assert not list(stream)
            yield

    some, twice = mib(on_etcd(experiment, release), "watchers")
    assert 4 < some < twice - 2


def test_quota_bounds_the_number_of_leases(release):
    def experiment(etcd):
        with pytest.raises(ClientError, match="space exceeded"):
            etcd.grant_all(3600, [0] * 20_000)

    [stage] = on_etcd(experiment, release, quota_backend_bytes=64 * KIB).stages
    assert stage.etcd.lease_count > 100


def sent_bytes(etcd):
    """Return the bytes that the etcd whose heap is measured has encoded for clients."""
    metrics = MetricSample.parse(second_of(etcd).read_page("/metrics"))
    return metrics.get("etcd_network_client_grpc_sent_bytes_total")


def test_watch_queue_is_bounded_in_responses_and_a_late_watcher_loads_more(release):
    def experiment(etcd):
        with etcd.watch("/k/0") as unread:
            write(etcd, 300, 300 * KIB)
            yield "unread"
            assert len(list(unread)) == 300
            yield "read"
        before = sent_bytes(etcd)
        with etcd.watch("/k/0", start_revision=2):
            # Until etcd has encoded the response, the heap has a varying part of it.
            wait_until(lambda: sent_bytes(etcd) > before + 80 * MIB, "the catch-up")
            yield "behind"
        yield "closed"

    unread, read, behind, closed = mib(on_etcd(experiment, release), "watchers")
    slots = release_of(release).watch_channel_slots
    assert unread == pytest.approx(slots * 300 * KIB / MIB, rel=0.25)
    assert max(read, closed) < 2 < 80 < behind


def test_stacks_ignore_gogc_and_are_freed_after_a_close(release, monkeypatch):
    def experiment(etcd):
        for _ in range(1000):
            etcd.watch("key")
        yield "open"
        etcd.close()
        yield "closed"
        write(etcd, 50, MIB)  # causes garbage collections
        yield "collected"

    monkeypatch.setenv("GOGC", "10")
    opened, closed, collected = (s.etcd for s in on_etcd(experiment, release).stages)
    assert collected.stack_bytes < 3 * MIB < 10 * MIB < opened.stack_bytes
    assert closed.sizes["RSS"] > 0.8 * opened.sizes["RSS"]


def test_compaction_replaces_the_buffered_values(release):
    def experiment(etcd):
        write(etcd, 100, MIB)
        yield "written"
        etcd.compact(etcd.revision())
        yield "compacted"

    written, compacted = mib(on_etcd(experiment, release), "other live objects")
    assert compacted < written - 2


def test_backend_buffers_keep_values_until_later_writes_or_a_restart(release):
    def experiment(etcd):
        write(etcd, 40, MIB, key_count=40)
        yield "large values"
        write(etcd, 3000, 0)
        yield "small values"
        write_keys(etcd, "/many/", 200_000, "")
        etcd.delete("/many/", prefix=True)
        write(etcd, 3000, 0)
        yield "large delete"
        etcd.restart()
        yield "restarted"

    result = on_etcd(experiment, release)
    large, small, deleted, restarted = mib(result, "other live objects")
    assert small < large - 2
    assert max(small, restarted) < deleted - 8


@pytest.mark.parametrize(("gogc", "low", "high"), [(None, 0.6, 1.4), ("10", 0, 0.5)])
def test_steady_writes_leave_garbage_by_gogc(release, monkeypatch, gogc, low, high):
    def experiment(etcd):
        yield "empty"
        for _ in range(12_000):
            etcd.put("key", bytes(20_000))
        yield "written"

    if gogc:
        monkeypatch.setenv("GOGC", gogc)
    result = on_etcd(experiment, release, snapshot_count=100)
    empty, written = mib(result, GARBAGE)
    assert empty == pytest.approx(25, abs=7)
    assert low < (written - empty) * MIB / result.stages[1].etcd.heap_bytes < high


def test_backups_leave_about_as_much_garbage_as_is_live(release):
    def experiment(etcd):
        yield "empty"
        write_keys(etcd, "/k/", 40_000, bytes(2500))
        yield "loaded"
        for _ in range(4):
            assert sum(len(each.blob) for each in etcd.snapshot()) > 100 * MIB
        yield "copied"

    result = on_etcd(experiment, release)
    empty, _, copied = mib(result, GARBAGE)
    assert allocated_mib(result)[2] > 4 * mib(result, "backend")[2]
    assert 0.8 < (copied - empty) * MIB / result.stages[2].etcd.heap_bytes < 1.5


LARGE_REQUESTS = {
    "range": lambda etcd: etcd.range("/k/", prefix=True),
    "delete": lambda etcd: etcd.delete("/k/", prefix=True),
    "defragmentation": lambda etcd: etcd.defragment(),
}


@pytest.mark.parametrize("name", LARGE_REQUESTS)
def test_large_request_leaves_more_garbage(release, name):
    # A defragmentation holds only 10,000 values at a time. Small ones would fit into
    # the garbage of the restart.
    count, size = (20_000, 5000) if name == "defragmentation" else (100_000, 600)

    def experiment(etcd):
        write_keys(etcd, "/k/", count, bytes(size))
        etcd.restart()
        yield "loaded"
        LARGE_REQUESTS[name](etcd)
        yield name

    loaded, after = mib(on_etcd(experiment, release, snapshot_count=100), GARBAGE)
    assert after > loaded + 16


def test_restart_leaves_garbage_for_minutes(release):
    def experiment(etcd):
        write(etcd, 200, MIB)
        etcd.restart()
        etcd.advance(20)
        yield "restarted"
        etcd.advance(300)
        yield "idle"

    restarted, idle = mib(on_etcd(experiment, release), GARBAGE)
    assert idle < 100 < restarted


def test_only_plain_pages_load_few_values(release):
    def experiment(etcd):
        write(etcd, 400, 100 * KIB, key_count=400)
        yield "loaded"
        for options in (
            {"limit": 10},
            {"limit": 10, "sort_order": "DESCEND"},
            {"keys_only": True},
        ):
            etcd.range("/k/", prefix=True, **options)
            yield

    result = on_etcd(experiment, release)
    _, page, sorted_page, keys_only = allocated_mib(result)
    assert page < 10 < 35 < sorted_page
    assert (keys_only > 35) == ("keys_only" in result.summary)


def dirty_kib_of_backend(etcd):
    smaps = Path(f"/proc/{etcd.member.pid}/smaps").read_text()
    fields = smaps.partition("member/snap/db\n")[2].partition("VmFlags")[0]
    return [*map(int, re.findall(r"(?:Dirty|Anonymous|Locked): +(\d+)", fields))]


def test_mapped_backend_has_the_clean_pages_that_etcd_has_read(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 30_000, bytes(3000))
        write_keys(etcd, "/k/", 30_000, bytes(3000))
        yield "written"
        etcd.compact(etcd.revision())
        yield "compacted"
        etcd.defragment()
        yield "defragmented"
        etcd.restart()
        assert set(dirty_kib_of_backend(etcd)) == {0}  # so the kernel can drop them
        yield "restarted"

    result = on_etcd(experiment, release)
    mapped, backend = mib(result, "mapped backend"), mib(result, "backend")
    assert 10 * mapped[0] < backend[0] < 2.2 * mapped[1]
    spare_mib = 16 if "by 16 MiB" in result.summary else 0
    assert mapped[2] > 0.9 * backend[2]
    assert backend[3] - 0.1 < mapped[3] < backend[3] + spare_mib + 0.1
    assert (mapped[3] > backend[3] + 1) == bool(spare_mib)


def test_mlock_keeps_the_whole_file_resident(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 10_000, bytes(3000))
        status = Path(f"/proc/{etcd.member.pid}/status").read_text()
        assert int(re.search(r"VmLck:\s+(\d+)", status)[1]) * KIB > 30 * MIB

    if release == "3.4":
        pytest.skip("etcd 3.4 has no flag for mlock")
    flag = "experimental_memory_mlock" if release == "3.5" else "memory_mlock"
    result = on_etcd(experiment, release, **{flag: True})
    assert mib(result, "mapped backend")[0] >= mib(result, "backend")[0] > 30
    assert "the kernel cannot reclaim it" in result.summary


def test_range_maps_the_pages_that_it_reads(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 10_000, bytes(3000))
        yield "written"
        etcd.range("/k/", prefix=True)
        yield "read"

    written, read = mib(on_etcd(experiment, release), "mapped backend")
    assert written < 10 < 28 < read


def test_compaction_lowers_in_use_and_a_defragmentation_the_file(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 50_000, bytes(500))
        yield "loaded"
        etcd.delete("/k/", prefix=True)
        yield "deleted"
        etcd.compact(etcd.put("later"))
        etcd.put("later")
        yield "compacted"
        write_keys(etcd, "/k/", 20_000, bytes(500))
        yield "reused"
        etcd.defragment()
        yield "defragmented"

    result = on_etcd(experiment, release)
    in_use = [stage.etcd.in_use_bytes / MIB for stage in result.stages]
    _, deleted, compacted, reused, defragmented = mib(result, "backend")
    assert in_use[2] < 1 < 25 < in_use[0] < in_use[1] - 1
    assert deleted <= compacted == reused
    assert defragmented == pytest.approx(in_use[3], rel=0.1)
    assert allocated_mib(result)[4] > in_use[3]


def test_quota_bounds_the_file(release):
    def experiment(etcd):
        with pytest.raises(ClientError, match="space exceeded"):
            write(etcd, 5000, 20_000)
        yield "full"

    result = on_etcd(experiment, release, quota_backend_bytes=32 * MIB)
    assert 31 < mib(result, "backend")[0] < 50


@pytest.mark.parametrize("flags", [{}, {"auto_compaction_retention": "2s"}])
def test_only_a_flag_turns_on_auto_compaction(release, flags):
    def experiment(etcd):
        write(etcd, 1000, 20_000)
        etcd.advance(7)
        etcd.put("later")
        if flags:
            wait_until(lambda: has_freed_pages(etcd), "a compaction", pause_s=0.5)
        yield "later"

    def has_freed_pages(etcd):
        etcd.put("later")  # boltdb counts freed pages as in use until a later commit
        return etcd.status().dbSizeInUse < 2 * MIB

    [stage] = on_etcd(experiment, release, **flags).stages
    assert (stage.etcd.in_use_bytes < 2 * MIB) == bool(flags)


def first_compaction(etcd):
    """Wait for a compaction; return the seconds since startup, and its revision."""
    revision = 0
    while revision <= 0:
        etcd.advance(0.2)
        metrics = MetricSample.parse(etcd.read_page("/metrics"))
        revision = metrics.get("etcd_debugging_mvcc_compact_revision")
    return time.time() - metrics.get("process_start_time_seconds"), revision


def test_first_periodic_compaction_runs_after_the_retention_and_frees_nothing(release):
    def experiment(etcd):
        write(etcd, 100, 0)
        assert first_compaction(etcd) == (pytest.approx(12, abs=3), 1)
        yield "first"
        etcd.advance(12)
        yield "second"

    result = on_etcd(experiment, release, auto_compaction_retention="10s")
    assert [stage.etcd.revision_count for stage in result.stages] == [100, 1]
    assert "first runs 10s after each startup, and then every 10s" in result.summary


def test_compaction_by_revision_first_runs_after_five_minutes(release):
    def experiment(etcd):
        write_keys(etcd, "/k/", 3000, "")  # in 30 txns
        assert first_compaction(etcd) == (pytest.approx(302, abs=3), 31 - 10)

    flags = {"auto_compaction_mode": "revision", "auto_compaction_retention": 10}
    assert "first runs 5m after" in on_etcd(experiment, release, **flags).summary


@pytest.mark.parametrize(
    ("settings", "file_count"),
    [
        ({"snapshot_count": 5, "max_wals": 0}, 9),
        ({"max_wals": 1}, 9),
        ({"snapshot_count": 5}, 6),
        ({"snapshot_count": 5, "max_wals": 1}, 2),
    ],
)
def test_wal_files_are_deleted_only_after_a_snapshot(release, settings, file_count):
    def experiment(etcd):
        yield "empty"
        for _ in range(460):
            etcd.put("key", bytes(MIB))
        etcd.advance(31)
        yield "written"

    empty, written = mib(on_etcd(experiment, release, **settings), "WAL")
    assert empty == pytest.approx(2 * 61, abs=1)
    assert written == pytest.approx(file_count * 61, rel=0.05)
