"""Causes that are transient or outside the live heap: operations, files, Go settings.

The functions in `DATA` write the keys that a cause needs. They run beforehand, so that
the memory for those writes is not attributed to the cause.
"""

import math
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from benchmarks.workloads.http2 import DEFAULT_WINDOW
from miniet.pb import rpc_pb2 as pb

from . import client as calls
from .cgroup import evict
from .client import Client
from .load import Load
from .plan import MIB, log_uniform
from .servers import wait_for

_WRITING_AFTER_SEND_S = 20
"""How long to keep writing after a snapshot send.

This is below 30 s, after which further writes make etcd truncate its raft log again.
"""


def list_shape(load: Load) -> tuple[int, int]:
    """Choose the bytes stored under a prefix, and how many clients list it."""
    if load.variant in ("keys-only", "sorted"):
        # These calls are short, so few of them overlap.
        return load.size // 3, load.rng.randint(4, 8)
    response = min(load.rng.randint(12, 40) * MIB, load.size // 5)
    return response, max(round(load.size / (1.7 * response)), 3)


def _store(load: Load, total: int, low: int = 2000, high: int = 16_000) -> None:
    load.client.send(load.objects(total, log_uniform(load.rng, low, high)))


def _let_pass(load: Load) -> None:
    load.client.disconnect(load.cause)
    load.client.member.collect_garbage()
    time.sleep(load.rng.uniform(2, 15))  # Go starts to return memory to the OS


def _large_ranges(load: Load) -> None:
    """Clients that concurrently make etcd load a whole prefix."""
    _, clients = list_shape(load)
    newest = {"sort_target": "MOD", "sort_order": "DESCEND"}
    read = {
        "in-txn": calls.in_txn(calls.get(load.prefix)),
        "keys-only": calls.get(load.prefix, keys_only=True),
        "sorted": calls.get(load.prefix, limit=10, **newest),
    }.get(load.variant, calls.get(load.prefix))
    for _ in range(load.rng.randint(2, 4)):
        load.client.disconnect(load.cause)
        load.call_concurrently([read] * clients)
    if load.variant == "ongoing":  # responses are in transit during the diagnosis
        for _ in range(clients // 2):
            reader = load.client.connect(load.cause, window=DEFAULT_WINDOW)
            reader.wait(reader.open(*read, is_last=True))
    elif load.variant == "past":
        _let_pass(load)


def _large_deletes(load: Load) -> None:
    """A cleanup job that asks for the deleted values."""
    teams = [b"team-%d" % n for n in range(4)] if load.variant == "parts" else [b""]
    deletes = [calls.delete_prefix(load.prefix + team, prev_kv=True) for team in teams]
    if load.variant == "in-txn":
        deletes = [calls.in_txn(each) for each in deletes]
    load.client.send(deletes)


def _watch_fan_out(load: Load) -> None:
    """A large value with many watchers, which read each event before the next write."""
    client, [key], has_previous = load.client, load.keys(1), load.variant == "prev-kv"
    total = load.size // (4 if has_previous else 2)
    count = max(log_uniform(load.rng, 60, 200), total // MIB)
    write = load.background.put(key, total // count)
    client.send([write])
    watchers = [client.connect(load.cause, window=DEFAULT_WINDOW) for _ in range(count)]
    streams = {w: w.open(*calls.watch(key, prev_kv=has_previous)) for w in watchers}
    for watcher, stream in streams.items():
        watcher.wait(stream)
    for _ in range(load.rng.randint(2, 5)):
        client.send([write])
        for watcher, stream in streams.items():
            watcher.consume(stream, (1 + has_previous) * (total // count))
        client.drain(load.cause)


def _defragmentation(load: Load) -> None:
    """A scheduled defragmentation of a database with large values."""
    load.client.send([("Maintenance/Defragment", b"")])
    if load.variant == "past":
        _let_pass(load)


def _take_leadership(load: Load) -> None:
    own = load.client.status().header.member_id
    request = pb.MoveLeaderRequest(targetID=own).SerializeToString()
    for follower in load.followers:
        if follower.metrics()["etcd_server_is_leader"]:
            leader = Client(follower, load.plan)
            leader.send([("Maintenance/MoveLeader", request)])
            leader.disconnect()
    wait_for(lambda: load.client.status().leader == own, "the leadership transfer")


def _write_steadily(load: Load, count: int, seconds: float = math.inf) -> None:
    deadline = time.monotonic() + seconds
    keys, rounds = load.keys(log_uniform(load.rng, 5, 50)), load.size // (12 * MIB)
    for _ in range(rounds):
        load.client.send(load.updates(keys, count // rounds, load.size // rounds))
        load.background.compact()
        if time.monotonic() > deadline:
            break


def _snapshot_send(load: Load) -> None:
    """A follower restarts and needs a snapshot, while the writes continue."""
    _take_leadership(load)
    member, follower, kept = (
        load.client.member,
        load.followers[0],
        load.plan.catch_up_entries,
    )
    follower.stop()
    load.client.send(load.background.heartbeats(3 * kept + 200))
    follower.start()
    sent = "etcd_network_snapshot_send_success"
    wait_for(lambda: member.metrics()[sent], "the snapshot")
    _write_steadily(load, kept * load.rng.randint(10, 16), _WRITING_AFTER_SEND_S)


def _slow_peer(load: Load) -> None:
    """A follower that is paused for 98% of the time, while the writes continue."""
    _take_leadership(load)
    process, is_over = load.followers[0].process, threading.Event()

    def starve() -> None:
        while not is_over.wait(0.04):
            process.send_signal(signal.SIGSTOP)
            is_over.wait(2)
            process.send_signal(signal.SIGCONT)

    thread = threading.Thread(target=starve)
    thread.start()
    load.stack.callback(thread.join)
    load.stack.callback(is_over.set)
    _write_steadily(load, load.plan.catch_up_entries * load.rng.randint(6, 10))


def _page_cache(load: Load) -> None:
    """Two backups of a database whose pages the kernel had reclaimed."""
    member = load.client.member
    assert member.cgroup
    evict(member.data_dir)
    member.cgroup.reclaim()
    for _ in range(2):
        if load.variant == "snapshot-save":
            load.client.back_up()
        else:
            files = member.data_dir.glob("member/snap/*")
            command = [*member.cgroup.enter, "cat", *map(str, files)]
            subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def _ordinary_use(load: Load) -> None:
    """Background traffic, until etcd has allocated the target size."""

    def allocated() -> float:
        return load.client.member.metrics()["go_memstats_alloc_bytes_total"]

    end = allocated() + load.size
    while allocated() < end:
        load.background.list_all()
        load.background.run(100)


DATA: dict[str, Callable[[Load], None]] = {
    "large-ranges": lambda load: _store(load, list_shape(load)[0]),
    "large-deletes": lambda load: _store(load, load.size // 2),
    "defragmentation": lambda load: _store(load, load.size // 2, 10_000, 40_000),
    "page-cache": lambda load: _store(load, load.size, 8000, 30_000),
    "tmpfs": lambda load: _store(load, load.size // 3, 4000),
}
LOADS: dict[str, Callable[[Load], None]] = {
    "large-ranges": _large_ranges,
    "large-deletes": _large_deletes,
    "watch-fan-out": _watch_fan_out,
    "defragmentation": _defragmentation,
    "snapshot-send": _snapshot_send,
    "slow-peer": _slow_peer,
    "page-cache": _page_cache,
    "tmpfs": lambda load: load.background.run(1000),
    "garbage": _ordinary_use,
    "frequent-collections": _ordinary_use,
}
