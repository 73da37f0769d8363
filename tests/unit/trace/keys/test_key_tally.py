"""`KeyTally` merges keys to save memory, and the rows say where that matters."""

import random
from collections import Counter

import pytest

from miniet.trace.keys.key_rows import choose_names, divide
from miniet.trace.keys.key_tally import KeyTally, Kind, range_name

LAYOUTS = (
    *(b"/jobs/%016x", b"/jobs/%016x/state", b"%016x", b"%016x/state", b"job:%016x"),
    *(b"a.b.%d", b"/" * 300 + b"%d", b"key%d"),
)


@pytest.mark.parametrize("seed", range(20))
def test_totals_by_prefix_add_up_and_each_is_exact_or_marked_uncertain(seed):
    rng, tally, added = random.Random(seed), KeyTally(), []
    layouts = rng.sample(LAYOUTS, 3)
    for _ in range(3):
        key_count = rng.choice([2, 300, 2**64])
        for _ in range(rng.randrange(1500)):
            key = rng.choice(layouts) % rng.randrange(key_count)
            added.append((key, rng.randrange(1000)))
    added.append((layouts[0] % 0, 10**7 if seed % 2 else 1))  # hot only at the end
    for key, amount in added:
        tally.add(range_name(key), amount)
    names, truth = choose_names([tally.amounts()]), Counter()
    for key, amount in added:
        prefixes = [n for n in names if n[1] == Kind.PREFIX and key.startswith(n[0])]
        own = key, Kind.KEY
        truth[own if own in names else max(prefixes, default=None)] += amount
    cells = divide(names, tally.amounts())
    assert sum(cell.total for cell in cells.values()) == truth.total()
    for name, cell in cells.items():
        assert cell.total == pytest.approx(truth[name], rel=0.15 * cell.is_uncertain)


@pytest.mark.parametrize(
    ("key", "range_end", "name"),
    [
        (b"/a/", b"/a0", (b"/a/", Kind.PREFIX)),
        (b"/a/later-page\0", b"/a0", (b"/a/", Kind.PREFIX)),
        (b"a\0", b"a\1", (b"a\0", Kind.PREFIX)),
        (b"m/", b"p", (b"", Kind.MERGED)),
        (b"a", b"a\0", (b"a", Kind.KEY)),
        (b"\0", b"\0", (b"", Kind.PREFIX)),
    ],
)
def test_range_is_classified_as_a_key_or_prefix_from_its_key_and_range_end(
    key, range_end, name
):
    assert range_name(key, range_end) == name
