"""Keys find their prefix, exactly, and a million prefixes take no million rows."""

import random
from unittest.mock import patch

import pytest

from miniet.memory.prefixes import (
    PREFIX_BYTES_MAX,
    PREFIXES_MAX,
    PrefixCounts,
    PrefixTally,
)


def _tally(
    keys: list[bytes], depth: int = 8, prefixes_max: int = PREFIXES_MAX
) -> PrefixTally:
    with patch("miniet.memory.prefixes.PREFIXES_MAX", prefixes_max):
        tally = PrefixTally(depth)
        for key in keys:
            tally.row(key).key_count += 1
            tally.row(key).key_bytes += len(key)
    _check(tally, keys)
    return tally


def _check(tally: PrefixTally, keys: list[bytes]) -> None:
    total = tally.root.total()
    assert total.key_count == len(keys)
    assert total.key_bytes == sum(map(len, keys))


def _keys_by_prefix(tally: PrefixTally) -> dict[bytes, int]:
    nodes = tally.root.walk()
    return {n.prefix: n.counts.key_count for n in nodes if n.counts.key_count}


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        (b"/registry/events/prod/web-1.17a", b"/registry/events/prod/"),
        (b"/registry/minions/node-1", b"/registry/minions/"),
        (b"registry/minions/node-1", b"registry/minions/"),
        (b"a//b", b"a//"),
        (b"//b", b"//"),
        (b"/a/", b"/a/"),
        (b"user:1001:cart", b"user:"),
        (b"key000123", b"key"),
        (b"/key000123", b"/key"),
        (b"leader", b"leader"),
        (b"/", b"/"),
        (b"42", b""),
        (b"\x00\n\x02", b"\x00"),
        (b"\n\x00", b"\n"),
        (b"/" + b"a" * PREFIX_BYTES_MAX + b"/b", b""),
        (b"/a/" + b"b" * PREFIX_BYTES_MAX + b"/c", b"/a/"),
        (b"1/2/3/4/5/6/7/8/9/10", b"1/2/3/4/5/6/7/8/"),
    ],
)
def test_key_is_tallied_under_its_directory_or_first_word(
    key: bytes, prefix: bytes
) -> None:
    assert _keys_by_prefix(_tally([key, key])) == {prefix: 2}


def test_depth_limits_the_number_of_prefix_segments() -> None:
    keys = [b"/registry/events/%d/x" % n for n in range(5)] + [b"/registry/x", b"y"]
    found = _keys_by_prefix(_tally(keys, depth=2))
    assert found == {b"/registry/events/": 5, b"/registry/": 1, b"y": 1}
    found = _keys_by_prefix(_tally(keys, depth=1))
    assert found == {b"/registry/": 6, b"y": 1}


@pytest.mark.parametrize(
    "shape",
    [b"%d/state", b"/a/%d/x", b"/a/%d/%d/x", b"word%c%d", b"/a/b/%d/c/d/%d/x"],
)
def test_prefix_count_is_bounded_for_high_cardinality_directories(shape: bytes) -> None:
    rng = random.Random(7)
    fields = shape.count(b"%")
    keys = [
        shape % tuple(rng.randrange(256) for _ in range(fields))
        if shape.startswith(b"word")
        else shape % tuple(rng.randrange(100_000) for _ in range(fields))
        for _ in range(20_000)
    ]
    tally = _tally([*keys, b"/registry/events/prod/x"], prefixes_max=1000)
    assert len([*tally.root.walk()]) <= 1001


def test_merging_the_children_of_a_large_prefix_leaves_other_prefixes_intact() -> None:
    keys = [b"/registry/ids/%d/x" % n for n in range(3000)]
    keys += [b"/registry/%d/%d/x" % (n % 30, n % 7) for n in range(3000)]
    found = _keys_by_prefix(_tally(keys, prefixes_max=1000))
    assert found.pop(b"/registry/ids/") == 3000
    assert len(found) == 30 * 7


def test_order_of_keys_does_not_matter() -> None:
    keys = [b"/r/ids/%d/x" % n for n in range(900)]
    keys += [b"/r/others/%d/x" % n for n in range(800)]
    keys += [b"/r/%d/%d/x" % (n % 40, n % 11) for n in range(900)] + [b"flat%d" % 1]
    found = _keys_by_prefix(_tally(sorted(keys), prefixes_max=1000))
    assert len(found) > 400
    for seed in range(5):
        random.Random(seed).shuffle(keys)
        assert _keys_by_prefix(_tally(keys, prefixes_max=1000)) == found


def test_too_many_top_level_prefixes_collapse_into_the_root() -> None:
    tally = PrefixTally()
    for n in range(PREFIXES_MAX + 1):
        tally.row(b"%d/x" % n).log_entry_count += 1
    assert [*tally.root.walk()] == [tally.root]
    assert tally.root.counts == PrefixCounts(log_entry_count=PREFIXES_MAX + 1)
