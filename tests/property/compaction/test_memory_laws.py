"""Memory laws: properties that state what each structure keeps, and what frees it.

    pytest tests/property/compaction/test_memory_laws.py

Hypothesis draws a `history` of puts, deletes, txns, leases, watches and compactions.
`check_history` sends it to a real server. Make a law false, and Hypothesis prints a
short history that breaks it.

Each law plays the same ten histories in every run. Add `--hypothesis-seed=N` for ten
others, or `--hypothesis-profile=thorough` for 200 new ones.

This file uses only miniet's public API, so you can copy it and add your own laws.
In your copy, set the number of histories with `max_examples` in `law`.
"""

import gc
import time
from dataclasses import replace
from mmap import PAGESIZE
from tempfile import TemporaryDirectory

from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

import miniet
from miniet.testing import check_history, histories


class Padded(str):
    """A number with leading zeros, which a failure prints as a short expression."""

    def __repr__(self):
        return f"{self.lstrip('0')!r}.zfill({len(self)})"


KIB, MIB = 1024, 1024 * 1024
# Keys and values are large, so that leaking even one of them breaks a law.
KEYS = st.sampled_from([Padded(digit.zfill(8 * KIB)) for digit in "1234"])
VALUES = st.just(Padded("1".zfill(64 * KIB)))
HISTORIES = histories(min_steps=5, keys=KEYS, values=VALUES, restarts=False)
RELEASES = st.sampled_from(["3.4", "3.5", "3.6", "3.7"])

law = settings(
    max_examples=settings().max_examples // 10,  # 10 by default
    deadline=None,
    phases=[Phase.explicit, Phase.generate, Phase.shrink],
    print_blob=False,
    report_multiple_bugs=False,
)


# ---- the raft log


@law
@given(HISTORIES, st.integers(1, 20))
def test_compaction_and_defragmentation_do_not_shrink_the_raft_log(history, count):
    with miniet.Server(snapshot_count=count, snapshot_catchup_entries=2) as etcd:
        check_history(history, etcd)
        before = raft_log(etcd)

        etcd.compact()
        etcd.client().defragment()

        after = raft_log(etcd)
        assert after.last_index == before.last_index + 1  # a compaction is an entry
        if after.last_index - before.snapshot_index > count:
            assert after.entry_count == 2  # like any entry, it can trigger a truncation
        else:
            assert after.entry_count == before.entry_count + 1
            assert after.entry_payload_bytes > before.entry_payload_bytes


@law
@given(HISTORIES, st.integers(1, 5), st.integers(1, 5))
def test_raft_log_stays_within_its_settings(history, count, catchup):
    with miniet.Server(snapshot_count=count, snapshot_catchup_entries=catchup) as etcd:
        etcd.set_tracing(True)

        def check_length(position):
            assert raft_log(etcd).entry_count <= count + catchup

        check_history(history, etcd, after=check_length)

        # The memory of the truncated entries has been freed.
        log = raft_log(etcd)
        kept_bytes = log.entry_payload_bytes + log.snapshot_payload_bytes
        assert heap(etcd)["raft log"] <= kept_bytes + 4 * KIB


@law
@given(HISTORIES, RELEASES)
def test_raft_log_is_truncated_every_100_entries_from_etcd_3_6_on(history, release):
    with miniet.Server(emulate=release, snapshot_catchup_entries=5) as etcd:
        check_history(history, etcd)

        etcd.client().put_all([(b"busy", b"")] * 110)

        log = raft_log(etcd)
        if release in ("3.4", "3.5"):
            # These releases truncate only after `snapshot_count` entries.
            assert log.first_index == 1
        else:
            assert log.entry_count <= 100 + 5


@law
@given(HISTORIES, st.integers(1, 10))
def test_raft_log_stays_within_max_raft_log_bytes(history, count):
    with miniet.Server(max_raft_log_bytes=2 * MIB) as etcd:
        check_history(history, etcd)

        etcd.client().put_all([(b"large", bytes(MIB))] * count)

        assert raft_log(etcd).entry_payload_bytes <= 2 * MIB


# ---- the keyIndex


@law
@given(HISTORIES, st.integers(1, 50), st.booleans())
@example([], 500, False)  # at 17 bytes each, only many leaked revisions show
@example([], 500, True)
def test_key_index_size_depends_only_on_the_retained_revisions(
    history, rewrites, delete
):
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        check_history(history, etcd)
        etcd.client().put_all([(b"busy", b"")] * rewrites)
        revision = etcd.statistics().store.current_revision
        keys = etcd.dump()
        later_count = etcd.delete("busy") if delete else 0

        etcd.compact(revision)

        # The index keeps one revision per key that was live at the compact revision,
        # and one per later change.
        assert etcd.statistics().store.index_revision_count == len(keys) + later_count
        # The 6 KiB include the hashes of the last ten compactions. If your test deletes
        # many keys, allow for their slots too: a Python dict keeps its capacity.
        assert heap(etcd)["keyIndex"] <= sum(len(key) + 300 for key in keys) + 6 * KIB


# ---- the backend's file


@law
@given(HISTORIES)
def test_compaction_frees_pages_but_never_shrinks_the_file(history):
    with miniet.Server() as etcd:
        check_history(history, etcd)
        etcd.client().put("last")  # tombstones at the compact revision would stay
        before = etcd.client().status()

        etcd.compact()

        after = etcd.client().status()
        assert after.dbSizeInUse <= space_for(etcd.dump())
        assert after.dbSize >= before.dbSize


@law
@given(HISTORIES, st.integers(1, 200))
def test_defragmented_file_size_is_bounded_by_the_size_of_the_live_data(history, count):
    with miniet.Server() as etcd:
        check_history(history, etcd)
        # Only every fourth put survives, so the compaction leaves pages partly empty.
        for n in range(count):
            etcd.load({key: bytes(300) for key in (f"kept/{n}", "x", "y", "z")})

        etcd.compact()
        etcd.client().defragment()

        assert etcd.client().status().dbSize <= space_for(etcd.dump())


# ---- leases and watchers


@law
@given(HISTORIES, st.lists(KEYS, max_size=50), st.booleans())
@example([], ["key"] * 50, False)
def test_expired_or_revoked_leases_leave_nothing_behind(history, keys, revoke):
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        check_history(history, etcd)
        client = etcd.client()
        for key in keys:
            client.put(key, lease=client.lease(ttl=60))

        if revoke:
            client.revoke_all(client.leases())
            etcd.advance(1)  # the lease expiry heap is checked twice per second
        else:
            etcd.advance(24 * 60 * 60)  # a day later, every lease has expired

        leases = etcd.statistics().lease
        assert leases.lease_count == leases.attached_key_count == 0
        assert leases.heap_element_count == 0
        # A Python dict keeps its capacity, so the slots of the leases remain.
        assert heap(etcd)["leases"] <= 4 * KIB + 64 * len(keys)


@law
@given(HISTORIES, KEYS, st.booleans())
def test_closed_watches_leave_nothing_behind(history, key, prefix):
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        client = etcd.client()

        with (
            client.watch(key, prefix=prefix),
            client.watch(key, prefix=prefix),  # a second watcher on the same range
            client.watch("", prefix=True),
        ):
            check_history(history, etcd)  # nobody reads the events
        wait_until(lambda: etcd.statistics().watch.stream_count == 0)

        watches = etcd.statistics().watch
        assert watches.watcher_count == watches.held_event_count == 0
        assert heap(etcd)["watchers"] <= 4 * KIB


# ---- a restart

SMALL_HISTORIES = histories(min_steps=5, restarts=False)
# Each put is (key, lease number), where 0 means no lease. These puts are added because
# a generated history rarely has many consecutive puts.
PUTS = st.lists(st.tuples(st.sampled_from("abx"), st.integers(0, 2)), min_size=10)


@law
@given(SMALL_HISTORIES, PUTS, RELEASES)
@example([], [("a", 1), ("b", 1)] * 4 + [("a", 0), ("b", 2)], "3.6")
def test_restart_preserves_the_contents_of_the_data_structures(history, puts, release):
    with miniet.Server(emulate=release) as etcd:
        check_history(history, etcd)
        client = etcd.client()
        leases = [0, client.lease(ttl=600), client.lease(ttl=900)]
        for key, number in puts:
            client.put(key, lease=leases[number])
        wait_until(lambda: etcd.statistics().store.compaction_count == 0)
        before = structures(etcd)

        etcd.restart()  # rebuilds the keyIndex and the leases from the backend

        assert structures(etcd) == before
        # A put takes its version and create revision from the rebuilt keyIndex.
        for old in etcd.client().range("", prefix=True).kvs:
            etcd.client().put(old.key)
            [new] = etcd.client().range(old.key).kvs
            assert new.version == old.version + 1
            assert new.create_revision == old.create_revision


@law
@given(SMALL_HISTORIES, st.integers(1, 20), st.integers(0, 50), RELEASES)
# The snapshots that etcd 3.6 takes every 100 entries are not written to disk.
@example([], 150, 400, "3.6")
def test_restart_replays_at_most_the_snapshot_count(history, count, puts, release):
    settings = {"emulate": release, "snapshot_count": count, "unsafe_no_fsync": True}
    with TemporaryDirectory() as path, miniet.Server(path, **settings) as etcd:
        check_history(history, etcd)
        etcd.client().put_all([(b"busy", b"")] * puts)
        last_index = raft_log(etcd).last_index

        etcd.restart()  # reads the WAL from the last raft snapshot on disk

        replayed = range(raft_log(etcd).first_index, last_index + 1)
        assert len(replayed) <= count


# ---- helpers


def structures(etcd):
    """Return the keyIndex, the backend's records and the leases with their keys.

    The result omits state that a restart also changes in etcd. A restart commits the
    open write transaction, renews every lease, and drops the heap elements of revoked
    leases.
    """
    found = etcd.inspect(limit=1000)
    keys = [each.key for each in found.index.keys]
    leases = [each for each in found.leases.leases if not each.is_revoked]
    return {
        "revisions": (found.revision, found.compact_revision),
        "counts": (found.index.live_key_count, found.index.revision_count),
        "keyIndex": [etcd.inspect(key, limit=1000).index.keys for key in keys],
        "records": [replace(each, is_committed=True) for each in found.backend.records],
        "leases": {each.id: (each.ttl_s, each.keys) for each in leases},
    }


def raft_log(etcd):
    """Return the statistics of the in-memory raft log."""
    etcd.client().get("any")  # a read waits for any pending log truncation
    return etcd.statistics().raft.storage


def heap(etcd):
    """Return the bytes that tracemalloc attributes to each structure."""
    gc.collect()
    sizes = etcd.capture().traced.bytes_by_component
    return {component.label: size for component, size in sizes.items()}


def space_for(data):
    """Return an upper bound, in bytes, on the file size for these key-value pairs."""
    records = [len(key) + len(value) + 100 for key, value in data.items()]
    # A large record has pages of its own, and may leave the last one nearly empty.
    large_count = sum(size > PAGESIZE / 2 for size in records)
    return sum(records) + (large_count + 16) * PAGESIZE


def wait_until(is_true):
    deadline_s = time.monotonic() + 15
    while not is_true():
        assert time.monotonic() < deadline_s
        time.sleep(0.001)
