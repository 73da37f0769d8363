"""Under one workload, every storage metric of miniet has etcd's value.

A metric that is not named below must be equal, so a new one is compared by default.
Durations depend on the machine, so only their counts are compared.
"""

import re
import time
import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from miniet.client import EtcdClient
from miniet.common.units import KIB
from miniet.pb import rpc_pb2
from miniet.releases import CURRENT, DEFAULT_RELEASE
from tests.conformance.api.conftest import needs_etcd
from tests.conformance.api.targets import ETCD, MINIET_ON_DISK, running
from tests.support.served import wait_until

STORAGE = re.compile(
    r"etcd_(debugging_)?(mvcc|disk|lease|snap|server_lease|server_proposals|server_quota)"
)
MVCC = "etcd_debugging_mvcc_"


def same_change(ours, theirs):
    return ours[-1] - ours[0] == theirs[-1] - theirs[0]


def same_change_within(share):
    return lambda ours, theirs: (
        ours[-1] - ours[0] == pytest.approx(theirs[-1] - theirs[0], rel=share)
    )


def have_grown(ours, theirs):
    return ours[-1] > ours[0] and theirs[-1] >= theirs[0]


def same_file_size(ours, theirs):
    return ours[-1] == pytest.approx(theirs[-1], rel=0.1)


# The first match applies. Each check gets both servers' values, before and after.
DIFFERENCES = {
    # etcd's startup and health check write and read a little more.
    r"proposals_(committed|applied)_total": same_change,
    # etcd also reads once for each compaction, to find the revision of its response.
    r"mvcc_range_total": lambda ours, theirs: (
        ours[-1] - ours[0] + 1 == theirs[-1] - theirs[0]
    ),
    # LMDB's pages against bbolt's, after a defragmentation.
    r"db_total_size": same_file_size,
    # bbolt always keeps a read transaction open; LMDB reads its write transaction.
    r"db_open_read_transactions": lambda ours, theirs: ours[-1] == 0 < theirs[-1],
    r"db_compaction_last": lambda ours, theirs: abs(ours[-1] - theirs[-1]) < 120,
    r"wal_write_bytes_total": same_change_within(0.01),
    r"wal_fsync_duration_seconds_count": same_change_within(0.05),
    # Batches: etcd writes an entry and its hard state separately, commits by a timer,
    # and does not count the pauses of the index or, in 3.4, the last batch.
    r"(wal_write|backend_commit|compaction_pause)_duration_\w+_count": have_grown,
}


def scrape(server):
    with urllib.request.urlopen(f"http://{server.endpoint}/metrics") as page:
        text = page.read().decode()
    return {
        (sample.name, sample.labels.get("le")): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if STORAGE.match(sample.name)
        and not re.search("duration.*_(bucket|sum)", sample.name)
    }


def value(server, name):
    return scrape(server)[name, None]


def use_every_component(server):
    def put(key):
        return {"request_put": {"key": key, "value": b"v"}}

    watch = server.watch()
    watch.created(key=b"/pods/", range_end=b"/pods0")
    watch.created(key=b"/pods/1")
    for n in range(60):
        server.put(b"/pods/%d" % (n % 30), bytes(40 * n * n))
    for limit in range(7):
        server.range(b"/pods/", b"/pods0", limit=limit)
    server.delete(b"/pods/2")
    server.delete(b"missing")
    server.call("DeleteRange", key=b"/pods/7", range_end=b"/pods/9", prev_kv=True)
    server.call("Put", key=b"other", prev_kv=True)
    read = {"request_range": {"key": b"other"}}
    compare = [{"key": b"other", "target": "VERSION", "version": 1}]
    server.call("Txn", compare=compare, success=[put(b"a"), put(b"b"), read])
    server.call("Txn", success=[put(b"a")])
    server.call("Txn", success=[read, read])
    watch.events(60 + 2 + 3)
    for lease, ttl_s in enumerate((600, 3600, 86_400, 1), 1):
        server.grant(ttl_s, lease)
        if ttl_s > 1:
            revision = server.put(b"/locks/%d" % lease, lease=lease)
    wait_until(lambda: 4 not in server.leases(), "the short lease expires")
    server.call("LeaseRevoke", ID=1)
    renewals = server.keep_alive()
    renewals.send(rpc_pb2.LeaseKeepAliveRequest(ID=2))
    renewals.receive()
    server.compact(revision, physical=True)
    server.call("Hash")
    server.call("HashKV")
    server.snapshot()
    server.call("Defragment")
    server.put(b"last")
    time.sleep(0.3)  # etcd updates the sizes of its file at its next periodic commit


RELEASES = [
    pytest.param(
        release,
        marks=needs_etcd(release) + [pytest.mark.slow] * (release != DEFAULT_RELEASE),
    )
    for release in CURRENT
]


@pytest.mark.parametrize("release", RELEASES)
def test_storage_metrics_have_the_values_of_etcd(release, tmp_path):
    scrapes = []
    for kind in (MINIET_ON_DISK, ETCD):
        with running(kind, tmp_path, release=release) as server:
            before = scrape(server)
            use_every_component(server)
            scrapes.append((before, scrape(server)))
    assert len(scrapes[0][1]) > 45
    differences, wrong = dict(DIFFERENCES), {}
    if release in ("3.4", "3.5"):  # they count most bytes twice
        differences["wal_write_bytes_total"] = lambda ours, theirs: (
            2 * ours[-1] == pytest.approx(theirs[-1], rel=0.1)
        )
    for series in scrapes[0][1]:
        name = series[0]
        ours, theirs = ([each.get(series, 0) for each in pair] for pair in scrapes)
        checks = (check for key, check in differences.items() if re.search(key, name))
        check = next(checks, lambda ours, theirs: ours[-1] == theirs[-1])
        if series not in scrapes[1][1] or not check(ours, theirs):
            wrong[series] = ours, theirs
    assert wrong == {}


@pytest.mark.parametrize("release", RELEASES)
def test_pending_events_of_a_stalled_watcher_match_etcd(release, tmp_path):
    pending = []
    for kind in (MINIET_ON_DISK, ETCD):
        with (
            running(kind, tmp_path, release=release) as server,
            EtcdClient(server.endpoint) as stalled,
            stalled.watch("hot"),
        ):
            for _ in range(100):  # fill the buffers of both ends, and then the queue
                if value(server, f"{MVCC}slow_watcher_total"):
                    break
                server.put_all(*[(b"hot", bytes(50 * KIB))] * 50)
            assert value(server, f"{MVCC}slow_watcher_total") == 1
            pending.append(value(server, f"{MVCC}pending_events_total"))
    # etcd also counts the response that it is sending.
    assert pending[0] == pytest.approx(pending[1], abs=1)


@pytest.mark.parametrize("kind", [MINIET_ON_DISK, ETCD])
@pytest.mark.parametrize("release", RELEASES)
def test_compacted_watcher_is_counted_until_it_is_canceled(release, kind, tmp_path):
    def wait_for(count):
        names = f"{MVCC}watcher_total", f"{MVCC}slow_watcher_total"
        wait_until(
            lambda: [value(server, name) for name in names] == [count, 0],
            f"{count} watchers, none of them slow",
        )

    with running(kind, tmp_path, release=release) as server:
        server.put_all(*[(b"a", b"")] * 3)
        server.compact(4)
        watch = server.watch()
        for _ in range(3):
            watch.created(key=b"a", start_revision=2)
            assert watch.receive().compact_revision == 4
        wait_for(3)
        for watch_id in (0, 0, 1):
            watch.cancel_watcher(watch_id)
        wait_for(1)
        watch.cancel()
        wait_for(0)
