"""A trace shows a leak in each structure, even while it estimates frees.

Each workload fills a structure before the trace, so that its frees must be estimated,
and then fills and empties it repeatedly with a method that keeps what it should drop.
"""

import tracemalloc

import pytest

import miniet
from miniet.backend.batch_tx import BatchTx
from miniet.client import SlowClient
from miniet.lease import Lessor
from miniet.memory.components import Component
from miniet.mvcc.compaction import CompactionJob
from miniet.raft import MemoryStorage
from miniet.watch.watch_stream import WatchStream

pytestmark = [pytest.mark.traced, pytest.mark.patching, pytest.mark.extended]


def raft_log(etcd):
    etcd.client().put_all((b"key", bytes(10_000)) for _ in range(30))


def index(etcd):
    etcd.client().compact(etcd.client().put("/app/0"))


def backend(etcd):
    etcd.load({"key": ""})
    etcd.compact()


def leases(etcd):
    client = etcd.client()
    lease = client.lease(60)
    client.put_together(
        ((bytes(200) + b"%d" % n, b"") for n in range(100)), lease=lease
    )
    client.revoke(lease)


def watchers(etcd):
    with SlowClient(etcd.endpoint) as slow:
        with slow.watch("key"):
            for _ in range(10):
                etcd.client().put("key", bytes(50_000))
        slow.status()


def pages(tx):
    return tx.batch(b"key", b"\0", b"\xff", 500, 2**20)


# By component: the workload, the method that leaks, and what each of its calls keeps.
LEAKS = {
    "raft": (raft_log, MemoryStorage, "compact", lambda log, *_: [*log._entries]),
    "mvcc": (index, CompactionJob, "step_records", lambda job, *_: job),
    "backend": (backend, BatchTx, "delete", lambda tx, *_: pages(tx)),
    "lease": (
        leases,
        Lessor,
        "detach",
        lambda lessor, id, _: lessor.lookup(id).sorted_keys(),
    ),
    "watch": (watchers, WatchStream, "close", lambda stream: [*stream.queued()]),
}


@pytest.mark.parametrize("name", LEAKS)
def test_estimated_frees_do_not_hide_a_leak(name, monkeypatch):
    workload, owner, method, keep = LEAKS[name]
    original, leaked = getattr(owner, method), []

    def leak(*arguments):
        leaked.append(keep(*arguments))
        return original(*arguments)

    with miniet.Server(snapshot_count=20, snapshot_catchup_entries=5) as etcd:
        etcd.load({f"/app/{n}": "v" for n in range(1000)})
        workload(etcd)
        monkeypatch.setattr(owner, method, leak)
        with etcd.trace_memory() as trace:
            for _ in range(6):
                workload(etcd)

    own = [tracemalloc.Filter(True, f"*/miniet/{name}/*")]
    before, after = (each.filter_traces(own) for each in trace.snapshots)
    measured = sum(each.size_diff for each in after.compare_to(before, "filename"))
    assert measured > 50_000
    assert trace[name] > 0.7 * measured
    sizes = trace.timeline[Component(name).label]
    assert sizes[-1] - sizes[0] > 0.7 * measured
