"""The large graph, for any position of its sliders, is that of etcd 3.6.

Each etcd gets the command that the page prints, and the load at the page's pace. A busy
machine is slower, so the client times its compactions by the page's clock.

After a change to the simulation, move `FIRST_SEED`: only a first score is a blind one.
"""

import re
import shlex
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from random import Random
from statistics import median

import pytest

from miniet.client import ClientError
from miniet.clock import ManualClock
from miniet.common.units import MIB
from miniet.engine.compactor import PeriodicCompactor
from miniet.memory.predict.simulation import write_seconds
from miniet.memory.process import read_process
from miniet.releases import DEFAULT_RELEASE
from miniet.tools.explore.projection import CONTROLS, Settings, project
from tests.conformance.lessons.replay import EtcdSandbox
from tests.support.binaries import find_binary
from tests.support.cgroup import can_create_cgroups, new_cgroup
from tests.support.served import wait_until

pytestmark = [pytest.mark.etcd, pytest.mark.slow]
FIRST_SEED, SEED_COUNT = 100, 20
WRITTEN_BYTES_MAX = 2048 * MIB
"""A larger load needs over 8 GiB of memory and disk."""
SAFE_SEEDS = range(300, 310)


@pytest.fixture
def binary():
    return find_binary("etcd", DEFAULT_RELEASE) or pytest.skip("no etcd 3.6")


def settings_of(seed):
    """Without a limit, which would make the peak trivial to predict."""
    random, names = Random(seed), [name for name in CONTROLS if name != "limit_bytes"]
    while True:
        drawn = {n: random.choice([*CONTROLS[n].values.values()]) for n in names}
        if drawn["puts"] * drawn["value_bytes"] <= WRITTEN_BYTES_MAX:
            return Settings(**drawn)


@contextmanager
def started(binary, settings):
    variable, _, *flags = shlex.split(project(settings)["command"], comments=True)
    environment = dict([variable.split("=")])
    etcds = EtcdSandbox(binary, flags=flags, environment=environment, is_default=True)
    try:
        etcds.start()
        yield etcds.leader
    finally:
        etcds.stop()


def load(member, settings):
    """Yield the number of each put that has succeeded."""
    client, value = member.client(), bytes(settings.value_bytes)
    clock = ManualClock(time.monotonic())
    compactor = PeriodicCompactor(clock, settings.retention_s)
    for done in range(1, settings.puts + 1):
        revision = client.put("foo", value)
        yield done
        clock.advance(write_seconds(settings.value_bytes))
        time.sleep(max(0, clock.monotonic_s() - time.monotonic()))
        if settings.retention_s and (due := compactor.step(revision, is_leader=True)):
            client.compact(due, physical=False)
            compactor.succeeded(due)
    client.compact(revision)
    client.defragment()


def peak_and_end(settings):
    rows = project(settings)["history"]
    sizes = [sum(point["parts"].values()) for row in rows for point in row["points"]]
    return max(sizes), sizes[-1]


def errors(binary, settings):
    with started(binary, settings) as member:
        start_s = time.monotonic()
        puts = max(load(member, settings))
        slowdown = (time.monotonic() - start_s) / write_seconds(settings.value_bytes)
        process = read_process(member.pid)
    shown = peak_and_end(settings)
    real = process.peak_resident_bytes, process.resident_bytes
    sys.stdout.write(
        f"\n{settings}: peak and end {[each // MIB for each in shown]} MiB, etcd "
        f"{[each // MIB for each in real]} in {slowdown / puts:.1f} times the time"
    )
    return [abs(ours / theirs - 1) for ours, theirs in zip(shown, real, strict=True)]


@pytest.mark.timeout(1_800)
def test_predicted_peak_and_final_rss_match_etcd(binary):
    drawn = map(settings_of, range(FIRST_SEED, FIRST_SEED + SEED_COUNT))
    with ThreadPoolExecutor(2) as pool:
        found = list(pool.map(lambda each: errors(binary, each), drawn))
    peak, end = map(median, zip(*found, strict=True))
    sys.stdout.write(f"\nmedian error: peak {peak:.1%}, final RSS {end:.1%}")
    assert max(peak, end) <= 0.1


@contextmanager
def limited(binary, settings, directory):
    if not can_create_cgroups():
        pytest.skip("needs root for a cgroup")
    with new_cgroup() as group:
        group.set_limit(settings.limit_bytes)
        wrapped = group.wrap(binary, directory / "etcd")
        with started(wrapped, settings) as member:
            yield group, member


@pytest.mark.timeout(300)
def test_etcd_is_oom_killed_after_about_as_many_puts_as_the_explorer_predicts(
    binary, tmp_path
):
    settings, done = Settings(limit_bytes=512 * MIB), []
    marked = int(re.search(r"near put (\d+)", project(settings)["outcome"])[1])
    with limited(binary, settings, tmp_path) as (group, member):
        with pytest.raises(ClientError):
            done.extend(load(member, settings))
        wait_until(group.is_oom_killed, "the OOM kill")
    sys.stdout.write(f"\nmarked at put {marked}, killed after {len(done)}")
    assert marked == pytest.approx(len(done), rel=0.25)


@pytest.mark.timeout(300)
def test_etcd_is_not_oom_killed_if_only_mapped_pages_exceed_its_memory_limit(
    binary, tmp_path
):
    settings = Settings(catch_up=100, gogc=50, limit_bytes=512 * MIB)
    assert peak_and_end(Settings(catch_up=100, gogc=50))[0] > 2 * settings.limit_bytes
    assert not project(settings)["is_killed"]
    with limited(binary, settings, tmp_path) as (group, member):
        assert max(load(member, settings)) == settings.puts
        assert not group.is_oom_killed()


def is_called_safe(settings):
    outcome = project(settings, has_restart=True)["outcome"]
    return outcome.startswith("Not killed, even by a restart")


def safe_settings_of(seed):
    """Return a short load under the lowest limit that the page calls safe.

    For an even seed, a limit 15% lower would not be called safe.
    """
    random, limits = Random(seed), CONTROLS["limit_bytes"].values.values()
    while True:
        drawn = settings_of(random.random())
        if drawn.puts > 5_000 or not 16 <= drawn.puts * drawn.value_bytes / MIB <= 640:
            continue
        confined = (replace(drawn, limit_bytes=limit) for limit in limits)
        safe = next(filter(is_called_safe, confined))
        lower = replace(safe, limit_bytes=round(0.85 * safe.limit_bytes))
        if seed % 2 or not is_called_safe(lower):
            return safe


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SAFE_SEEDS)
def test_etcd_is_not_oom_killed_with_settings_that_the_explorer_predicts_are_safe(
    binary, tmp_path, seed
):
    settings = safe_settings_of(seed)
    outcome = project(settings, has_restart=True)["outcome"]
    sys.stdout.write(f"\n{settings}: {outcome}")
    with limited(binary, settings, tmp_path) as (group, member):
        assert max(load(member, settings)) == settings.puts
        revision = member.client().status().header.revision
        member.restart()
        assert member.client().put("foo", bytes(settings.value_bytes)) == revision + 1
        assert not group.is_oom_killed()
