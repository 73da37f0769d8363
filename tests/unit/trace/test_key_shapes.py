"""The trace names the rows whose keys pile up, and no steady row beside them."""

import pickle
from collections import deque
from random import Random

import pytest

from miniet.trace.key_count import KeyCount
from miniet.trace.key_table import table_rows
from tests.unit.trace.test_key_table import Recorder


def count_of(counts, start_s=0):
    keys = KeyCount()
    for time_s, count in enumerate(counts, start_s):
        keys.add_write(time_s, count, lambda: (0, [(b"name", 1)] * 100))
    return keys


@pytest.mark.parametrize("start_s", [0, 10**6])
@pytest.mark.parametrize(
    ("counts", "is_rising"),
    [
        (range(5000), True),
        ([100] * 9 + [111], True),
        ([100] * 9 + [110], False),
        ([1] * 9 + [4], True),
        ([1] * 9 + [3], False),
        ([500], False),
        ([*range(700), *[700] * 300], False),
        ([*range(7)] * 1000, False),
        ([9000, *range(5000)], False),
        (range(-500, 0), False),
    ],
)
def test_count_is_rising_if_it_ends_clearly_above_its_past(counts, is_rising, start_s):
    assert count_of(counts, start_s).is_rising == is_rising


def test_late_expiry_does_not_move_the_last_quarter():
    keys = count_of(range(100))
    keys.add(1000, 98)
    assert keys.is_rising


def test_memory_is_bounded():
    assert len(pickle.dumps(count_of(range(50_000)))) < 10_000


def rising_rows(seed):
    """Mix a bulk load, sessions and rewritten keys; even seeds add a leak."""
    rng, recorder, sessions = Random(seed), Recorder(), deque()
    rounds = rng.choice([80, 400, 1500])
    loaded, window, nodes = (rng.randint(1, rounds // 8) for _ in range(3))
    sizes = {name: rng.choice([1, 200, 9000]) for name in ("leak", "session", "node")}
    leak_start, interval = rng.choice([0, rounds // 2]), rng.choice([7, 90, rounds])

    def put(name, suffix):
        key = f"/{name}/{suffix}".encode()
        recorder.put_each([key], rng.randrange(sizes[name]))
        return key

    recorder.put_each(b"/config/%d" % n for n in range(loaded))
    for n in range(rounds):
        sessions.append(put("session", rng.randbytes(8).hex()))
        if len(sessions) > window:
            recorder.delete(sessions.popleft(), prefix=True)
        put("node", rng.randrange(nodes))
        if seed % 2 == 0 and n >= leak_start:
            put("leak", rng.randbytes(8).hex())
        recorder.stored.confirm()
        count = recorder.index.live_count
        recorder.usage.key_count.add_write(n, count, recorder.stored.census)
        if n % interval == 0:
            recorder.compact_all()
    recorder.table()
    return [name for name, row in table_rows(recorder.usage).items() if row.is_rising]


@pytest.mark.parametrize("seed", range(16))
def test_only_the_leak_is_rising(seed):
    assert rising_rows(seed) == ([] if seed % 2 else ["/leak/*"])
