"""The loads of the stored members, and how they are recorded on real etcds."""

import json
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

from benchmarks.incidents.client import grant, guarded_put, put, put_batch
from benchmarks.workloads.http2 import CallError, Connection
from miniet.client import EtcdClient
from miniet.common.units import MIB
from miniet.diagnosis.evidence import Evidence, collect
from tests.support.ablation.members import restart
from tests.support.ablation.unstored import send_unstored
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

LOADS = {}
_PROBE = "Maintenance/Alarm", b""
"""`etcdctl endpoint health` lists the alarms, which is a raft entry."""


@dataclass(frozen=True)
class Load:
    run: Callable[[RealEtcd], None]
    release: str
    flags: tuple[str, ...]
    limit_bytes: int | None


def load(release, *flags, limit_mib=None):
    def register(run):
        LOADS[run.__name__] = Load(run, release, flags, limit_mib and limit_mib * MIB)
        return run

    return register


def record(load):
    """Return the readings of a load as JSON, without this machine's paths and ports."""
    binary, flags = find_binary("etcd", load.release), load.flags
    with TemporaryDirectory() as folder:
        data, scrape, log = (Path(folder, n) for n in ("data", "metrics", "saved.log"))
        with RealEtcd(data, "--unsafe-no-fsync", *flags, binary=binary) as etcd:
            load.run(etcd)
            readings = {"On the host": collect(etcd.client_url, interval_s=0)}
            with urlopen(f"{etcd.client_url}/metrics") as response:
                scrape.write_bytes(response.read())
            log.write_text(etcd.log)
        readings["A scrape and the log"] = collect(scrape, log)
        readings["The data directory"] = collect(data)
    limited = {where: _limited(each, load) for where, each in readings.items()}
    text = json.dumps(limited, default=Evidence.to_json)
    for own, usual in {
        folder: "/var/lib/etcd",
        etcd.endpoint: "127.0.0.1:2379",
        etcd.peer_url: "http://127.0.0.1:2380",
    }.items():
        text = text.replace(own, usual)
    return text


def _limited(evidence, load):
    settings = replace(evidence.configuration, memory_limit_bytes=load.limit_bytes)
    process = evidence.process and replace(evidence.process, cgroup=None)
    return replace(evidence, process=process, configuration=settings)


def _send(etcd, calls):
    with closing(Connection(etcd.endpoint)) as connection:
        connection.pipeline(calls)
        connection.call("Maintenance/Hash")  # commits the backend


def _heartbeats(etcd, count):
    _send(etcd, (guarded_put(b"/leases/%d" % (n % 5), 300) for n in range(count)))


def _rewrite(etcd, count, size):
    with EtcdClient(etcd.client_url, timeout_s=60) as client:
        for _ in range(count // 100):
            _send(etcd, [put(b"/app/state", size)] * 100)
            client.compact(client.status().header.revision)


@load("3.6", limit_mib=512)
def healthy_idle(etcd):
    """A new member that has only served health probes."""
    _send(etcd, [_PROBE] * 300)


@load("3.4", limit_mib=512)
def healthy_small_writes(etcd):
    """3,000 small writes, each with a comparison."""
    _heartbeats(etcd, 3000)


@load("3.5", "--snapshot-count=10000", limit_mib=512)
def healthy_sessions(etcd):
    """Writes of 2 kB, each with a lease grant and a probe, around a restart."""
    calls = [grant(0, 3600), put(b"/sessions/a", 2000), _PROBE] * 500
    _send(etcd, calls)
    restart(etcd)
    _send(etcd, calls)


@load("3.5", limit_mib=1024)
def healthy_after_crds(etcd):
    """12 values of 100 kB, each written three times, between small writes."""
    _heartbeats(etcd, 200)
    _send(etcd, (guarded_put(b"/crds/%d" % (n // 3), 100_000) for n in range(36)))
    _heartbeats(etcd, 250)


@load("3.5", limit_mib=512)
def healthy_after_import(etcd):
    """An import of 120 txns of 128 keys, followed by small writes."""
    keys = [(b"/data/%05d" % n, 500, 0) for n in range(120 * 128)]
    _send(etcd, (put_batch(keys[n : n + 128]) for n in range(0, len(keys), 128)))
    _heartbeats(etcd, 300)


@load("3.6")
def probes_after_restart(etcd):
    """300 writes of 50 kB, a restart, and 105 health probes."""
    _rewrite(etcd, 300, 50_000)
    restart(etcd)
    _send(etcd, [_PROBE] * 105)


@load("3.6")
def probes_after_writes(etcd):
    """300 writes of 50 kB, followed by 3,000 health probes."""
    _rewrite(etcd, 300, 50_000)
    _send(etcd, [_PROBE] * 3000)


@load("3.5", limit_mib=512)
def probes_between_writes(etcd):
    """110 writes of 20 kB, each followed by 20 health probes."""
    _send(etcd, [put(b"/app/state", 20_000), *[_PROBE] * 20] * 110)


@load("3.5", limit_mib=256)
def failed_txns(etcd):
    """10 small writes, and 800 txns of 40 kB whose comparison fails."""
    _heartbeats(etcd, 10)
    send_unstored(etcd, "failed txns", 40_000, 800)


@load("3.5", "--enable-v2", limit_mib=256)
def v2_writes(etcd):
    """800 v2 writes of 40 kB."""
    send_unstored(etcd, "v2 writes", 40_000, 800)


@load("3.6", limit_mib=256)
def filling_log(etcd):
    """400 writes of 100 kB."""
    _rewrite(etcd, 400, 100_000)


@load("3.4", limit_mib=256)
def filling_log_without_a_flag(etcd):
    """400 writes of 100 kB, on a release that always keeps 5,000 entries."""
    _rewrite(etcd, 400, 100_000)


@load("3.5")
def large_log(etcd):
    """5,000 writes of 30 kB."""
    _rewrite(etcd, 5000, 30_000)


@load("3.5")
def large_log_after_the_fix(etcd):
    """The large log, a restart with the advised flags, and 2,000 more writes."""
    large_log(etcd)
    flags = "--snapshot-count=500", "--experimental-snapshot-catchup-entries=500"
    etcd.flags = [*etcd.flags, *flags]
    restart(etcd)
    _rewrite(etcd, 2000, 30_000)


@load("3.5")
def large_log_after_two_restarts(etcd):
    """The large log after the fix, a second restart, and 2,000 more writes."""
    large_log_after_the_fix(etcd)
    restart(etcd)
    _rewrite(etcd, 2000, 30_000)


@load("3.6", f"--quota-backend-bytes={64 * MIB}", limit_mib=256)
def full_backend(etcd):
    """Writes of 200 kB without compaction, up to the quota."""
    with suppress(CallError):
        _send(etcd, [put(b"/app/state", 200_000)] * 1000)


@load("3.6")
def leaked_leases(etcd):
    """150,000 leases without keys, after small writes."""
    _heartbeats(etcd, 200)
    _send(etcd, [grant(0, 86_400)] * 150_000)
