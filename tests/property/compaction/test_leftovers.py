"""After a workload has succeeded or failed, a server holds no more than before.

Each test runs `activities`, cleans up as an operator would (delete, compact,
defragment), and then compares the measurements of `footprint`. There are three ways to
fail:

    a bound     the raft log, the database or the number of files exceeds its limit
    a leak      something grows each time, however little
    a peak      something keeps the size that a large load gave it
"""

import tempfile
from collections import Counter
from contextlib import closing, contextmanager
from itertools import count
from mmap import PAGESIZE
from unittest.mock import patch

import pytest

import miniet
from miniet.embedded.cluster.ports import free_ports
from miniet.server.member import driver
from miniet.server.member.cluster_member import ClusterMember
from tests.property.compaction import activities as do
from tests.property.compaction.footprint import (
    CACHE,
    POOLS,
    TABLE,
    VALUE,
    handles,
    held_bytes,
    stored_bytes,
)
from tests.support.api_client import ApiClient
from tests.support.proc import needs_proc
from tests.support.served import eventually, wait_until
from tests.support.server_cluster import ServerCluster
from tests.support.small_segments import small_segments

pytestmark = [
    pytest.mark.extended,
    pytest.mark.patching,
    needs_proc,
]

SNAPSHOT_COUNT, CATCHUP_ENTRIES, WALS, SNAPSHOTS = 8, 3, 2, 3
SETTINGS = {
    "snapshot_count": SNAPSHOT_COUNT,
    "snapshot_catchup_entries": CATCHUP_ENTRIES,
    "max_wals": WALS,
    "max_snapshots": SNAPSHOTS,
    "compaction_batch_limit": 20,
    "compaction_sleep_interval_s": 0.0001,
    "unsafe_no_fsync": True,
    "emulate": "3.7",
}
SMALL, LARGE = 2, 150
SEGMENT_BYTES = 64 * 1024
PEAK_BYTES = 6 * 1024
"""How much more one attribute may hold after a large load than after a small one."""
FIRST_USE_BYTES = 64 * 1024
"""How much more one attribute may hold after a large load than on an unused server.

An unused server has not imported all its modules yet.
"""
ROUNDS = 12
"""A size that grows in this many consecutive rounds counts as a leak."""
KEPT_TABLES = tuple(
    TABLE + name
    for name in (
        "TreeIndex._entries",
        "Lessor._leases",
        "Lessor._holder_of_key",
        "LeaseExpiredNotifier._elements",
        "WatcherGroup._by_key",
        "the event loop",
    )
)
"""Containers that keep their capacity after deletions, until insertions resize them."""
REMOVED_MEMBERS = "Membership.removed", "bucket members_removed", "Snapshot.data"
"""A cluster remembers the ID of each member that it has removed."""


class Rig:
    """Servers, and a client that keeps its connection, streams and lease throughout."""

    def __init__(self, directory, servers):
        self.directory, self.servers = directory, servers
        self.leader, self.etcd = servers[0], servers[-1]
        self.new_number = count(100_000).__next__
        self.cut_off = self.api = None
        self.connect()
        self.lease = self.client.lease(10**8)
        [self.unused_port] = free_ports(1)
        self.handles = handles(directory)

    def close(self):
        if self.api:
            self.api.close()

    def connect(self):
        self.close()
        self.client, self.api = self.etcd.client(), ApiClient(self.etcd.endpoint)
        self.log_in()
        self.renewals, self.watches = self.api.keep_alive(), self.api.watch()
        self.watches.created(key=b"a", prev_kv=True)

    def fill_caches(self):
        """Fill the member's bounded caches, so that they do not look like leaks.

        They hold recent calls, compaction hashes, and raft entries that created no
        revision.
        """
        for _ in range(256):
            self.api.delete(b"k")
            self.client.status()
        for _ in range(10):
            self.client.compact(self.client.put("a"))

    def log_in(self):
        if self.client.credentials.user:
            self.api.log_in("root", "secret")

    def new_key(self):
        return b"k%0400d" % self.new_number()

    def write(self, key_count):
        keys = [self.new_key() for _ in range(key_count)]
        self.etcd.load(dict.fromkeys(keys, bytes(400)))
        return keys

    @contextmanager
    def partition(self):
        """Partition the client's member during the block, and then let it catch up."""
        self.cut_off = self.client.status().header.member_id
        yield
        self.cut_off = None
        self.wait_applied()

    def wait_applied(self):
        def have_applied():
            return all(each.statistics().raft.applied >= last for each in self.servers)

        last = self.leader.statistics().raft.committed
        wait_until(have_applied, "all members have caught up")

    def truncate(self):
        """Replace all entries of the raft log with small ones."""
        for _ in range(SNAPSHOT_COUNT + CATCHUP_ENTRIES + 1):
            self.leader.load({"a": ""})

    def run(self, activities, size):
        """Run the activities, clean up, check the bounds, and return the footprint."""
        for activity in activities:
            activity(self, size)
        self.etcd.delete("k", prefix=True)
        self.leader.advance(3600)
        self.log_in()
        self.truncate()
        self.leader.compact()
        self.wait_applied()
        assert eventually(lambda: not self.excess()), self.excess()
        for etcd in self.servers:
            etcd.client().defragment()
        for path in self.directory.rglob("db"):
            assert path.stat().st_size <= 32 * PAGESIZE
        found = handles(self.directory)
        pools = Counter({name: found[name] for name in POOLS})
        return held_bytes(self.servers) + stored_bytes(self.directory) + pools

    def excess(self):
        """Return each count that is above its bound."""
        members, found = len(self.servers), handles(self.directory)
        bounds = dict(self.handles) | {
            "file *.wal": WALS * members,
            "file *.snap": SNAPSHOTS * members,
            "open *.wal": WALS * members,
        }
        rows = [(n, found[n], bounds.get(n, 0)) for n in found if n not in POOLS]
        for etcd in self.servers:
            held, clients = etcd.statistics(), int(etcd is self.etcd)
            entries = held.raft.storage.entry_count + held.raft.unstable_entry_count
            rows += [
                ("raft entries", entries, SNAPSHOT_COUNT + CATCHUP_ENTRIES),
                ("bytes in the last segment", held.wal.tail_bytes, 2 * SEGMENT_BYTES),
                ("revisions", held.store.index_revision_count, 1),
                ("running compactions", held.store.compaction_count, 0),
                ("bytes in use", held.backend.size_in_use_bytes, 24 * PAGESIZE),
                ("open reads", held.backend.open_read_tx_count, 0),
                ("uncommitted bytes", held.backend.uncommitted_bytes, 0),
                ("leases", held.lease.lease_count, 1),
                ("keys of leases", held.lease.attached_key_count, 0),
                ("watchers", held.watch.watcher_count, clients),
                ("events", held.watch.held_event_count, 0),
                ("calls", held.requests.calls_in_flight, 2 * clients),
            ]
        return [f"{name}: {n} > {bound}" for name, n, bound in rows if n > bound]


@contextmanager
def one_member(directory, **settings):
    with (
        miniet.Server(directory / "data", **SETTINGS | settings) as etcd,
        closing(Rig(directory, [etcd])) as rig,
    ):
        yield rig


def with_users(directory):
    """Start one member with authentication, auto-compaction and an older release."""
    return one_member(
        directory,
        users={"root": "secret"},
        emulate="3.5",
        auto_compaction_retention="30m",
    )


@contextmanager
def three_members(directory):
    rig, step = None, ClusterMember.step

    def step_unless_cut_off(member, message):
        if not (rig and rig.cut_off in (message.to, message.sender)):
            step(member, message)

    settings = {
        "election_timeout_ms": 3000,
        "heartbeat_interval_ms": 50,
        "enable_lease_checkpoint": True,
        "strict_reconfig_check": False,
        "compact_hash_check_enabled": True,
        "compact_hash_check_time_s": 0.5,
    }
    with (
        patch.object(ClusterMember, "step", step_unless_cut_off),
        ServerCluster(directory, **SETTINGS | settings) as cluster,
    ):
        names = [cluster.leader(), *cluster.followers()]
        with closing(Rig(directory, [cluster.servers[n] for n in names])) as rig:
            yield rig


WORK = {
    "requests": (
        one_member,
        [
            do.writes_and_reads,
            do.rejected_requests,
            do.leases,
            do.watchers,
            do.slow_watchers,
            do.locks_and_elections,
            do.http_requests,
            do.broken_connections,
        ],
    ),
    "maintenance": (
        one_member,
        [do.compactions, do.abandoned_calls, do.backups, do.full_disk],
    ),
    "restarts": (one_member, [do.leases, do.restart]),
    "logins": (with_users, [do.logins, do.compactions]),
    "replication": (
        three_members,
        [
            do.writes_and_reads,
            do.leases,
            do.catch_up_from_the_log,
            do.member_that_never_starts,
        ],
    ),
    # These run separately, because they rebuild a member's state. That would hide a
    # leak from the other activities.
    "snapshots": (three_members, [do.failed_snapshots, do.leader_changes]),
}


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """The directory for all files of the test, including temporary files.

    The server treats even small files as large, and purges old files more often.
    """
    monkeypatch.setattr("miniet.backend.files._LARGE_FILE_BYTES", 0)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(driver, "_PURGE_PERIOD_S", driver._PURGE_PERIOD_S / 600)
    with small_segments(SEGMENT_BYTES):
        yield tmp_path
    assert not [n for n in handles(tmp_path) if n.startswith(("open", "mapped"))]


def above(limit, growth, but=()):
    """Return the entries of `growth` above `limit`, skipping name prefixes in `but`."""
    return {
        n: size for n, size in growth.items() if size > limit and not n.startswith(but)
    }


@pytest.mark.parametrize("kind", WORK)
def test_finished_or_failed_workload_leaks_no_memory(directory, kind):
    start, activities = WORK[kind]
    with start(directory) as rig:
        rig.fill_caches()
        unused = rig.run([], 0)
        small, large = rig.run(activities, SMALL), rig.run(activities, LARGE)

        members = len(rig.servers)
        assert not above(members * FIRST_USE_BYTES, large - unused, KEPT_TABLES)
        assert not above(members * PEAK_BYTES, large - small, KEPT_TABLES)

        may_grow = (CACHE, TABLE, *(REMOVED_MEMBERS if members > 1 else ()))
        before, growing = large, Counter(above(0, large - small, may_grow))
        for _ in range(ROUNDS):
            if growing:
                after = rig.run(activities, SMALL)
                before, growing = after, growing & (after - before)
        assert not growing


def test_only_the_raft_log_keeps_the_value_of_the_last_request(directory):
    def holders():
        return {name for name in held_bytes(rig.servers) if name.startswith(VALUE)}

    with one_member(directory) as rig:
        allowed = holders() | {f"{VALUE}Entry.data"}
        first = rig.api.put(b"a", do.LARGE)
        requests = {
            "put": lambda: rig.api.call("Put", key=b"a", value=do.LARGE, prev_kv=True),
            "get": lambda: rig.api.get(b"a"),
            "range": rig.api.everything,
            "catch-up": lambda: rig.api.events(first, first + 1),
            "backup": rig.api.snapshot,
            "compaction": rig.etcd.compact,
            "defragmentation": rig.client.defragment,
            "delete": lambda: rig.api.call("DeleteRange", key=b"a", prev_kv=True),
        }
        for name, send in requests.items():
            send()
            assert eventually(lambda: holders() <= allowed), (name, holders() - allowed)


def test_maintenance_operations_retain_no_memory_per_live_key(directory):
    with one_member(directory) as rig:
        rig.write(1000)
        before = held_bytes(rig.servers)
        rig.api.call("HashKV")
        rig.api.everything()
        rig.api.snapshot()
        rig.etcd.compact()
        rig.client.defragment()

        def growth():
            return above(PEAK_BYTES, held_bytes(rig.servers) - before)

        assert eventually(lambda: not growth()), growth()
