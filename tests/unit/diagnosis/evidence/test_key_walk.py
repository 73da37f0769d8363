"""Every key once, in order, and few keys counted by the server for it."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.diagnosis.evidence.endpoint import key_walk
from miniet.diagnosis.evidence.endpoint.key_pages import COUNTED_KEYS, PAGE_KEYS_MIN
from miniet.diagnosis.evidence.endpoint.key_walk import KeyWalk
from tests.support.key_shapes import SHAPES, generate_keys

_KUBERNETES = [
    b"/registry/%s/ns-%02d/%s-%05d" % (resource, space, resource[:3], name)
    for resource in (b"configmaps", b"events", b"pods", b"secrets", b"services/specs")
    for space in range(20)
    for name in range(space * 10)
]


class Answers:
    """Answers ranges as etcd does, and adds up what it counts for them."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self.keys = sorted(keys)
        self.asked = 0
        self.counted = 0
        self.slow_count = 0

    def range(self, key: bytes, end: bytes, limit: int) -> tuple[list[bytes], int]:
        start = bisect_left(self.keys, key)
        stop = len(self.keys) if end == b"\x00" else bisect_left(self.keys, end)
        self.asked += 1
        self.counted += stop - start
        self.slow_count += stop - start > COUNTED_KEYS
        return self.keys[start : min(stop, start + limit)], stop - start


def _read(answers: Answers, limit: int) -> list[bytes]:
    walk = KeyWalk()
    found: list[bytes] = []
    while not walk.is_done:
        end = walk.range_end(limit)
        assert end == b"\x00" or end > walk.key
        keys, count = answers.range(walk.key, end, limit)
        found += keys
        walk.advance(keys, end, count)
    return found


@given(st.sets(st.binary(min_size=1, max_size=6)), st.integers(1, 20))
def test_walk_finds_every_key_once(keys: set[bytes], limit: int) -> None:
    with patch.object(key_walk, "_RANGE_KEYS", 1):  # or no range would be divided
        assert _read(Answers([*keys]), limit) == sorted(keys)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("shape", SHAPES)
def test_key_scan_stays_cheap_for_the_server_even_with_small_pages(
    shape: str, seed: int
) -> None:
    keys = generate_keys(shape, 20_000, seed)
    answers = Answers(keys)
    assert _read(answers, PAGE_KEYS_MIN) == keys
    assert answers.asked < 2.5 * len(keys) / PAGE_KEYS_MIN
    # Pages to the end of all keys would count each 320 times.
    assert answers.counted < 25 * len(keys)
    assert answers.slow_count <= 10


@pytest.mark.parametrize(
    "keys",
    [
        _KUBERNETES,
        [b"key%06d" % number for number in range(10_000)],
        [number.to_bytes(8, "big") for number in range(10_000)],
        [b"/a/very/long/directory/before/all/%d" % number for number in range(10_000)],
    ],
    ids=["kubernetes", "names with numbers", "binary numbers", "long directory"],
)
def test_key_scan_sends_few_requests_and_makes_the_server_count_few_keys(
    keys: list[bytes],
) -> None:
    answers = Answers(keys)
    assert _read(answers, 100) == sorted(keys)
    # Pages to the end of all keys would count each 50 times and more.
    assert answers.counted < 8 * len(keys)
    assert answers.asked < 10 * len(keys) / 100


def test_key_scan_continues_in_order_after_keys_are_deleted_midway() -> None:
    answers = Answers(_KUBERNETES)
    walk = KeyWalk()
    found: list[bytes] = []
    while not walk.is_done:
        if len(found) > 1000 and len(answers.keys) == len(_KUBERNETES):
            # All secrets go, and what is known of the rest is wrong.
            answers.keys = [key for key in answers.keys if b"secrets" not in key]
            walk.forget_counts()
        end = walk.range_end(100)
        keys, count = answers.range(walk.key, end, 100)
        found += keys
        walk.advance(keys, end, count)
    assert all(before < after for before, after in pairwise(found))
    assert found == answers.keys
