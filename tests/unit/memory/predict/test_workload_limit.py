"""Properties of a workload's limit, on generated workloads."""

import json
import random
from dataclasses import asdict, replace

import pytest
from click.testing import CliRunner

from miniet.cli.predict import command
from miniet.common.units import MIB
from miniet.memory.predict import Workload

LOAD = {
    "puts": 3e6,
    "keys": 1e6,
    "key_size": 500,
    "value_size": 1e6,
    "in_flight": 1000,
    "leases": 1e6,
    "connections": 1e4,
    "watchers": 1e6,
    "range_watchers": 1e5,
    "ranges": 30,
    "deletes": 1e6,
}
SETTINGS = {"puts_per_txn": 128, "snapshot_count": 1e5, "catch_up": 1e4, "streams": 1e4}
STAGES = ("compact", "defragment", "restart", "rest")


def predict(load, *words):
    for name, value in asdict(load).items():
        if value:
            words += (
                f"--{name.replace('_', '-')}" + f"={value}" * (value is not True),
            )
    return json.loads(CliRunner().invoke(command, [*words, "--json"]).output)


def limit(load, *words):
    return predict(load, *words, "--limit")["limit"]["limit_bytes"]


def drawn(rng):
    values = {
        name: round(most ** rng.uniform(0.2, 1))
        for name, most in (LOAD | SETTINGS).items()
        if name in ("puts", "value_size") or rng.random() < 0.5
    }
    words = [f"--emulate=3.{rng.randint(3, 7)}", f"--members={rng.choice((1, 3))}"]
    stages = {name: rng.random() < 0.5 for name in STAGES}
    return Workload(**values, **stages), [*words, "--write-rate=100"]


@pytest.mark.parametrize("seed", range(12))
def test_adding_operations_or_load_never_lowers_the_memory_limit(seed):
    load, words = drawn(rng := random.Random(seed))
    changes = dict.fromkeys(STAGES, True)
    for name, most in LOAD.items():
        now = getattr(load, name)
        changes[name] = now + 1 + int((now or most) * rng.random() ** 3)
    before = limit(load, *words)
    for name, value in changes.items():
        assert limit(replace(load, **{name: value}), *words) >= before, name


@pytest.mark.parametrize("seed", range(40))
def test_advised_memory_limit_fits_the_live_heap_throughout_the_workload(seed):
    load, words = drawn(random.Random(seed))
    advised = predict(load, *words, "--limit")["limit"]
    for stage in predict(load, *words)["stages"]:
        live = stage["prediction"]["live_heap"]["likely"]
        live += 2 * stage["counts"]["response_in_flight_bytes_max"]
        assert (advised["go_limit_bytes"] or advised["limit_bytes"] / 2) >= live


def test_restart_at_the_end_of_a_workload_does_not_change_the_memory_limit():
    load = Workload(puts=2000, value_size=MIB // 4, snapshot_count=1000, compact=True)
    assert limit(replace(load, restart=True)) == limit(load) >= 752 * MIB


@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_catch_up_entries_flag_is_advised_only_together_with_snapshot_count(release):
    words = ["--puts=2000", "--value-size=256KiB", f"--emulate={release}"]
    page = " ".join(CliRunner().invoke(command, words).output.split())
    assert page.count("catchup-entries") == 1
    assert "catchup-entries together with --snapshot-count" in page
