"""Evidence ablation on real etcds. The doctor's unit tests use stored evidence."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import miniet
from benchmarks.incidents.cgroup import evict
from miniet.client import EtcdClient
from miniet.common.units import MIB
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.evidence.node.host import is_on_tmpfs
from tests.support.ablation.members import (
    BACKGROUND_SEED,
    LOG_SEED,
    MIXED_SEED,
    SHAPES,
    TXN_SEED,
    UNSTORED_SEED,
    filled_etcd,
    record,
    restart,
)
from tests.support.ablation.rules import DEMAND, violations
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.support.real_etcd import RealEtcd
from tests.unit.diagnosis.doctor.members import page

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(600)]

ETCDCTL = find_binary("etcdctl", "3.6")
ETCDUTL = find_binary("etcdutl", "3.6")
BULK_SEEDS = range(1001, 1071, len(SHAPES))
MIXED_SEEDS = range(MIXED_SEED, MIXED_SEED + 5)
LOG_SEEDS = range(LOG_SEED, LOG_SEED + 8)
TXN_SEEDS = range(TXN_SEED + 3, TXN_SEED + 11)
BACKGROUND_SEEDS = range(BACKGROUND_SEED, BACKGROUND_SEED + 12)
SEEDS = [*range(700, 714), *MIXED_SEEDS, *LOG_SEEDS, *TXN_SEEDS, *BACKGROUND_SEEDS]
SEEDS += range(UNSTORED_SEED, UNSTORED_SEED + 12)


def slow(seeds):
    return [pytest.param(seed, marks=pytest.mark.slow) for seed in seeds]


def save_snapshot(url, path):
    save = [ETCDCTL, f"--endpoints={url}", "snapshot", "save", path]
    subprocess.run(save, env={}, check=True, capture_output=True)


@pytest.mark.parametrize("seed", [119, *slow(SEEDS)])
def test_less_evidence_never_gives_a_lower_memory_limit_or_a_healthier_verdict(
    seed, tmp_path
):
    assert violations(record(seed, tmp_path)) == []


@pytest.mark.skipif(not can_create_cgroups(), reason="cannot create a cgroup")
@pytest.mark.skipif(not ETCDCTL, reason="needs etcdctl 3.6")
@pytest.mark.parametrize("seed", [133, *slow([*BULK_SEEDS, *MIXED_SEEDS])])
def test_only_the_host_gives_a_memory_limit_and_a_defragmentation_fits_in_it(
    seed, tmp_path
):
    with new_cgroup() as cgroup, filled_etcd(seed, tmp_path, cgroup) as etcd:
        etcd.flags = [*etcd.flags, "--unsafe-no-fsync=false"]
        restart(etcd)
        url, backup = etcd.client_url, tmp_path / "backup.db"
        log = tmp_path / "saved.log"
        log.write_text(etcd.log)
        save_snapshot(url, backup)
        remote = page(collect(url, log, backup, remote=True, interval_s=0))
        assert "not scanned" not in remote
        assert not DEMAND.search(remote)
        # The steps name no limit for a member whose cgroup has none.
        local = collect(url, log, interval_s=0)
        report = page(replace(local, process=replace(local.process, cgroup=None)))
        evict(etcd.data_dir)
        cgroup.set_limit(int(DEMAND.search(report)[1]) * MIB)
        with EtcdClient(url, timeout_s=120) as client:
            client.compact(client.status().header.revision)
            client.defragment()
        restart(etcd)
        assert not cgroup.is_oom_killed()


@pytest.mark.skipif(not can_create_cgroups(), reason="cannot create a cgroup")
@pytest.mark.skipif(not ETCDCTL, reason="needs etcdctl 3.6")
@pytest.mark.parametrize("seed", [133, *slow([*BULK_SEEDS, *MIXED_SEEDS])])
def test_restored_member_starts_under_the_limit_from_its_snapshot(seed, tmp_path):
    backup, restored = tmp_path / "backup.db", tmp_path / "restored"
    with new_cgroup() as cgroup, filled_etcd(seed, tmp_path, cgroup) as etcd:
        save_snapshot(etcd.client_url, backup)
        diagnosis = miniet.diagnose(backup)
        assert not diagnosis.limits
        etcd.stop()
        words = ["snapshot", "restore", backup, f"--data-dir={restored}"]
        subprocess.run([ETCDUTL, *words], env={}, check=True, capture_output=True)
        shutil.rmtree(etcd.data_dir)
        restored.rename(etcd.data_dir)
        evict(etcd.data_dir)
        cgroup.set_limit(diagnosis.startup_limit_bytes)
        restart(etcd)
        assert not cgroup.is_oom_killed()


@pytest.mark.skipif(not is_on_tmpfs(Path("/dev/shm/file")), reason="needs a tmpfs")
def test_startup_limit_includes_a_data_directory_on_a_tmpfs(short_log):
    etcd, client = short_log
    if is_on_tmpfs(etcd.data_dir):
        pytest.skip("needs a temporary directory on a disk")
    client.put_all((b"/large/%d" % n, bytes(MIB)) for n in range(5))
    etcd.stop()
    on_disk = miniet.diagnose(etcd.data_dir).startup_limit_bytes
    with TemporaryDirectory(dir="/dev/shm") as folder:
        copy = shutil.copytree(etcd.data_dir, Path(folder, "data"))
        assert miniet.diagnose(copy).startup_limit_bytes >= on_disk + 128 * MIB


@pytest.fixture
def short_log(tmp_path):
    """An etcd 3.6 whose raft log has far fewer entries than its WAL, and a client."""
    if not (binary := find_binary("etcd", "3.6")):
        pytest.skip("needs etcd 3.6")
    flags = (
        "--snapshot-catchup-entries=10",
        "--snapshot-count=10000",
        "--unsafe-no-fsync",
    )
    with (
        RealEtcd(tmp_path / "data", *flags, binary=binary) as etcd,
        EtcdClient(etcd.client_url, timeout_s=60) as client,
    ):
        yield etcd, client


def test_advised_memory_limit_includes_wal_entries_that_only_a_restart_loads(short_log):
    etcd, client = short_log
    for _ in range(30):
        client.put_all(
            [(b"large", bytes(MIB))] * 10 + [(b"small", b"")] * 110, in_flight=2
        )
        client.compact(client.put("tick"))
    client.put_all([(b"small", b"")] * 300)
    limit = miniet.diagnose(collect(etcd.client_url, interval_s=0)).observed_limit
    assert 300 * MIB < limit.largest.live_bytes < 500 * MIB
    remote = collect(etcd.client_url, remote=True, interval_s=0)
    assert miniet.diagnose(remote).observed_limit is None


def test_doctor_does_not_overlook_old_revisions_after_multi_key_txns_and_a_restart(
    short_log,
):
    etcd, client = short_log
    for batch in range(30):
        client.put_together((b"/small/%d/%d" % (batch, n), b"") for n in range(100))
    client.put_all((b"/large/%d" % n, bytes(MIB)) for n in range(100))
    client.delete("/large/", prefix=True)
    restart(etcd)
    assert "keeps 200 old revisions" in page(collect(etcd.client_url, interval_s=0))
    remote = miniet.diagnose(collect(etcd.client_url, remote=True, interval_s=0))
    assert "history" in dict(remote.not_judged)
