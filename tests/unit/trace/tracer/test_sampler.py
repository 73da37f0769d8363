"""Each rule of the sampler, on a simulated heap."""

from collections import Counter
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from miniet.common.units import KIB, MIB
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.traced import Line
from miniet.trace.data import marks
from miniet.trace.data.samples import MAPPED
from miniet.trace.tracer import sampler

SERVER, BACKEND, WATCH = Component.SERVER, Component.BACKEND, Component.WATCH


class Server:
    """Its heap is the counted items, plus `extra` by component or for the caller."""

    def __init__(self):
        self.has_own_process, self.is_idle, self.has_time = False, True, False
        self.events, self.extra, self.now = Counter(), Counter(), Counts()
        self.overlapped_bytes = self.copied = self.arriving = self.unsent = 0
        self.streamed = self.mapped = self.sample_count = 0
        self.holding = [SERVER]
        self.poll = lambda: False
        self.state = lambda: (self.now, self.streamed)
        self.holders = lambda: self.holding
        self.copied_bytes_total = lambda: self.copied
        self.arriving_bytes = lambda: self.arriving
        self.unsent_bytes = lambda: self.unsent
        self.streamed_total = lambda: self.streamed
        self.mapped_bytes = lambda: self.mapped

    def counts(self):
        self.sample_count += 1
        return self.now

    def sizes(self):
        return Counter(estimated_bytes(self.now)) + self.extra

    def lines(self):
        return {c: (Line("file", 1, self.sizes()[c], 1),) for c in Component}

    def step(self, extra=(), counts=(), **state):
        """Change the server, and reach a checkpoint."""
        self.extra.update(dict(extra))
        self.now = replace(self.now, **dict(counts))
        vars(self).update(state)
        self.sampler.check()

    def measure(self):
        self.sampler.tick("measured")

    def size(self, component):
        return self.sampler.tick()[component.label]

    def most(self, component):
        return self.sampler.peak.most[component.label]


@pytest.fixture
def server(monkeypatch):
    server = Server()
    tracemalloc = SimpleNamespace(
        is_tracing=lambda: True,
        get_traced_memory=lambda: [server.sizes().total() + server.arriving],
    )
    monkeypatch.setattr(sampler, "tracemalloc", tracemalloc)
    monkeypatch.setattr(sampler, "thread_time", count().__next__)
    monkeypatch.setattr(sampler.stacks, "attribute", lambda _: [server.lines()])
    monkeypatch.setattr(sampler.Sampler, "_has_time", lambda *_: server.has_time)
    for name in ("untraced_bytes", "untraced_frees"):
        monkeypatch.setattr(sampler, name, lambda *_: Counter())
    traced = SimpleNamespace(lines=server.lines())
    start = SimpleNamespace(counts=server.now, traced=traced, process=None)
    server.sampler = sampler.Sampler(server, start)
    return server


def test_allocation_by_client_code_triggers_no_sample(server):
    server.step({"caller": 10 * MIB})
    assert (server.sample_count, server.most(SERVER)) == (0, 0)


def test_incoming_request_data_is_not_attributed_to_the_server(server):
    server.step(arriving=MIB, is_idle=False)
    assert (server.sample_count, server.most(SERVER)) == (1, 0)


def test_memory_freed_by_client_code_does_not_hide_server_growth(server):
    server.step({"caller": 2 * MIB})
    server.step({"caller": -2 * MIB}, is_idle=False, has_time=True)
    server.step(counts={"response_in_flight_bytes": MIB})
    assert server.most(SERVER) == MIB


def test_server_growth_is_detected_even_if_client_code_frees_its_request_meanwhile(
    server,
):
    server.step({"caller": MIB})
    server.step({"caller": -MIB, SERVER: MIB}, is_idle=False, overlapped_bytes=MIB)
    server.sampler.tick()
    assert server.most(SERVER) == MIB


def test_freeing_watch_events_does_not_hide_simultaneous_backend_growth(server):
    server.step({WATCH: MIB}, is_idle=False, holding=[WATCH, SERVER, BACKEND])
    server.measure()
    server.step({WATCH: -MIB, BACKEND: 1200 * KIB})
    assert server.most(BACKEND) >= 1200 * KIB


def test_upper_bound_of_a_components_size_allows_for_a_hash_table_resize(server):
    server.step(counts={"lease_count": 50_000}, has_time=True)
    server.step({Component.LEASE: MIB}, {"lease_count": 50_001}, has_time=False)
    assert server.most(Component.LEASE) >= server.sizes()[Component.LEASE]


@pytest.mark.parametrize("has_own_process", [False, True])
def test_unexplained_growth_is_attributed_to_the_server_only_if_it_runs_standalone(
    server, has_own_process
):
    server.step({SERVER: MIB}, is_idle=False, has_own_process=has_own_process)
    assert (server.size(SERVER), server.most(SERVER)) == (MIB * has_own_process, MIB)


def test_copied_values_are_attributed_to_the_server_until_they_are_freed(server):
    server.step({SERVER: 10 * MIB}, is_idle=False, copied=10 * MIB)
    server.step({SERVER: -6 * MIB})
    assert server.sampler.samples.series(SERVER.label) == [0, 10 * MIB, 4 * MIB]


@pytest.mark.parametrize("unsent", [0, MIB])
def test_only_unsent_responses_stay_attributed_to_an_idle_server(server, unsent):
    server.step({SERVER: 3 * MIB}, {"stream_count": 1}, is_idle=False)
    server.measure()
    moved = 3 * MIB - unsent
    server.step({SERVER: -moved, "caller": moved}, is_idle=True, unsent=unsent)
    assert server.size(SERVER) == server.sizes()[SERVER]


@pytest.mark.parametrize(
    "change",
    [{"streamed": 1}, {"counts": {"connection_count": 1}}, {"has_own_process": True}],
)
def test_upper_bound_of_an_idle_servers_size_allows_for_connection_growth(
    server, change
):
    server.step({SERVER: MIB}, **change)
    assert server.most(SERVER) >= MIB


def test_periodic_sample_attributes_growth_during_a_put_to_the_engine(server):
    server.step({Component.ENGINE: MIB}, {"put_total": 1}, has_time=True)
    assert server.size(Component.ENGINE) == MIB


def test_repeated_events_are_counted_without_taking_a_sample_for_each(server):
    for total in range(1, 101):
        server.step(events=Counter({marks.CLOSE: total}))
    server.sampler.tick()
    assert server.sample_count == 2
    assert [mark.count for mark in server.sampler.marks.values()] == [100]


def test_resident_size_of_the_db_is_sampled_before_and_after_a_defragmentation(server):
    server.sampler.tick()
    server.step(mapped=9 * MIB, events=Counter({marks.DEFRAGMENTATION: 1}))
    server.step(mapped=MIB)
    server.sampler.tick()
    assert server.sampler.samples.series(MAPPED)[-2:] == [9 * MIB, MIB]
