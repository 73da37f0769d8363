"""The sizes that miniet estimates from its counts are those that tracemalloc measures.

Each function below fills one structure from a seed, yields, and removes some items.
`inspect` estimates what the structure holds, and a trace what the removal frees.
"""

import gc
from dataclasses import fields
from operator import attrgetter
from random import Random

import pytest

from miniet.common.units import KIB
from miniet.engine.requests import RequestKind
from miniet.memory import tracing
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.memory.inspection.model import Structure
from miniet.memory.inspection.sizes import sizes
from miniet.pb import rpc_pb2
from miniet.watch import WatchCreate
from tests.support.driven_member import driven_member
from tests.unit.memory.captures import capture

pytestmark = pytest.mark.traced

ERROR_MAX = 0.25
NOISE_BYTES = 6 * KIB


def key_of(number, random):
    return b"/%d/" % number + b"k" * random.choice([0, 10, 60])


def value_of(random):
    return bytes(random.choice([0, 30, 300, 3000]))


def put(store, key, value=b""):
    with store.write() as txn:
        txn.put(key, value)


def raft_log(member, random):
    for _ in range(random.randint(4, 10)):
        size = random.choice([0, 30, 300, 3000])
        request = rpc_pb2.PutRequest(key=b"key", value=bytes(size))
        member.propose_all(RequestKind.PUT, [request] * 40)
    yield
    log = member.engine._raft_storage
    log.compact(random.randint(log.last_index() // 2, log.last_index() - 1))


def index(member, random, key_count=None, delete_share=None):
    store = member.engine.store
    keys = [key_of(n, random) for n in range(key_count or random.choice([5, 60, 400]))]
    delete_share = delete_share or random.choice([0.02, 0.3, 0.8])
    live = set()
    for key in random.choices(keys, k=1000):
        if key in live and random.random() < delete_share:
            live.remove(key)
            store.delete_keys([key])
        else:
            live.add(key)
            put(store, key)
    yield
    store.compact(store.current_revision - random.choice([0, 200]))
    member.turn()


def lock(member, random):
    return index(member, random, key_count=1, delete_share=1)


def backend(member, random):
    """Its pages are not on the heap, so both sizes are 0, within the noise."""
    store = member.engine.store
    for number in range(200):
        put(store, key_of(number % 20, random), value_of(random))
    member.backend.commit()
    yield
    store.compact(store.current_revision)
    member.turn()


def leases(member, random):
    lessor = member.engine.lessor
    ids = [random.getrandbits(62) for _ in range(random.randint(100, 300))]
    key_counts = random.choice([[0], [1], [0, 1, 1, 3], [1, 12]])
    for id in ids:
        lessor.grant(id, random.randint(600, 6000))
        for number in range(random.choice(key_counts)):
            lessor.attach(id, key_of(id + number, random))
    yield
    for id in random.sample(ids, len(ids) * 3 // 4):
        lessor.revoke(id)


def watchers(member, random):
    engine, keys = member.engine, [key_of(n, random) for n in range(300)]
    streams = [
        engine.watch.new_stream(lambda: None) for _ in range(random.choice([2, 10, 60]))
    ]
    range_share = random.choice([0, 0.2, 1])
    for key in keys:
        stream = random.choice(streams)
        stream.create(
            WatchCreate(key, key + b"z" if random.random() < range_share else b"")
        )
        stream.take(1)
    for key in random.choices(keys, k=random.choice([0, 50, 200])):
        put(engine.store, key, value_of(random))
    yield
    for stream in streams[: len(streams) * 3 // 4]:
        stream.close()
    del stream, streams


HISTORIES = [
    (raft_log, Component.RAFT, Structure.RAFT_LOG),
    (index, Component.MVCC, Structure.INDEX),
    (lock, Component.MVCC, Structure.INDEX),
    (backend, Component.BACKEND, Structure.BACKEND),
    (leases, Component.LEASE, Structure.LEASES),
    (watchers, Component.WATCH, Structure.WATCHERS),
]


def counts_of(member):
    statistics = member.engine.statistics()
    sources = {each.name: each.metadata["source"] for each in fields(Counts)}
    return Counts(
        **{
            name: attrgetter(source)(statistics)
            for name, source in sources.items()
            if source.startswith(("raft.", "store.", "lease.", "watch."))
        }
    )


def measure(member, steps, component, structure):
    """Return (estimated, measured) of what is held, and of what is then freed."""
    counts, traced = [], []
    tracing.start()
    try:
        for _ in range(2):
            next(steps, None)
            gc.collect()
            counts.append(counts_of(member))
            traced.append(tracing.read_traced().bytes_by_component[component])
    finally:
        tracing.stop()
    full, rest = (estimated_bytes(each)[component] for each in counts)
    held = sizes(capture(counts=counts[0]), resident_bytes=0)[structure].miniet_bytes
    return (held, traced[0]), (full - rest, traced[0] - traced[1])


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(seed, marks=pytest.mark.slow if seed else pytest.mark.extended)
        for seed in range(12)
    ],
)
@pytest.mark.parametrize(
    ("history", "component", "structure"),
    HISTORIES,
    ids=[history.__name__ for history, _, _ in HISTORIES],
)
def test_estimates_match_tracemalloc(tmp_path, history, component, structure, seed):
    with driven_member(tmp_path / "data") as member:
        steps = history(member, Random(seed))
        held, freed = measure(member, steps, component, structure)
    for estimated, measured in (held, freed):
        assert estimated == pytest.approx(measured, rel=ERROR_MAX, abs=NOISE_BYTES)
