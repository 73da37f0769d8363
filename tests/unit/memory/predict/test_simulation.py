"""The simulation keeps the rules of Go's collector and of bbolt's file."""

from dataclasses import replace
from itertools import pairwise
from random import Random

import pytest

from miniet.common.units import KIB, MIB
from miniet.memory.predict import GoModel, Workload, profile_of
from miniet.memory.predict.bolt_file import BoltFile
from miniet.memory.predict.collector import Collector
from miniet.memory.predict.planned_member import BOOT_ENTRIES
from miniet.memory.predict.simulation import Simulation
from miniet.releases import release_of


def loaded(puts=16, size=MIB):
    profile = profile_of("3.6")
    simulation = Simulation(profile, profile.release.truncation(12, 3))
    write(simulation, puts, size)
    return simulation


def write(simulation, puts, size):
    for _ in range(puts):
        simulation.write(size)
    simulation.pause()


def rss(simulation):
    return sum(simulation.sample().parts.values())


def test_gc_sets_the_goal_to_twice_the_live_heap_and_keeps_rss():
    heap = Collector()
    heap.collect(50 * MIB)
    heap.allocate(40 * MIB)
    assert (heap.goal, heap.is_due) == (100 * MIB, False)
    heap.allocate(6 * MIB)
    assert heap.is_due
    resident = heap.resident
    heap.collect(50 * MIB)
    assert heap.resident == pytest.approx(resident, rel=0.01)


@pytest.mark.parametrize("gogc", [50, 100, 400])
def test_gc_is_due_when_a_large_heap_has_grown_by_gogc_percent(gogc):
    heap = Collector(gogc)
    heap.collect(500 * MIB)
    while not heap.is_due:
        heap.allocate(MIB)
    assert heap.size == pytest.approx((500 + 5 * gogc) * MIB, rel=0.01)


@pytest.mark.parametrize("puts", range(1, 40, 3))
def test_compaction_never_lowers_rss(puts):
    simulation = loaded(puts)
    before = rss(simulation)
    simulation.compact(MIB)
    assert rss(simulation) >= before
    assert simulation.file.resident == simulation.file.size


def test_small_writes_after_large_writes_lower_rss():
    simulation = loaded()
    before = rss(simulation)
    write(simulation, 200, 16 * KIB)
    assert rss(simulation) < before - 20 * MIB


def test_range_response_adds_twice_its_size_to_rss_until_etcd_has_idled_for_minutes():
    simulation = loaded(1, KIB)
    before = rss(simulation)
    simulation.read(100 * MIB, 100 * MIB)
    assert rss(simulation) - before == pytest.approx(200 * MIB, rel=0.15)
    for _ in range(4):  # past the first forced collection
        simulation.idle(50)
        assert rss(simulation) > before + 100 * MIB
    simulation.idle(50)
    assert rss(simulation) < before + 5 * MIB


def test_several_short_idle_periods_give_the_same_rss_as_one_long_period():
    at_once, in_steps = loaded(), loaded()
    at_once.idle(300)
    for seconds in (200, 50, 50):
        in_steps.idle(seconds)
    assert rss(in_steps) == pytest.approx(rss(at_once), rel=0.02)


def test_frequent_commits_make_more_of_the_file_resident():
    slow, fast = BoltFile(release_of("3.6")), BoltFile(release_of("3.6"))
    for _ in range(64):
        slow.commit([MIB])
    for _ in range(2):
        fast.commit([MIB] * 32)
    assert slow.resident == slow.size
    assert fast.resident < 0.1 * fast.size


@pytest.mark.parametrize(("size", "mapped"), [(1.1, 2), (9, 16), (20, 36)])
def test_unused_end_of_the_db_file_is_resident_after_defragmentation(size, mapped):
    """Measured with bbolt 1.4.3."""
    file = BoltFile(release_of("3.6"))
    file.replace(size * MIB, is_defragmented=True)
    assert file.resident == mapped * MIB


@pytest.mark.parametrize(
    ("version", "lengths"),
    [
        ("3.4.23", [3, 3, 6]),
        ("3.5.33", [16, 16, 22]),
        ("3.6.14", [16, 16, 16]),
        ("3.7.1", [16, 16, 16]),
    ],
)
def test_only_etcd_3_5_preallocates_when_its_db_file_first_grows_after_a_restart(
    version, lengths
):
    """Measured in MiB: after 2 puts of 1 MiB, a restart, and 1 more put."""
    file, found = BoltFile(release_of(version)), []
    for count in (2, 0, 1):
        if not count:
            file.open()
        for _ in range(count):
            file.commit([MIB])
        found.append(file.length / MIB)
    assert found == pytest.approx(lengths, abs=1)
    file.commit([MIB])  # a later commit uses the space that is left
    assert file.length == max(found[-1] * MIB, file.size)


@pytest.mark.parametrize(("version", "most"), [("3.5", 22), ("3.6", 16)])
def test_upper_bound_of_resident_pages_assumes_that_any_commit_may_grow_the_file(
    version, most
):
    """The small value may or may not fit into free pages."""
    file = BoltFile(release_of(version))
    file.open()
    file.commit([KIB])
    file.commit([MIB] * 6)
    file.open()
    assert file.resident_range[1] / MIB == pytest.approx(most, abs=0.2)
    file.replace(1.1 * MIB, is_defragmented=True)
    assert file.resident_range[1] < 4 * MIB


def test_upper_bound_of_resident_pages_allows_for_leaves_that_are_not_reused():
    """On a slow disk, these 32 MiB of values added 45 MiB to etcd 3.6's file."""
    file = BoltFile(release_of("3.6"))
    for _ in range(8):
        file.commit([512 * KIB] * 8)
    assert 45 * MIB < file.resident_range[1] < 50 * MIB
    file.replace(32 * MIB, is_defragmented=False)  # this file's size is known
    assert file.resident_range[1] < 37 * MIB


@pytest.mark.parametrize("seed", range(10))
def test_simulated_sizes_are_never_negative_and_total_allocation_never_falls(seed):
    random, simulation = Random(seed), loaded(0)
    for _ in range(20):
        size = random.choice((1, KIB, 100 * KIB, MIB, 20 * MIB))
        request, *arguments = random.choice(
            [
                (write, simulation, 15, min(size, MIB)),
                (simulation.read, size, size),
                (simulation.compact, size),
                (simulation.defragment, size, random.choice((1, 50_000))),
                (simulation.receive_snapshot, size, size),
                (simulation.restart, size),
                (simulation.idle, random.choice((1, 130, 86_400))),
                (simulation.hold, {"watchers": size}),
            ]
        )
        request(*arguments)
        simulation.sample()
        assert all(min(each.parts.values()) >= 0 for each in simulation.samples)
    assert all(a.allocated <= b.allocated for a, b in pairwise(simulation.samples))


def one_client_load(seed):
    """Half of them end within ten puts of a raft snapshot on disk."""
    random = Random(seed)
    snapshot_count = random.choice((500, 2_000, 5_000))
    puts = round(10 ** random.uniform(2, 4))
    if seed % 2:
        puts = snapshot_count + random.randint(-10, 10)
    return Workload(
        puts=puts,
        value_size=round(2 ** random.uniform(8, 20)),
        snapshot_count=snapshot_count,
        catch_up=random.choice((100, 1_000, 5_000)),
        compact=True,
        defragment=True,
    )


def predicted(load, profile):
    model = GoModel(profile, {"snapshot-count": str(load.snapshot_count)})
    return [model.step(stage.counts) for stage in load.stages(profile)]


def simulated(load, profile):
    rule = profile.release.truncation(load.snapshot_count or None, load.catch_up)
    simulation = Simulation(profile, rule)
    for size in [0] * BOOT_ENTRIES + [load.value_size] * load.puts:
        simulation.write(size)
    simulation.compact(load.value_size)
    simulation.defragment(load.value_size, 1)
    return simulation


@pytest.mark.parametrize("release", ["3.5", "3.6"])
@pytest.mark.parametrize("seed", range(20))
def test_prediction_agrees_with_the_simulation_for_one_client(release, seed):
    load, profile = one_client_load(seed), profile_of(release)
    _, loaded, *_, last = predicted(load, profile)
    # A prediction allows for the full write buffers that only many clients cause.
    buffers = 2 * loaded.components["backend"].likely
    simulation = simulated(load, profile)
    # It also does not know how far the last cycle of the collector has come.
    found, goal = rss(simulation), simulation.sample().goal
    assert found / 1.25 <= last.resident.likely <= 1.25 * max(found, goal) + buffers


@pytest.mark.parametrize("seed", range(20))
def test_snapshot_on_disk_does_not_change_the_prediction_for_etcd_3_6(seed):
    load, profile = one_client_load(seed), profile_of("3.6")
    sizes = [
        predicted(replace(load, snapshot_count=count), profile)[-1].resident.likely
        for count in (100, load.puts, load.puts + 10, 100_000)
    ]
    # The last truncation may be up to 100 entries earlier or later.
    assert max(sizes) <= 1.05 * min(sizes) + 200 * load.value_size


def test_simulation_matches_the_prediction_for_the_demo_workload():
    load = Workload(puts=1_000, value_size=MIB, compact=True, defragment=True)
    profile = profile_of("3.6")
    demo = predicted(load, profile)[-1].resident.likely
    assert rss(simulated(load, profile)) == pytest.approx(demo, rel=0.1)
