"""Clients that make etcd retain memory, with one function for each cause.

The estimates of bytes per key, lease, watcher and connection are used only to choose
the size of a load. The ground truth is measured separately.
"""

import http.client
from collections.abc import Callable
from contextlib import closing

from benchmarks.workloads.http2 import DEFAULT_WINDOW, TIMEOUT_S, CallError

from . import client as calls
from . import operations
from .background import value_size
from .client import Call
from .load import Load
from .plan import MIB, log_uniform
from .servers import wait_for

LEAKED_LEASES = range(1 << 62, 1 << 63)
_BATCH = 100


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
            # Delete in small ranges, because etcd reads the values that it deletes.
            for digit in range(16):
                part = load.prefix + b"team-%d/%x" % (team, digit)
                load.client.send([calls.delete_prefix(part)])
    else:
        _hot_key_history(load)
    load.background.compact()


def _key_shape(load: Load) -> tuple[int, int, int]:
    """Choose the median value size, txn count and tenant count for `_many_keys`."""
    median = log_uniform(load.rng, 30, 120)
    count = load.size // (330 + 2 * median) // _BATCH
    return median, count, 20 if load.variant == "per-tenant" else 1


def key_batches(load: Load) -> list[bytes]:
    """Return prefixes that cover all keys of `_many_keys`, at most 1,000 per prefix."""
    _, count, tenants = _key_shape(load)
    return [
        load.prefix + b"team-%d/%011d" % (tenant, tens)
        for tenant in range(tenants)
        for tens in range(count // 10 + 1)
    ]


def _many_keys(load: Load) -> None:
    """Small records that are never deleted."""
    median, count, tenants = _key_shape(load)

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
        load.call_concurrently([calls.get(*load.keys(1))] * 50)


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


LOADS: dict[str, Callable[[Load], None]] = {
    "raft-log": _raft_log,
    "hot-key-history": _hot_key_history,
    "fragmentation": _fragmentation,
    "many-keys": _many_keys,
    "many-revisions": _many_revisions,
    "v2-store": _v2_store,
    "lease-leak": _lease_leak,
    "watch-leak": _watch_leak,
    "connection-leak": _connection_leak,
    "watch-backlog": _watch_backlog,
    **operations.LOADS,
}
