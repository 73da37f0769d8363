"""Evidence ablation on real etcds. `unit/doctor` has the same on stored evidence."""

import subprocess

import pytest

from benchmarks.incidents.cgroup import evict
from miniet.client import EtcdClient
from miniet.evidence import collect
from miniet.units import MIB
from tests.support.ablation.members import (
    MIXED_SEED,
    SHAPES,
    filled_etcd,
    record,
    restart,
)
from tests.support.ablation.rules import DEMAND, violations
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.unit.doctor.members import page

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(600)]

ETCDCTL = find_binary("etcdctl", "3.6")
BULK_SEEDS = range(1001, 1071, len(SHAPES))
MIXED_SEEDS = range(MIXED_SEED, MIXED_SEED + 5)
_MISTAKEN = pytest.mark.xfail(reason="deleted keys are taken for a replayed raft log")
TOO_HIGH = pytest.param(706, marks=[pytest.mark.slow, _MISTAKEN])


def slow(seeds):
    return [pytest.param(seed, marks=pytest.mark.slow) for seed in seeds]


@pytest.mark.parametrize(
    "seed", [119, TOO_HIGH, *slow({*range(700, 714), *MIXED_SEEDS} - {706})]
)
def test_less_evidence_gives_no_lower_limit_and_no_cleaner_verdict(seed, tmp_path):
    assert violations(record(seed, tmp_path)) == []


@pytest.mark.skipif(not can_create_cgroups(), reason="cannot create a cgroup")
@pytest.mark.skipif(not ETCDCTL, reason="needs etcdctl 3.6")
@pytest.mark.parametrize("seed", [133, *slow([*BULK_SEEDS, *MIXED_SEEDS])])
def test_defragmentation_survives_the_limit_from_another_host(seed, tmp_path):
    with new_cgroup() as cgroup, filled_etcd(seed, tmp_path, cgroup) as etcd:
        etcd.flags = [*etcd.flags, "--unsafe-no-fsync=false"]
        restart(etcd)
        url, backup = etcd.client_url, tmp_path / "backup.db"
        report = page(collect(url, remote=True, interval_s=0))
        if "a new snapshot file" in report or seed >= MIXED_SEED:
            save = [ETCDCTL, f"--endpoints={url}", "snapshot", "save", backup]
            subprocess.run(save, env={}, check=True, capture_output=True)
            report = page(collect(url, backup, remote=True, interval_s=0))
            assert "not scanned" not in report
            assert "a new snapshot file" not in report
        evict(etcd.data_dir)
        cgroup.set_limit(int(DEMAND.search(report)[1]) * MIB)
        with EtcdClient(url, timeout_s=120) as client:
            client.compact(client.status().header.revision)
            client.defragment()
        restart(etcd)
        assert not cgroup.is_oom_killed()
