"""Uses tracemalloc to check that a compaction frees memory.

This also covers memory that the server's own statistics do not count.
"""

import gc
from dataclasses import replace
from itertools import count
from random import Random

import pytest

import miniet
from miniet.common import protowire
from miniet.memory.compare import line_growth
from miniet.memory.components import Component
from miniet.testing import wire
from miniet.testing.api import Compact, DeleteRange, Grant, Put, Revoke, Txn, Watch
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.generator import Generator
from miniet.testing.remote import Remote
from miniet.testing.shrinking import with_revisions
from tests.support.served import eventually

pytestmark = [pytest.mark.extended, pytest.mark.traced]

SETTINGS = {
    "clock": "frozen",
    # Keep the raft log short, because a compaction does not free it.
    "snapshot_count": 1,
    "snapshot_catchup_entries": 1,
    "compaction_batch_limit": 10,
    "compaction_sleep_interval_s": 0.0001,
}
NOISE_BYTES = dict.fromkeys(Component, 1024) | {Component.SERVER: 4096}
"""The variation between two measurements of an idle server, from timers and tasks."""
LONG = 600
"""The length of keys and values, chosen so that leaking two exceeds `NOISE_BYTES`."""
BURST = 400
SLOT_BYTES = 64
"""The allowance per key of a burst: a dict keeps its capacity after deletions."""


class Load:
    """Sends requests to a server, and then lets a compaction discard their effects."""

    def __init__(self, etcd):
        self.etcd, self.send = etcd, Remote(EmbeddedHost(etcd)).send
        self.numbers = count(1)

    def cycle(self, seed):
        """Play the history generated from `seed`, using new keys and leases.

        The history ends by deleting them all.
        """
        number = next(self.numbers)
        prefix = b"k%0*d/" % (LONG, number)
        generator = Generator(
            restarts=False,
            prefix=prefix,
            all_fields=True,
            new_value=lambda: bytes(LONG),
        )
        random = Random(seed)
        for _ in range(20):
            generator.step(random.randrange)
        generator.read_back()
        base = self.etcd.statistics().store.current_revision - 1
        # This watcher is open for the whole cycle. The history's own watchers catch up,
        # or are canceled as compacted.
        with self.etcd.client().watch(prefix, prefix=True):
            for request in generator.history:
                request = with_revisions(request, lambda at: at and at + base)
                if isinstance(request, Watch):
                    self.watch(request)
                elif type(request) in wire.METHODS:
                    self.send(with_leases(request, 1000 * number))
        self.settle()

    def watch(self, request):
        with self.etcd.client().watch([wire.message(request)]) as stream:
            stream.receive()
            assert eventually(lambda: not self.etcd.statistics().watch.unsynced_count)

    def settle(self, times=2):
        """Wait until all watch streams are closed, then put key `a` and compact.

        That key is never deleted, so one revision of it remains.
        """
        assert eventually(lambda: not self.etcd.statistics().watch.stream_count)
        for _ in range(times):
            self.send(Compact(self.send(Put(b"a")).revision, physical=True))

    def burst(self, requests):
        for request in requests:
            if request is None:
                self.settle()
            else:
                self.send(request)
        self.settle()

    def measure(self):
        protowire._upper.cache_clear()  # bounded, but it takes 32,768 requests to fill
        gc.collect()
        return self.etcd.capture().traced

    def growth(self, work, allowed_bytes=0):
        """Return the components that grow during `work`.

        Each maps to its growth in bytes and the source line that contributed the most.
        """
        before = self.measure()
        work()
        after, grown = self.measure(), {}
        for each, noise_bytes in NOISE_BYTES.items():
            size = after.bytes_by_component[each] - before.bytes_by_component[each]
            if size > noise_bytes + allowed_bytes:
                line = line_growth(before.lines[each], after.lines[each])[0]
                grown[each.label] = f"{size} bytes, most at {line.file}:{line.line}"
        return grown


def with_leases(request, offset):
    if isinstance(request, Grant | Revoke):
        return replace(request, lease_id=request.lease_id + offset)
    if isinstance(request, Put) and request.lease:
        return replace(request, lease=request.lease + offset)
    return request


@pytest.fixture(scope="module", params=["3.6", "3.4"])
def load(request):
    with miniet.Server(emulate=request.param, **SETTINGS) as etcd:
        etcd.set_tracing(True)
        load = Load(etcd)
        # Fill the engine's record of the last 256 entries that changed no key.
        for _ in range(256):
            load.send(DeleteRange(b"k"))
        for requests in bursts(5).values():
            load.burst(requests)
        yield load


def test_traced_memory_of_each_component_stops_growing(load):
    """A leak grows in every period, while a cache or a hash table stops growing."""

    def period():
        for seed in range(4):
            load.cycle(seed)
        load.settle(40)

    growing = load.growth(period)
    for _ in range(4):
        if growing:
            grown = load.growth(period)
            growing = {name: grown[name] for name in growing if name in grown}
    assert not growing


def bursts(size):
    """Return lists of writes, by name, that leave no additional live key.

    None in a list means "compact here".
    """
    keys = [b"k%0200d" % number for number in range(size)]
    batches = [keys[start : start + 100] for start in range(0, size, 100)]
    puts = [Txn(success=tuple(map(Put, batch))) for batch in batches]
    leased = [Txn(success=tuple(Put(k, lease=1) for k in b)) for b in batches]
    rewrite = Txn(success=(DeleteRange(b"k", b"\0"), Put(b"k")))
    delete = DeleteRange(b"k", b"l")
    return {
        "many keys": [*puts, delete],
        "keys that survive a compaction": [*puts, *puts, None, delete],
        "keys of a lease": [Grant(1), *leased, None, Revoke(1)],
        "many revisions of a live key": [Put(b"a")] * size,
        "many generations": [*[rewrite] * size, delete],
        "large values": [Put(b"a", bytes(size * 100))] * 3,
    }


@pytest.mark.parametrize("kind", bursts(1))
def test_traced_memory_returns_to_its_earlier_size_after_a_burst(load, kind):
    """Catch memory that stays at its peak: it levels off, but is never freed."""
    table_bytes = SLOT_BYTES * BURST if "keys" in kind else 0
    assert not load.growth(lambda: load.burst(bursts(BURST)[kind]), table_bytes)
