"""The simulation keeps the rules of Go's collector and of bbolt's file."""

from itertools import pairwise
from random import Random

import pytest

from miniet.predict import profile_of
from miniet.predict.bolt_file import BoltFile
from miniet.predict.collector import Collector
from miniet.predict.simulation import Simulation
from miniet.units import KIB, MIB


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


def test_collection_doubles_the_goal_and_keeps_the_pages():
    heap = Collector()
    heap.collect(50 * MIB)
    heap.allocate(40 * MIB)
    assert (heap.goal, heap.is_due) == (100 * MIB, False)
    heap.allocate(5 * MIB)
    assert heap.is_due
    resident = heap.resident
    heap.collect(50 * MIB)
    assert heap.resident == pytest.approx(resident, rel=0.01)


@pytest.mark.parametrize("puts", range(1, 40, 3))
def test_compaction_never_lowers_rss(puts):
    simulation = loaded(puts)
    before = rss(simulation)
    simulation.compact(MIB)
    assert rss(simulation) >= before
    assert simulation.file.resident == simulation.file.size


def test_small_writes_lower_rss_after_large_ones():
    simulation = loaded()
    before = rss(simulation)
    write(simulation, 200, 16 * KIB)
    assert rss(simulation) < before - 20 * MIB


def test_range_takes_twice_its_size_and_only_a_rest_returns_that():
    simulation = loaded(1, KIB)
    before = rss(simulation)
    simulation.read(100 * MIB, 100 * MIB)
    assert rss(simulation) - before == pytest.approx(200 * MIB, rel=0.15)
    simulation.idle(100)
    assert rss(simulation) > before + 100 * MIB
    simulation.idle(200)
    assert rss(simulation) < before + 5 * MIB


def test_short_rests_add_up():
    at_once, in_steps = loaded(), loaded()
    at_once.idle(300)
    for seconds in (200, 50, 50):
        in_steps.idle(seconds)
    assert rss(in_steps) == pytest.approx(rss(at_once), rel=0.02)


def test_frequent_commits_make_more_of_the_file_resident():
    slow, fast = BoltFile(16 * MIB), BoltFile(16 * MIB)
    for _ in range(64):
        slow.commit([MIB])
    for _ in range(2):
        fast.commit([MIB] * 32)
    assert slow.resident == slow.size
    assert fast.resident < 0.1 * fast.size


@pytest.mark.parametrize(("size", "mapped"), [(1.1, 2), (9, 16), (20, 36)])
def test_defragmented_file_is_mapped_with_its_unused_end(size, mapped):
    """Measured with bbolt 1.4.3."""
    file = BoltFile(16 * MIB)
    file.replace(size * MIB, is_defragmented=True)
    assert file.resident == mapped * MIB


@pytest.mark.parametrize("seed", range(10))
def test_no_part_is_negative_and_samples_are_in_order(seed):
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
