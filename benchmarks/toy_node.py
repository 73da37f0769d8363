"""Measures the same work alternately on a `ToyNode` and on a `Server`.

python benchmarks/toy_node.py

The times are CPU times of this process, so they include the server and its client.
"""

import statistics
import time
import tracemalloc
from contextlib import contextmanager
from functools import cache

from hypothesis import given, settings
from hypothesis import strategies as st

from miniet import Server, ToyNode
from miniet.testing import check_history, histories

ROUNDS = 5
WRITES = st.lists(
    st.tuples(st.sampled_from("abcd"), st.none() | st.binary(max_size=8)), min_size=1
)


@contextmanager
def server_client():
    with Server(clock="frozen") as etcd:
        yield etcd.client()


def check_property(start) -> None:
    """Check that compaction changes no read at or after the compacted revision.

    Each of the 100 examples gets a new member.
    """

    @settings(deadline=None, derandomize=True, database=None, max_examples=100)
    @given(WRITES, st.integers(0, 100))
    def holds(writes, percent):
        with start() as etcd:
            for key, value in writes:
                etcd.delete(key) if value is None else etcd.put(key, value)
            last = etcd.put("last")
            revisions = range(1 + (last - 1) * percent // 100, last + 1)
            before = [etcd.range("", prefix=True, revision=n) for n in revisions]
            etcd.compact(revisions[0])
            after = [etcd.range("", prefix=True, revision=n) for n in revisions]
            assert after == before

    holds()


@cache
def drawn_histories():
    """Return 100 examples of `histories()`, generated once in the warm-up round."""
    drawn = []

    @settings(deadline=None, derandomize=True, database=None, max_examples=100)
    @given(histories())
    def draw(history):
        drawn.append(history)

    draw()
    return drawn


def play_histories(start) -> None:
    for history in drawn_histories():
        with start() as member:
            check_history(history, member)


def put_keys(etcd) -> None:
    for number in range(2000):
        etcd.put(f"/app/{number}", bytes(100))


def trace_node() -> None:
    with ToyNode() as node:
        tracemalloc.start()
        put_keys(node)
        assert node.memory()["raft log"] > 200_000
        tracemalloc.stop()


def trace_server() -> None:
    with Server() as etcd, etcd.trace_memory() as trace:
        put_keys(etcd.client())
    assert trace["raft log"] > 200_000


WORK = {
    "A property, 100 examples": (
        lambda: check_property(ToyNode),
        lambda: check_property(server_client),
    ),
    "Playing 100 histories": (
        lambda: play_histories(ToyNode),
        lambda: play_histories(Server),
    ),
    "2,000 traced puts of 100 B": (trace_node, trace_server),
}


def cpu_seconds(work) -> float:
    begun_s = time.process_time()
    work()
    return time.process_time() - begun_s


if __name__ == "__main__":
    print("| Work | `ToyNode` | `Server` | Ratio (range) |\n|---|---|---|---|")
    for name, pair in WORK.items():
        _, *rounds = (
            [*map(cpu_seconds, pair)] for _ in range(1 + ROUNDS)
        )  # discard the first round, which includes the imports
        times = [
            f"{statistics.median(each):.2f} s" for each in zip(*rounds, strict=True)
        ]
        ratios = sorted(server_s / node_s for node_s, server_s in rounds)
        ratio = f"{statistics.median(ratios):.1f} ({ratios[0]:.1f} to {ratios[-1]:.1f})"
        print(f"| {name} | {' | '.join(times)} | {ratio} |", flush=True)
