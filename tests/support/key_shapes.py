"""Generates seeded key sets that follow the naming patterns of real applications."""

from collections.abc import Iterator
from itertools import count
from random import Random
from uuid import UUID


def _word(rng: Random, shortest: int, longest: int) -> bytes:
    length = rng.randint(shortest, longest)
    return bytes(rng.choices(b"bcdfghjklmnpqrstvwxz2456789", k=length))


def _skewed(rng: Random, names: list[bytes]) -> bytes:
    return names[int(len(names) * rng.random() ** 3)]


def _kubernetes(rng: Random) -> Iterator[bytes]:
    kinds = [b"events", b"pods", *(_word(rng, 5, 25) for _ in range(20))]
    spaces = [_word(rng, 4, 20) for _ in range(rng.choice((3, 30, 300)))]
    owners = [
        b"%s/%s-%s" % (_skewed(rng, spaces), _word(rng, 3, 20), _word(rng, 9, 10))
        for _ in range(rng.choice((30, 300, 3000)))
    ]
    while True:
        names = _skewed(rng, kinds), _skewed(rng, owners), _word(rng, 5, 5)
        yield b"/registry/%s/%s-%s" % names


def _uuids(rng: Random) -> Iterator[bytes]:
    fields = [_word(rng, 3, 10) for _ in range(rng.choice((1, 3, 50)))]
    while True:
        name = str(UUID(bytes=rng.randbytes(16))).encode()
        yield from (b"/app/jobs/%s/%s" % (name, field) for field in fields)


def _sequential(rng: Random) -> Iterator[bytes]:
    pattern = b"/app/queue/" + rng.choice((b"%d", b"%020d", b"%x"))
    return (pattern % n for n in count(rng.randrange(10**5), rng.choice((1, 7, 1000))))


def _binary(rng: Random) -> Iterator[bytes]:
    tables = [rng.randbytes(rng.randint(0, 8)) for _ in range(rng.choice((1, 9, 9999)))]
    return (rng.choice(tables) + n.to_bytes(8, "big") for n in count())


def _long_prefixes(rng: Random) -> Iterator[bytes]:
    root = _word(rng, 20, 200)
    groups = [_word(rng, 20, 200) for _ in range(rng.choice((2, 20, 200)))]
    return (b"/app/%s/%s/%d" % (root, rng.choice(groups), n) for n in count())


def _tree(rng: Random) -> Iterator[bytes]:
    paths = [b"/app/tree"]
    while True:
        paths.append(_skewed(rng, paths) + b"/" + _word(rng, 1, 12))
        yield paths[-1]


SHAPES = {
    "kubernetes": _kubernetes,
    "uuids": _uuids,
    "sequential": _sequential,
    "binary": _binary,
    "long_prefixes": _long_prefixes,
    "tree": _tree,
}


def generate_keys(shape: str, key_count: int, seed: int) -> list[bytes]:
    """Return distinct keys in key order."""
    source = SHAPES[shape](Random(f"{shape} {seed}"))
    keys: set[bytes] = set()
    while len(keys) < key_count:
        keys.add(next(source))
    return sorted(keys)
