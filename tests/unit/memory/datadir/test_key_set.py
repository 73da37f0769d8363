"""`KeySet` against a set of Python's."""

import random
import sys

from miniet.memory.datadir.key_set import KeySet


def test_add_returns_true_only_for_a_new_key() -> None:
    source = random.Random(5)
    keys, seen = KeySet(), set()
    for _ in range(30_000):
        key = b"%d" % source.randrange(15_000)
        assert (key in keys) == (key in seen)
        assert keys.add(key) == (key not in seen)
        seen.add(key)


def test_key_set_uses_six_bytes_per_key() -> None:
    keys = KeySet()
    empty = sum(map(sys.getsizeof, keys._parts))
    for i in range(100_000):
        keys.add(b"/registry/%d" % i)
    assert sum(map(sys.getsizeof, keys._parts)) - empty == 600_000
