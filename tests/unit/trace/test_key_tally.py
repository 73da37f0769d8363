"""`KeyTally` finds what stands out, in memory that does not grow with the keys."""

import pickle
import random

import pytest

from miniet.trace.key_tally import KeyTally, Source

LAYOUTS = [b"/jobs/%016x", b"/jobs/%016x/state", b"%016x", b"%016x/state", b"job:%016x"]


def add_noise(tally, layout, count):
    rng = random.Random(count)
    for _ in range(count):
        tally.add(layout % rng.getrandbits(64), 10)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("is_late", [False, True])
def test_hot_key_is_found_among_many(layout, is_late):
    tally = KeyTally()
    add_noise(tally, layout, 3000 * is_late)
    for count in range(100):
        tally.add(layout % 7, 10_000)
        add_noise(tally, layout, count)
    assert tally.sources() == [Source(layout % 7, False, 100, 1_000_000, not is_late)]


@pytest.mark.parametrize(
    ("layout", "names"),
    [*zip(LAYOUTS, [[b"/jobs/"], [b"/jobs/"], [], [], [b"job:"]], strict=True)],
)
def test_even_keys_have_only_their_common_prefix(layout, names):
    add_noise(tally := KeyTally(), layout, 3000)
    assert [source.name for source in tally.sources()] == names


@pytest.mark.parametrize("layout", LAYOUTS)
def test_memory_is_bounded(layout):
    add_noise(tally := KeyTally(), layout, 20_000)
    assert len(pickle.dumps(tally)) < 30_000


@pytest.mark.parametrize("seed", range(20))
def test_counts_are_exact_or_marked_as_incomplete(seed):
    rng, tally, added = random.Random(seed), KeyTally(), []
    layouts = rng.sample([*LAYOUTS, b"a.b.%d", b"/" * 300 + b"%d", b"key%d"], 3)
    for number in range(3):
        part, key_count = KeyTally(), rng.choice([2, 300, 2**64])
        for _ in range(rng.randrange(1500)):
            key = rng.choice(layouts) % rng.randrange(key_count)
            added.append((key, rng.randrange(1000)))
            part.add(*added[-1])
        added.append((layouts[0] % 0, 10**7 if number == 2 and seed % 2 else 1))
        part.add(*added[-1])  # a key that becomes hot only at the end
        tally.update(part)
    assert tally.sources()
    for each in tally.sources():
        matches = bytes.startswith if each.is_prefix else bytes.__eq__
        amounts = [amount for key, amount in added if matches(key, each.name)]
        assert 0.8 * sum(amounts) <= each.amount <= sum(amounts)
        assert each.count == len(amounts) or not each.is_complete
