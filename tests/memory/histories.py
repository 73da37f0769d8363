"""Generated histories of all five structures, to score the timeline of a trace.

python -m tests.memory.histories FIRST_SEED LAST_SEED
"""

import random
import sys
import tracemalloc
from contextlib import ExitStack

import miniet
from miniet.client import SlowClient
from miniet.memory import stacks
from miniet.memory.components import Component
from miniet.memory.samples import FILE, IN_USE
from miniet.units import MIB
from tests.support.served import wait_until

STRUCTURES = (Component.RAFT, Component.MVCC, Component.LEASE, Component.WATCH)


def requests(etcd, seed):
    """Send the requests of a history, and yield after each."""
    rng, client = random.Random(seed), etcd.client()

    def values(prefix=b"/values/"):
        largest = rng.choice([60_000, 200_000, 700_000])
        for _ in range(rng.randint(10, 40)):
            key = prefix + b"%d" % rng.randrange(8)
            yield client.put(key, bytes(rng.randrange(largest)))

    def keys(lease=0):
        prefix = b"/keys/" + bytes(rng.choice([10, 300, 900])) + rng.randbytes(4)
        for batch in range(rng.randint(10, 25)):
            names = [prefix + b"%d/%d" % (batch, n) for n in range(100)]
            pairs = [(name, b"") for name in names]
            yield (
                client.attach_all([(lease, pairs)])
                if lease
                else client.put_together(pairs)
            )

    def leases():
        lease = client.lease(60)
        yield from keys(lease)
        yield etcd.advance(61) if rng.random() < 0.5 else client.revoke(lease)

    def watcher():
        with ExitStack() as stack:
            slow = stack.enter_context(SlowClient(etcd.endpoint))
            stack.enter_context(slow.watch(b"/watched/", prefix=True))
            yield from values(b"/watched/")
        yield wait_until(lambda: not etcd.statistics().watch.watcher_count, "it closes")

    def compaction():
        if rng.random() < 0.7:
            yield client.delete("/keys/", prefix=True)
        yield client.compact(client.put("tick"))
        if rng.random() < 0.7:
            yield client.defragment()

    phases = [values, keys, leases, watcher, compaction]
    phases += rng.choices(phases, k=2)
    rng.shuffle(phases)
    for phase in phases:
        yield from phase()


def _server(seed):
    rng = random.Random(seed)
    return miniet.Server(
        emulate=rng.choice(["3.5", "3.6"]),
        snapshot_count=rng.choice([30, 100]),
        snapshot_catchup_entries=rng.choice([5, 20]),
    )


def snapshot_maxima(seed):
    """Return the highest size of each structure in a snapshot after every request."""
    highest = {}
    with _server(seed) as etcd:
        etcd.client().put("warm")
        etcd.set_tracing(True)
        for _ in requests(etcd, seed):
            lines = stacks.attribute(stacks.sizes_by_stack(stacks.current_traces()))[0]
            sizes = {c.label: sum(x.bytes for x in lines[c]) for c in STRUCTURES}
            etcd._link().call("_commit")
            backend = etcd.statistics().backend
            sizes |= {FILE: backend.size_bytes, IN_USE: backend.size_in_use_bytes}
            highest = {row: max(n, highest.get(row, 0)) for row, n in sizes.items()}
    assert not tracemalloc.is_tracing()
    return highest


def errors(seed):
    """Return the timeline's relative error for each maximum above 1 MiB."""
    with _server(seed) as etcd:
        etcd.client().put("warm")
        with etcd.trace_memory() as trace:
            for _ in requests(etcd, seed):
                pass
    return {
        row: max(trace.timeline[row]) / size_bytes - 1
        for row, size_bytes in snapshot_maxima(seed).items()
        if size_bytes > MIB
    }


if __name__ == "__main__":
    for seed in range(int(sys.argv[1]), int(sys.argv[2]) + 1):
        found = ", ".join(f"{row} {error:+.1%}" for row, error in errors(seed).items())
        print(f"seed {seed}: {found}", flush=True)  # noqa: T201
