"""A seeded program that chains and overlaps loads, and counts the events it causes.

It needs only an endpoint, so it can run inside or outside the server's process.
"""

import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import islice

from miniet.client import EtcdClient, SlowClient
from miniet.common.units import MIB
from miniet.pb import rpc_pb2

TIMEOUT_S = 300


class Loads:
    """Each load is a generator, which yields wherever another one may go on."""

    def __init__(self, client, seed):
        self.client, self.rng, self.caused = client, random.Random(seed), Counter()
        self.kept, self.oldest_revision = [], 1

    def slow_client(self):
        return SlowClient(self.client.endpoint.address, timeout_s=TIMEOUT_S)

    def new_prefix(self):
        return b"/%x/" % self.rng.getrandbits(32)

    def received(self, response):
        self.caused["large response"] += response.ByteSize() >= MIB

    def values(self, prefix=b"/values/", key_count=8):
        largest = self.rng.choice([60_000, 200_000, 700_000, 1_400_000])
        for n in range(self.rng.randint(10, 30)):
            value = bytes(self.rng.randrange(largest))
            yield self.client.put(prefix + b"%d" % (n % key_count), value)

    def burst(self):
        count, size = self.rng.choice([(120, 10), (40, 100_000), (12, MIB)])
        yield self.client.put_all([(b"/burst", bytes(size))] * count, in_flight=8)

    def keys(self, lease=0):
        prefix = b"/keys" + self.new_prefix() + bytes(self.rng.choice([10, 300, 900]))
        for batch in range(self.rng.randint(10, 25)):
            pairs = [(prefix + b"%d/%d" % (batch, n), b"") for n in range(100)]
            yield self.client.put_together(pairs, lease=lease)
        if self.rng.random() < 0.5:
            yield self.received(self.client.range(prefix, prefix=True))

    def leases(self):
        leases = [self.client.lease(3600) for _ in range(self.rng.randint(1, 20))]
        yield from self.keys(leases[0])
        self.caused["lease revocation"] += len(leases)
        yield self.client.revoke_all(leases)

    def expiry(self):
        leases = {self.client.lease(1) for _ in range(self.rng.randint(1, 20))}
        self.caused["lease expiry"] += len(leases)
        while leases & set(self.client.leases()):  # only the API can reach this server
            yield time.sleep(0.05)

    def slow_watchers(self):
        prefix, count = self.new_prefix(), self.rng.randint(1, 4)
        with self.slow_client() as slow:
            with ExitStack() as watches:
                for _ in range(count):
                    watches.enter_context(slow.watch(prefix, prefix=True))
                yield from self.values(prefix)
            self.caused["watcher closes"] += count
            slow.status()

    def short_watches(self):
        for _ in range(self.rng.randint(5, 30)):
            with self.client.watch("/idle"):
                self.caused["watcher closes"] += 1
            yield

    def history(self):
        prefix, revisions = self.new_prefix(), []
        for revision in self.values(prefix):
            yield revisions.append(revision)
        left = [each for each in revisions if each >= self.oldest_revision]
        first = self.oldest_revision
        with self.client.watch(prefix, prefix=True, start_revision=first) as events:
            assert sum(1 for _ in islice(events, len(left))) == len(left)
        self.caused["watcher closes"] += 1

    def ranges(self):
        client, prefix = self.client, self.new_prefix()
        yield from self.values(prefix, key_count=100)
        by_value = {"limit": 1, "sort_target": "VALUE", "sort_order": "ASCEND"}
        for options in self.rng.sample([{}, by_value, {"keys_only": True}], 2):
            with ThreadPoolExecutor() as pool:
                calls = [
                    pool.submit(client.range, prefix, prefix=True, **options)
                    for _ in range(self.rng.choice([1, 1, 4]))
                ]
            yield [self.received(call.result()) for call in calls]

    def unread_range(self):
        prefix = self.new_prefix()
        yield from self.values(prefix, key_count=100)
        with self.slow_client() as slow:
            request = rpc_pb2.RangeRequest(key=prefix, range_end=prefix + b"~")
            read = slow.send_range(request)
            slow.wait_for_range()
            yield from range(self.rng.randrange(20))
            self.received(read())

    def cache(self):
        self.client.put("/document", bytes(self.rng.randrange(500_000)))
        for _ in range(20):
            yield self.kept.append(self.client.get("/document"))
        if self.rng.random() < 0.5:
            self.kept.clear()

    def compaction(self):
        if self.rng.random() < 0.7:
            yield self.client.delete("/keys/", prefix=True)
        self.oldest_revision = self.client.put("tick")
        self.caused["compaction"] += 1
        yield self.client.compact(
            self.oldest_revision, physical=self.rng.random() < 0.5
        )
        if self.rng.random() < 0.7:
            self.caused["defragmentation"] += 1
            yield self.client.defragment()

    def backup(self):
        self.caused.update(["backup begins", "backup ends"])
        yield sum(len(each.blob) for each in self.client.snapshot())

    def run(self, load_count):
        kinds = (
            *(self.values, self.burst, self.keys, self.leases, self.expiry),
            *(self.slow_watchers, self.short_watches, self.history, self.cache),
            *(self.ranges, self.ranges, self.unread_range),
            *(self.compaction, self.compaction, self.backup),
        )
        waiting = [kind() for kind in self.rng.sample(kinds, load_count)]
        while waiting:
            count = self.rng.choice([1, 1, 2, 3])
            running, waiting = waiting[:count], waiting[count:]
            while running:
                running = [load for load in running if next(load, self) is not self]
        self.client.status()  # the server has seen every close when this returns
        return +self.caused


def run(endpoint, seed, load_count):
    """Send a history, and return how often it caused each mark."""
    with EtcdClient(endpoint, timeout_s=TIMEOUT_S) as client:
        return Loads(client, seed).run(load_count)
