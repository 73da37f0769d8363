"""The large graph, for any position of its sliders."""

import json
import re
import shlex
from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest

from miniet.common.units import KIB, MIB
from miniet.errors import MinietError
from miniet.tools.explore.projection import CONTROLS, Settings, project
from miniet.tools.explore.projector import Projector


def points_of(settings):
    return [each for row in project(settings)["history"] for each in row["points"]]


def highest(settings, part):
    return max(each["parts"][part] for each in points_of(settings))


def rss(point):
    return sum(point["parts"].values())


def drawn(seed):
    random = Random(seed)
    return Settings(
        **{name: random.choice([*CONTROLS[name].values.values()]) for name in CONTROLS}
    )


@pytest.mark.parametrize("seed", range(12))
def test_projection_predicts_oom_only_if_unreclaimable_memory_exceeds_the_limit(seed):
    settings = drawn(seed)
    free = replace(settings, limit_bytes=0)
    for row in project(free)["history"]:
        xs = [each["x"] for each in row["points"]]
        assert (xs[0], xs[-1]) == (0, 1)
        assert all(a <= b for a, b in pairwise(xs))
        assert len(xs) <= 700
    assert points_of(free)[0]["parts"]["raft_log"] < KIB
    points, limit = points_of(settings), settings.limit_bytes or float("inf")
    assert all(min(each["parts"].values()) >= 0 for each in points)
    assert max(map(rss, points)) <= limit
    needed = max(rss(each) - each["parts"]["backend"] for each in points_of(free))
    assert project(settings)["is_killed"] == (needed > limit)


def test_graph_of_an_oom_kill_ends_at_the_memory_limit_with_mapped_pages_evicted():
    graph = project(Settings(limit_bytes=512 * MIB))
    puts, *later = (row["points"] for row in graph["history"])
    assert later == [[], []]
    assert rss(puts[-1]) == pytest.approx(512 * MIB, abs=KIB)
    assert puts[-1]["parts"]["backend"] < KIB
    assert graph["outcome"].startswith("OOM-killed near put 2")


def test_reclaiming_mapped_pages_at_the_memory_limit_avoids_an_oom_kill():
    settings = Settings(catch_up=100, limit_bytes=1024 * MIB)
    assert max(map(rss, points_of(settings))) == settings.limit_bytes
    assert project(settings)["outcome"].startswith("Not killed")


@pytest.mark.parametrize(
    ("puts", "gogc", "limit_mib", "verdict"),
    [
        (1_000, 100, 256, "Not killed, even by a restart: it needs about "),
        (2_000, 100, 128, "Not killed, but it is close: it needs about "),
        (10_000, 25, 320, "Not killed, but it is close: a restart can need about "),
        (10_000, 100, 256, "Not killed here, but a restart just before a snapshot"),
        (2_000, 100, 64, r"OOM-killed near put [\d,]+: no mapped pages are left"),
        (10_000, 25, 128, r"OOM-killed near put [\d,]+, but it is close"),
        (1_000, 100, 64, "OOM-killed at every restart, but it is close"),
        (1_000, 100, 0, "Without the reclaimable .* also for a restart"),
        (10_000, 100, 0, "Without the .* for a restart just before a snapshot"),
    ],
)
def test_predicted_oom_kill_accounts_for_memory_needed_at_restart(
    puts, gogc, limit_mib, verdict
):
    load = Settings(value_bytes=16 * KIB, puts=puts, gogc=gogc)
    graph = project(replace(load, limit_bytes=limit_mib * MIB), has_restart=True)
    assert re.match(verdict, graph["outcome"])
    assert graph["is_killed"] == verdict.startswith("OOM-killed")
    assert graph["history"][-1]["text"] == "restart"
    assert bool(graph["history"][-1]["points"]) == ("near put" not in verdict)


def test_replaying_a_long_wal_causes_an_oom_kill_at_every_restart():
    advised = Settings(catch_up=100, limit_bytes=1024 * MIB)
    assert not project(advised, has_restart=True)["is_killed"]
    graph = project(replace(advised, snapshot_count=10_000), has_restart=True)
    assert graph["outcome"].startswith("OOM-killed at every restart: ")


def test_each_setting_shrinks_its_own_memory_component():
    default = Settings()
    for part, changed in {
        "raft_log": Settings(catch_up=100),
        "garbage": Settings(gogc=25),
        "backend": Settings(retention_s=1),
    }.items():
        assert highest(changed, part) < highest(default, part) / 3
    assert highest(Settings(retention_s=1), "raft_log") == highest(default, "raft_log")


def test_compaction_retention_longer_than_the_workload_does_not_change_the_graph():
    assert points_of(Settings(retention_s=30)) == points_of(Settings())


def test_suggested_etcd_command_has_the_chosen_flags_and_a_sufficient_quota():
    def words(**settings):
        return shlex.split(project(Settings(**settings))["command"], comments=True)

    assert words(puts=2_000, gogc=50, catch_up=100, limit_bytes=64 * MIB) == [
        "GOGC=50",
        "etcd",
        "--snapshot-count=100",
        "--snapshot-catchup-entries=100",
        f"--quota-backend-bytes={3 * 1024 * MIB}",
    ]
    for seconds in CONTROLS["retention_s"].values.values():
        assert words(retention_s=seconds) == ["GOGC=100", "etcd"]


@pytest.mark.extended
def test_graph_subprocess_returns_the_same_graph_and_raises_an_error_once_killed():
    projector = Projector()
    try:
        graph = project(drawn(1), has_restart=True)
        assert json.loads(projector.project(drawn(1))) == graph
        projector._process.kill()
        with pytest.raises(MinietError, match="the simulation has stopped"):
            projector.project(drawn(1))
    finally:
        projector.close()
