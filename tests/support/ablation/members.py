"""Fills a real etcd from a seed, and collects evidence with some sources removed."""

import json
import lzma
import random
import re
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations
from pathlib import Path
from unittest.mock import patch
from urllib.request import urlopen

import pytest

from benchmarks.incidents.client import (
    delete_prefix,
    grant,
    guarded_put,
    put,
    put_batch,
)
from benchmarks.workloads.http2 import Connection
from miniet.client import EtcdClient
from miniet.common.units import MIB
from miniet.diagnosis.evidence import Evidence, collect
from miniet.diagnosis.evidence.disk import stored
from miniet.diagnosis.evidence.series import ALARMS
from miniet.memory.predict.raft_log import LogLength, Replication, advise_flags
from miniet.pb import rpc_pb2
from miniet.probe import counts
from miniet.probe.flags import Settings
from miniet.releases import CURRENT, release_of
from tests.support.ablation.background import draw_kinds, send_background
from tests.support.ablation.unstored import LOADS, V2_RELEASES, send_unstored
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

SOURCES = ("host", "profile", "keys", "leases")
SHAPES = ("bulk", "hot-key", "leases", "rewrites", "even", "small", "deleted")
MIXED_SHAPES = ("row", "old-row", "few-keys", "row-once-compacted", "spread")
"""Data shapes that mix large and small values under one prefix.

They are used for the seeds from `MIXED_SEED` on.
"""
MIXED_SEED = 100_000
LOG_FLAGS = ("advised", "low catch-up", "default", "high snapshot count")
"""The flags of members with a large WAL, for the seeds from `LOG_SEED` on."""
LOG_SEED = 200_000
TXN_SEED = 300_000
"""From this seed on, members write txns of 1 to 128 keys before and after a restart."""
BACKGROUND_SEED = 400_000
"""From this seed on, identical writes are mixed with entries that write no key."""
UNSTORED_SEED = 500_000
"""From this seed on, the main load consists of large requests that store no key."""
_WITHOUT_FLAGS = (("flags",), ("host", "flags"), (*SOURCES, "flags"))
_READERS = {
    "keys": (
        "diagnosis.evidence.disk.stored.read_keys",
        "diagnosis.evidence.endpoint.live.scan_keys",
    ),
    "leases": ("probe.counts._lease_ids",),
}
"""The functions that read each source.

Each returns None if its source is unreadable or too large.
"""
_FILE_READERS = ("read_keys", "read_wal")
_FLAGS = (
    "--heartbeat-interval=10",
    "--election-timeout=100",
    "--unsafe-no-fsync",
    "--enable-pprof",
)
_BATCH = 100


@dataclass(frozen=True)
class Member:
    """The evidence collected from one etcd, and its measured anonymous memory."""

    running: dict[str, Evidence]
    """Evidence, keyed by the removed sources, such as "host keys". "" removes none."""
    restarted: dict[str, Evidence]
    needed_bytes: int
    """The peak memory of a defragmentation with frequent GC, as under GOMEMLIMIT."""
    steps_bytes: int
    """The peak memory of a defragmentation after a compaction, with default GC."""
    restart_bytes: dict[str, int] = field(default_factory=dict)
    """The peak memory of a restart with frequent GC.

    It is measured after the `running` readings and after the `restarted` readings.
    """
    full_log_bytes: dict[str, int] = field(default_factory=dict)
    """For each startup, the bytes of values in a raft log that is full of its txns."""
    write_counts: dict[str, int] = field(default_factory=dict)
    """The number of writes since each startup, for members with background traffic."""
    write_shares: dict[str, float] = field(default_factory=dict)
    """The fraction of raft entries that were writes, while writes were being sent."""

    def save(self, path):
        text = json.dumps(vars(self), default=Evidence.to_json)
        path.write_bytes(lzma.compress(text.encode()))

    @classmethod
    def load(cls, path):
        fields = json.loads(lzma.decompress(path.read_bytes()))
        for name in ("running", "restarted"):
            fields[name] = {k: Evidence.from_json(v) for k, v in fields[name].items()}
        return cls(**fields)


def record(seed, folder):
    """Run the scenario of `seed` on a real etcd in `folder`; return its `Member`."""
    if seed >= UNSTORED_SEED:
        return _record_unstored(seed, folder)
    if seed >= BACKGROUND_SEED:
        return _record_background(seed, folder)
    if seed >= TXN_SEED:
        return _record_txns(seed, folder)
    if seed >= LOG_SEED:
        return _record_large_wal(seed, folder)
    rng = random.Random(seed)
    with filled_etcd(seed, folder) as etcd:
        running = _readings(etcd, folder)
        restart(etcd)
        _send(etcd, _heartbeats(rng.choice((0, 150, 150))))
        restarted = _readings(etcd, folder)
        restart(etcd, GOGC="10")
        needed = _defragmentation_bytes(etcd)
        restart(etcd)
        with EtcdClient(etcd.client_url, timeout_s=60) as client:
            client.compact(client.status().header.revision)
        return Member(running, restarted, needed, _defragmentation_bytes(etcd))


def _record_large_wal(seed, folder):
    """Rewrite a hot key before and after a restart. Some members end with an alarm."""
    rng = random.Random(seed)
    release, size = rng.choice(("3.5", "3.6", "3.6")), rng.randint(15_000, 120_000)
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    flags = _log_flags(LOG_FLAGS[seed % len(LOG_FLAGS)], release, size, rng)
    readings, restarts = {}, {}
    with RealEtcd(folder / "data", *_FLAGS, *flags, binary=binary) as etcd:
        for moment in ("running", "restarted"):
            _rewrite(etcd, size, rng)
            if moment == "restarted" and rng.random() < 0.5:
                _no_space(etcd, "ACTIVATE")
            readings[moment] = _readings(etcd, folder)
            _no_space(etcd, "DEACTIVATE")
            restart(etcd, GOGC="10")
            restarts[moment] = _status(etcd, "VmHWM") - _status(etcd, "RssFile")
            restart(etcd)
    least = min(restarts.values())
    return Member(**readings, needed_bytes=least, steps_bytes=0, restart_bytes=restarts)


def _record_txns(seed, folder):
    """Write identical txns after each of two restarts, too few to fill the raft log."""
    rng, release = random.Random(seed), CURRENT[seed % len(CURRENT)]
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    count = rng.choice((10_000, 100_000))
    length = LogLength.of(release_of(release), {"snapshot-count": str(count)})
    flags = (*_FLAGS, f"--snapshot-count={count}")
    readings, full = {}, {}
    with RealEtcd(folder / "data", *flags, binary=binary) as etcd:
        _send(etcd, _heartbeats(rng.choice((0, 150, 3000, 12_000))))
        for moment in ("running", "restarted"):
            etcd.stop()
            older = etcd.log
            etcd.start()
            full[moment] = length.longest * _send_txns(etcd, rng)
            readings[moment] = _readings(etcd, folder)
            logs = {"an older log": older, "a log of two startups": older + etcd.log}
            for name, text in logs.items():
                (folder / "saved.log").write_text(text)
                evidence = collect(folder / "metrics.txt", folder / "saved.log")
                readings[moment][f"all but a scrape and {name}"] = evidence
    return Member(**readings, needed_bytes=0, steps_bytes=0, full_log_bytes=full)


def _send_txns(etcd, rng):
    """Write 20 to 400 identical txns, and return the bytes of values per txn."""
    keys = rng.choice((1, 128, rng.randint(2, 20), rng.randint(2, 127)))
    size = rng.choice((300, rng.randint(2000, 30_000), rng.randint(30_000, 200_000)))
    txn = put_batch((b"/app/%d" % n, size // keys, 0) for n in range(keys))
    with EtcdClient(etcd.client_url, timeout_s=60) as client:
        for _ in range(rng.randint(1, 20)):
            _send(etcd, [txn] * 20)
            client.compact(client.status().header.revision)
    return size // keys * keys


def _record_background(seed, folder):
    """In each of two runs, send background traffic before, among and after writes."""
    rng, release = random.Random(seed), CURRENT[seed % len(CURRENT)]
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    count = rng.choice((10_000, 100_000))
    length = LogLength.of(release_of(release), {"snapshot-count": str(count)})
    flags = (*_FLAGS, f"--snapshot-count={count}", "--bcrypt-cost=4")
    size, keys = rng.randint(20_000, 90_000), rng.randint(2, 128)
    batch = put_batch((b"/app/%d" % n, size // keys + 1, 0) for n in range(keys))
    write = rng.choice((put(b"/app/0", size), guarded_put(b"/app/0", size), batch))

    def send(count):
        _send(etcd, [write] * count)
        with EtcdClient(etcd.client_url, timeout_s=60) as client:
            client.compact(client.status().header.revision)

    with RealEtcd(folder / "data", *flags, binary=binary) as etcd:
        return _two_startups(etcd, folder, send, length.longest * size, rng)


def _record_unstored(seed, folder):
    rng, load = random.Random(seed), LOADS[seed % len(LOADS)]
    release = rng.choice(V2_RELEASES if load == "v2 writes" else CURRENT)
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    count, size = rng.choice((10_000, 100_000)), rng.randint(20_000, 200_000)
    length = LogLength.of(release_of(release), {"snapshot-count": str(count)})
    flags = [*_FLAGS, f"--snapshot-count={count}", "--bcrypt-cost=4"]
    flags += ["--enable-v2"] * (load == "v2 writes")
    with RealEtcd(folder / "data", *flags, binary=binary) as etcd:
        _send(etcd, _heartbeats(3))
        send = partial(send_unstored, etcd, load, size)
        return _two_startups(etcd, folder, send, length.longest * size, rng)


def _two_startups(etcd, folder, send, full_log_bytes, rng):
    readings, counts, shares = {}, {}, {}
    for moment in ("running", "restarted"):
        if moment == "restarted":
            restart(etcd)
        counts[moment] = rng.choice((0, 40, 120, 120, 300, 300))
        shares[moment] = _write_in_background(etcd, send, counts[moment], rng)
        readings[moment] = _readings(etcd, folder)
    return Member(
        **readings,
        needed_bytes=0,
        steps_bytes=0,
        full_log_bytes=dict.fromkeys(readings, full_log_bytes),
        write_counts=counts,
        write_shares=shares,
    )


def _write_in_background(etcd, send, count, rng):
    """Send `count` writes mixed with background traffic.

    Return the writes as a fraction of all raft entries added during that time.
    """
    kinds, between = draw_kinds(rng), rng.choice((0, 20, 200))
    send_background(etcd, kinds, rng.choice((0, 105, 2000)))
    with EtcdClient(etcd.client_url, timeout_s=60) as client:
        first = client.status().raftIndex
        for _ in range(count // 20):
            send(20)
            send_background(etcd, kinds, between)
        entry_count = client.status().raftIndex - first
    send_background(etcd, kinds, rng.choice((0, 105, 600, 6000)))
    return count / max(1, entry_count)


def _log_flags(kind, line, size, rng):
    release = release_of(line)
    alone = Replication(has_peers=False, database_bytes=0)
    flags = {
        "advised": advise_flags(
            LogLength.of(release, {}), alone, size, release.catch_up_flag
        ),
        "low catch-up": {release.catch_up_flag: rng.choice((100, 500, 1000))},
        "default": {},
        "high snapshot count": {"snapshot-count": 200_000, release.catch_up_flag: 500},
    }[kind]
    return [f"--{name}={value}" for name, value in flags.items()]


def _rewrite(etcd, size, rng):
    """Overwrite one key with 20 to 350 MiB in total, compacting along the way.

    Small puts and txns may come before and after.
    """
    _send(etcd, _heartbeats(rng.choice((0, 150, 3000))))
    _send(etcd, list(_objects(_BATCH, 10)) * rng.choice((0, 0, 100)))
    with EtcdClient(etcd.client_url, timeout_s=60) as client:
        for _ in range(rng.randint(4, 70)):
            _send(etcd, [put(b"/state", size)] * (5 * MIB // size))
            client.compact(client.status().header.revision)
    _send(etcd, _heartbeats(rng.choice((0, 0, 1500))))


def _no_space(etcd, action):
    request = rpc_pb2.AlarmRequest(action=action, memberID=1, alarm="NOSPACE")
    _send(etcd, [("Maintenance/Alarm", request.SerializeToString())])


@contextmanager
def filled_etcd(seed, folder, cgroup=None):
    """Yield a running, filled etcd. Above 32 MiB, it restarts with a tight quota."""
    rng = random.Random(f"contents {seed}")
    shapes = SHAPES if seed < MIXED_SEED else MIXED_SHAPES
    release, shape = rng.choice(("3.4", "3.5", "3.6")), shapes[seed % len(shapes)]
    if not (binary := find_binary("etcd", release)):
        pytest.skip(f"needs etcd {release}")
    if cgroup:
        binary = cgroup.wrap(binary, folder / "etcd")
    # Keep the raft log short for mixed shapes. Large values in it raise the advised
    # limit, which would hide a wrong estimate of a defragmentation's batch.
    is_mixed = shape in MIXED_SHAPES
    snapshot_count = 1000 if is_mixed else rng.choice((1000, 1000, 10_000))
    flags = (*_FLAGS, f"--snapshot-count={snapshot_count}")
    with RealEtcd(folder / "data", *flags, binary=binary) as etcd:
        _send(etcd, _requests(shape, rng))
        # 6500 small puts push the earlier entries out of the raft log.
        _send(etcd, _heartbeats(6500 if is_mixed else rng.choice((150, 6500, 6500))))
        with EtcdClient(etcd.client_url) as client:
            size = client.status().dbSize
        if size > 32 * MIB:
            etcd.flags = [*flags, f"--quota-backend-bytes={round(1.2 * size)}"]
        yield etcd


def restart(etcd, **variables):
    etcd.stop()
    etcd.environment = variables
    etcd.start()


def _requests(shape, rng):
    large = rng.randint(100_000, 900_000)
    large_count = rng.randint(60, 200) * MIB // large
    if shape in MIXED_SHAPES:
        yield from _mixed(shape, rng, large, large_count)
    elif shape == "small":
        yield from _objects(rng.randint(200, 3000), 1000)
    elif shape == "even":
        yield from _objects(rng.randint(12_000, 40_000), rng.randint(500, 4000))
    elif shape == "leases":
        yield from (grant(0, 86_400) for _ in range(rng.randint(110_000, 200_000)))
    elif shape == "deleted":
        count = rng.randint(200_000, 300_000)
        yield from _objects(count, 10)
        yield from (delete_prefix(b"/events/%04d" % n) for n in range(count // 1000))
    elif shape == "rewrites":
        yield from _objects(rng.randint(1000, 20_000), 300)
        yield from list(_objects(_BATCH, 1000)) * rng.randint(400, 1000)
        yield from (put(b"/releases/%d" % n, large) for n in range(large_count // 2))
    else:
        yield from _objects(rng.randint(12_000, 50_000), rng.randint(50, 500))
        for n in range(large_count):
            yield put(b"/releases/%d" % (n if shape == "bulk" else 0), large)


def _mixed(shape, rng, large, large_count):
    count, size = rng.randint(60_000, 120_000), rng.randint(50, 300)
    if shape in ("few-keys", "row-once-compacted"):
        calls = list(_objects(_BATCH, size)) * (count // _BATCH)
    else:
        calls = list(_objects(count, size))
    at = rng.randrange(len(calls))
    for n in range(large_count):
        if shape in ("spread", "row-once-compacted"):
            at = rng.randrange(len(calls))
        name = 0 if shape in ("old-row", "few-keys") else n
        calls.insert(at, put(b"/events/large-%d" % name, large))
    if shape == "old-row":
        calls += _objects(count, size)
    return calls


def _objects(count, size):
    for at in range(0, count, _BATCH):
        yield put_batch((b"/events/%07d" % n, size, 0) for n in range(at, at + _BATCH))


def _heartbeats(count):
    return [put(b"/nodes/%d" % (n % 50), 100) for n in range(count)]


def _send(etcd, calls):
    with closing(Connection(etcd.endpoint)) as connection:
        connection.pipeline(calls)
        connection.call("Maintenance/Hash")  # commits the backend


def _page(etcd, path):
    with urlopen(etcd.client_url + path) as response:
        return response.read()


def _readings(etcd, folder):
    for _ in range(2):  # two GCs, as Go would run in four idle minutes
        _page(etcd, "/debug/pprof/heap?gc=1")
    subsets = [s for n in range(len(SOURCES) + 1) for s in combinations(SOURCES, n)]
    subsets += _WITHOUT_FLAGS
    # The files do not change between these readings.
    files = {name: _once(getattr(stored, name)) for name in _FILE_READERS}
    leases = patch.object(counts, "read_lease_ids", _once(counts.read_lease_ids))
    with patch.multiple(stored, **files), leases:
        readings = {" ".join(removed): _without(etcd, removed) for removed in subsets}
    scrape = folder / "metrics.txt"
    # Remove the alarm metric: a restart loses it, and releases before 3.6 lack it.
    scrape.write_text(re.sub(f".*{ALARMS}.*\n", "", _page(etcd, "/metrics").decode()))
    log = folder / "saved.log"
    log.write_text(etcd.log)
    return readings | {
        "all but a scrape": collect(scrape),
        "all but a scrape and the log": collect(scrape, log),
    }


def _once(function):
    results = []

    def call(*arguments):
        if not results:
            results.append(function(*arguments))
        return results[0]

    return call


def _without(etcd, removed):
    with ExitStack() as stack:
        for source in removed:
            for name in _READERS.get(source, ()):
                stack.enter_context(patch(f"miniet.{name}", return_value=None))
        if "flags" in removed:  # as with a config file that cannot be read
            unknown = Settings({}, is_whole=False)
            stack.enter_context(patch.object(Settings, "read", return_value=unknown))
        return collect(
            etcd.client_url,
            remote="host" in removed,
            pprof="profile" not in removed,
            interval_s=0,
        )


def _status(etcd, name):
    status = Path(f"/proc/{etcd.pid}/status").read_text()
    return int(re.search(rf"{name}:\s+(\d+)", status)[1]) * 1024


def _defragmentation_bytes(etcd):
    peak = 0
    with (
        EtcdClient(etcd.client_url, timeout_s=120) as client,
        ThreadPoolExecutor() as pool,
    ):
        call, is_done = pool.submit(client.defragment), False
        while not is_done:
            is_done = bool(wait([call], 0.01).done)
            peak = max(peak, _status(etcd, "RssAnon"))
        call.result()
    return peak
