"""`make test` starts no more workers than its container can run."""

import os

import pytest

from tests.support.workers import worker_count

V1, V2 = "3:cpu,cpuacct:/docker/a", "0::/pod/app"
PERIOD = {"cpu,cpuacct/cpu.cfs_period_us": 100000}
EMPTY = {"memory.current": 0, "memory.stat": "active_file 0\ninactive_file 0"}


@pytest.fixture(autouse=True)
def _eight_of_many_cpus(monkeypatch):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(8), raising=False)


def test_worker_count_falls_back_to_cpu_affinity_if_procfs_is_missing(tmp_path):
    assert worker_count(tmp_path) == 9


@pytest.mark.parametrize(
    ("group", "limits", "expected"),
    [
        (V2, {"pod/app/cpu.max": "max 100000"}, 9),
        (V2, {"pod/app/cpu.max": "max 100000", "pod/cpu.max": "150000 100000"}, 3),
        (V1, PERIOD | {"cpu,cpuacct/cpu.cfs_quota_us": -1}, 9),
        (V1, PERIOD | {"cpu,cpuacct/cpu.cfs_quota_us": 100000}, 2),
        (V2, EMPTY | {"memory.max": 2**31}, 3),
        (V2, EMPTY | {"memory.max": 2**30}, 1),
        (V2, EMPTY | {"memory.max": 2**28}, 1),
    ],
)
def test_cgroup_limits_the_workers(tmp_path, group, limits, expected):
    files = {f"sys/fs/cgroup/{name}": text for name, text in limits.items()}
    files |= {"proc/self/cgroup": group, "proc/meminfo": "MemAvailable: 64000000 kB"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert worker_count(tmp_path) == expected
