"""The misbehaving clients, one function for each cause.

Bytes per key, lease, watcher and connection only size the load. The truth is measured.
"""

import http.client
import random
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass

from . import client as calls
from .background import Background, value_size
from .client import Call, Client
from .connection import DEFAULT_WINDOW, TIMEOUT_S, CallError
from .plan import MIB, Plan, log_uniform
from .servers import wait_for

LEAKED_LEASES = range(1 << 62, 1 << 63)
_BATCH = 100
_SLOW_GROWTH_ENTRIES = 25_000


@dataclass(frozen=True)
class Load:
    """What one misbehaving client works with."""

    plan: Plan
    client: Client
    background: Background
    rng: random.Random
    cause: str
    variant: str
    size: int
    prefix: bytes

    def keys(self, count: int) -> list[bytes]:
        """Return keys below the prefix, the same ones if the load runs again."""
        bits = self.rng.getrandbits
        return [
            self.prefix + b"team-%d/%012x" % (bits(2), bits(48)) for _ in range(count)
        ]

    def updates(self, keys: list[bytes], count: int, total: int) -> Iterator[Call]:
        """Build `count` writes of about `total` bytes in all."""
        for _ in range(count):
            key = self.rng.choice(keys)
            size = int(total / count * self.rng.uniform(0.7, 1.3))
            if self.variant == "failed-txn":
                yield calls.guarded_put(key, size, succeeds=False)
            else:
                yield self.background.put(key, size)

    def objects(self, total: int, median: int) -> list[Call]:
        """Build writes of new keys of mixed sizes, `total` bytes in all."""
        writes = []
        while total > 0:
            size = value_size(self.rng, median)
            writes.append(self.background.put(*self.keys(1), size))
            total -= size
        return writes

    def grow_slowly(self, writes: Iterable[Call], count: int) -> None:
        """Spread writes out, so that the raft log never holds most of them."""
        ratio = max(_SLOW_GROWTH_ENTRIES / count - 1, 0)
        self.client.send(self.background.among_heartbeats(writes, ratio))

    def store(self, writes: Iterable[Call], count: int) -> None:
        """Fill the backend as weeks of use would, and make its pages resident."""
        if self.plan.is_restarted:  # startup maps the file and drops the old raft log
            self.client.send(writes)
        else:
            self.grow_slowly(writes, count)
            self.client.send([("Maintenance/HashKV", b"")])  # a corruption check


def _raft_log(load: Load) -> None:
    """A write loop whose requests stay in the raft log."""
    counts = (15_000, 30_000) if load.variant == "many-entries" else (320, 2400)
    count = log_uniform(load.rng, *counts)
    keys = load.keys(log_uniform(load.rng, 1, 12))
    rounds = load.size // (12 * MIB)
    for _ in range(rounds):
        writes = load.updates(keys, count // rounds, load.size // rounds)
        load.client.send(load.background.among_heartbeats(writes, 0.3))
        if load.variant in ("compacted", "many-entries"):
            load.background.compact()
    if load.variant == "defragmented":
        load.background.compact()
        load.client.send([("Maintenance/Defragment", b"")])


def _hot_key_history(load: Load) -> None:
    """Large values that are rewritten and not compacted."""
    keys = load.keys(1 if load.variant == "one-key" else load.rng.randint(2, 20))
    count = log_uniform(load.rng, 400, 5000)
    load.store(load.updates(keys, count, load.size), count)


def _fragmentation(load: Load) -> None:
    """A backend that was compacted but not defragmented."""
    if load.variant == "deleted":
        writes = load.objects(load.size, median=16_000)
        load.store(writes, len(writes))
        for team in range(4):
            for digit in range(16):  # in parts: a deletion reads the values
                part = load.prefix + b"team-%d/%x" % (team, digit)
                load.client.send([calls.delete_prefix(part)])
    else:
        _hot_key_history(load)
    load.background.compact()


def _many_keys(load: Load) -> None:
    """Small records that are never deleted."""
    median = log_uniform(load.rng, 30, 120)
    count = load.size // (330 + 2 * median) // _BATCH
    tenants = 20 if load.variant == "per-tenant" else 1

    def batch(number: int) -> Call:
        keys = [
            load.prefix + b"team-%d/%012d%02d" % (n % tenants, number, n)
            for n in range(_BATCH)
        ]
        return calls.put_batch((key, value_size(load.rng, median), 0) for key in keys)

    load.store(map(batch, range(count)), count)


def _many_revisions(load: Load) -> None:
    """Small status updates that are never compacted."""
    size = log_uniform(load.rng, 100, 400)
    batches = [
        calls.put_batch((key, size, 0) for key in load.keys(_BATCH))
        for _ in range(log_uniform(load.rng, 1, 30))
    ]
    count = load.size // (130 + size) // _BATCH
    load.store(load.rng.choices(batches, k=count), count)


def _v2_store(load: Load) -> None:
    """A queue in the v2 store, which is held in memory, with no consumer."""
    api = http.client.HTTPConnection("127.0.0.1", load.client.member.port, TIMEOUT_S)
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    remaining = load.size
    with closing(api):
        while remaining > 0:
            size = value_size(load.rng, 12_000)
            api.request("POST", "/v2/keys/queue", b"value=" + b"x" * size, form)
            response = api.getresponse()
            body = response.read()
            if response.status != 201:
                raise CallError(body.decode())
            load.client.entry_sizes.append(size)
            remaining -= size


def _lease_leak(load: Load) -> None:
    """A new long-lived lease for every operation."""
    has_keys = load.variant == "with-keys"
    ttl = load.rng.choice((86_400, 604_800, 31_536_000))
    first = LEAKED_LEASES[load.client.status().raftIndex << 32]
    leases = range(first, first + load.size // (800 if has_keys else 360))
    load.client.send(calls.grant(lease, ttl) for lease in leases)
    if has_keys:
        batches = [
            calls.put_batch(
                (load.prefix + b"%x" % lease, 16, lease)
                for lease in leases[start : start + _BATCH]
            )
            for start in range(0, len(leases), _BATCH)
        ]
        load.client.send(batches)


def _token_leak(load: Load) -> None:
    """A login for every operation, with tokens that do not expire.

    A real leak has about a million tokens, and each costs a bcrypt check. A token holds
    a copy of the user name, so a long name reaches the same size with a few thousand.
    """
    name = f"{load.client.status().raftIndex}".ljust(30_000, "u")
    load.client.send([calls.add_user(name)])
    count = load.size // 32_768
    load.grow_slowly([calls.authenticate(name)] * count, count)


def _watch_leak(load: Load) -> None:
    """Watches that are never cancelled, each on its own stream or on shared ones."""
    gauge = "etcd_debugging_mvcc_watcher_total"
    before = load.client.member.metrics()[gauge]
    clients = log_uniform(load.rng, 1, 20)
    count = load.size // (32_000 if load.variant == "streams" else 500) // clients
    for _ in range(clients):
        connection = load.client.connect(load.cause)
        stream = 0
        for number, key in enumerate(load.keys(count)):
            method, request = calls.watch(key)
            if load.variant == "streams" or not stream:
                stream = connection.open(method, request)
            else:
                connection.send(stream, request)
            if number % 500 == 0:
                connection.drain()
        connection.wait(stream)
        connection.drain()
    expected = before + 0.98 * clients * count
    wait_for(lambda: load.client.member.metrics()[gauge] >= expected, "the watchers")
    load.client.drain(load.cause)


def _connection_leak(load: Load) -> None:
    """A new client for every read, never closed."""
    each = 115_000 if load.plan.release == "3.4" else 50_000
    for _ in range(load.size // each // 50):
        _read_concurrently(load, calls.get(*load.keys(1)), 50)


def _watch_backlog(load: Load) -> None:
    """Watchers that fall behind and stop reading while they catch up."""
    client = load.client
    history = load.rng.randint(8, 20) * MIB
    count = load.size // history
    watchers = [client.connect(load.cause, window=DEFAULT_WINDOW) for _ in range(count)]
    revision = client.status().header.revision
    writes = load.updates(load.keys(log_uniform(load.rng, 10, 500)), 900, history)
    if load.variant == "resumed":
        client.send(writes)
        for watcher in watchers:
            stream = watcher.open(*calls.watch(load.prefix, revision))
            watcher.wait(stream, DEFAULT_WINDOW)
        return
    streams = {each: each.open(*calls.watch(load.prefix)) for each in watchers}
    for watcher, stream in streams.items():
        watcher.wait(stream)
    client.send(writes)
    for watcher, stream in streams.items():
        watcher.consume(stream, history // 4)


def list_shape(load: Load) -> tuple[int, int]:
    """Draw the size of a large range's response, and the number of its clients."""
    response = load.rng.randint(12, 40) * MIB
    return response, max(round(load.size / (1.7 * response)), 3)


def _large_ranges(load: Load) -> None:
    """Clients that list a large prefix concurrently, without pagination."""
    response, clients = list_shape(load)
    load.client.send(load.objects(response, log_uniform(load.rng, 2000, 16_000)))
    for _ in range(load.rng.randint(2, 4)):
        load.client.disconnect(load.cause)
        _read_concurrently(load, calls.get(load.prefix), clients)
    if load.variant == "ongoing":  # responses are in transit during the diagnosis
        for _ in range(clients // 2):
            reader = load.client.connect(load.cause, window=DEFAULT_WINDOW)
            reader.wait(reader.open(*calls.get(load.prefix), is_last=True))
    elif load.variant == "past":
        load.client.disconnect(load.cause)
        load.client.member.collect_garbage()
        time.sleep(load.rng.uniform(2, 15))  # Go starts to return memory to the OS


def _read_concurrently(load: Load, read: Call, clients: int) -> None:
    connections = [load.client.connect(load.cause) for _ in range(clients)]
    for connection in connections:
        connection.open(*read, is_last=True)
        connection.flush()
    for connection in connections:
        connection.finish()


LOADS: dict[str, Callable[[Load], None]] = {
    "raft-log": _raft_log,
    "hot-key-history": _hot_key_history,
    "fragmentation": _fragmentation,
    "many-keys": _many_keys,
    "many-revisions": _many_revisions,
    "v2-store": _v2_store,
    "lease-leak": _lease_leak,
    "token-leak": _token_leak,
    "watch-leak": _watch_leak,
    "connection-leak": _connection_leak,
    "watch-backlog": _watch_backlog,
    "large-ranges": _large_ranges,
}
