"""Generated loads for the estimate of etcd's keyIndex, and a reference for it."""

import random
import tracemalloc
from dataclasses import dataclass, field
from itertools import accumulate, cycle, takewhile

import miniet
from miniet.memory.go_sizes import next_capacity, size_class
from miniet.memory.predict import profile_of


@dataclass
class Load:
    """Txns as {key: value, or None to delete}, before and after the compactions."""

    release: str
    txns: list
    later_txns: list
    final_revision: int


def drawn_load(seed, write_count=12_000):
    """Draw hot and cold keys, some of which are deleted for good or created again."""
    rng = random.Random(seed)
    key_count = round(1500 ** rng.random())
    round_count = max(2, min(300, round(write_count / key_count * rng.uniform(0.3, 1))))
    hot_count = rng.choice([key_count, key_count, 1 + key_count // 20])
    delete_share = rng.choice([0, 0, 0.02, 0.3])
    live = set()

    def txns(numbers, delete_share):
        for first in range(0, len(numbers), 100):
            txn = {}
            for key in (f"/pods/{number}" for number in numbers[first : first + 100]):
                is_delete = key in live and rng.random() < delete_share
                txn[key] = None if is_delete else ""
                live.discard(key) if is_delete else live.add(key)
            yield txn

    def rounds(count):
        for _ in range(count):
            numbers = range(key_count if rng.random() < 0.3 else hot_count)
            yield from txns(numbers, delete_share)

    def ending():
        """Delete every key, every second or tenth key, or none."""
        step = rng.choice([0, 0, 1, 2, 10])
        return txns(range(0, key_count, step) if step else (), delete_share=1)

    before = [*txns(range(key_count), 0), *rounds(round_count), *ending()]
    later = [*rounds(rng.choice([0, 0, 1, round_count // 4]))]
    last = 1 + len(before)
    final_revision = rng.choice([last, last, rng.randint(2, last)])
    return Load(rng.choice(["3.4.9", "3.6"]), before, later, final_revision)


def play(load, steps, member):
    """Write everything, and then compact in `steps` of revisions, which repeat."""
    for txn in load.txns:
        member.txn(success=txn)
    last = load.final_revision
    for revision in [*takewhile(last.__gt__, accumulate(cycle(steps))), last]:
        member.compact(revision)
    for txn in load.later_txns:
        member.txn(success=txn)


def play_with_window(seed, write_count, member):
    """Write hot and cold keys, delete some, and compact behind a retention window."""
    rng = random.Random(seed)
    key_count = round(20 * (write_count / 100) ** rng.random())
    hot_count = rng.choice([key_count, 1 + key_count // 5, 1 + key_count // 50])
    hot_share = rng.choice([0.5, 0.9])
    delete_share = rng.choice([0, 0, 0.02, 0.3])
    new_share = rng.choice([0, 0, 0.1])  # these keys sort between the older ones
    paddings = rng.choice([[0], [0, 40], [10, 30, 100]])
    txn_count = write_count // 100
    window = round(txn_count * rng.choice([0, 0.02, 0.1, 0.25]))
    interval = max(1, round(txn_count * rng.choice([0.01, 0.05, 0.3])))
    restart_at = rng.choice([None, None, None, rng.randrange(txn_count)])
    live = set()

    def drawn_key():
        if rng.random() < new_share:
            number = rng.randrange(10**9)
        else:
            number = rng.randrange(hot_count if rng.random() < hot_share else key_count)
        return f"/pods/{number}" + "x" * paddings[number % len(paddings)]

    for number in range(txn_count):
        txn = {}
        for key in dict.fromkeys(drawn_key() for _ in range(100)):
            is_delete = key in live and rng.random() < delete_share
            txn[key] = None if is_delete else ""
            live.discard(key) if is_delete else live.add(key)
        member.txn(success=txn)
        if number % interval == 0 and number > window:
            member.compact(number + 2 - window)
        if number == restart_at:
            member.restart()


def estimate_of(node):
    tracemalloc.start()  # `memory` requires it, but the writes need not be traced
    try:
        return node.memory().etcd["keyIndex"]
    finally:
        tracemalloc.stop()


def estimate(release, player):
    with miniet.ToyNode(emulate=release) as node:
        player(node)
        return estimate_of(node)


def estimate_and_reference(release, player):
    with miniet.ToyNode(emulate=release) as node:
        player(node)
        return estimate_of(node), reference_after_restart(node, release, player)


def reference_after_restart(node, release, player):
    """Return the estimate without compacted data, plus the exact size of that data.

    `player` must already have played its load on `node`, which this restarts.
    """
    exact = ExactIndex(release)
    player(exact)
    node.restart()
    return estimate_of(node) + exact.leftover_bytes()


@dataclass
class Slice:
    """A Go slice, `items[start:]`. Its array keeps all of `items` reachable."""

    item_bytes: int
    items: list = field(default_factory=list)
    start: int = 0
    slot_count: int = 0

    def visible(self):
        return self.items[self.start :]

    def append(self, item, go):
        if len(self.items) == self.slot_count:
            self.items, self.start = self.visible(), 0
            length = len(self.items)
            self.slot_count = next_capacity(
                length, self.item_bytes, go, isinstance(item, Slice)
            )
        self.items.append(item)

    def size_bytes(self, go):
        inner = (each.size_bytes(go) for each in self.items if isinstance(each, Slice))
        return size_class(self.item_bytes * self.slot_count, go) + sum(inner)

    def rebuilt(self, go):
        new = Slice(self.item_bytes)
        for each in self.visible():
            new.append(each.rebuilt(go) if isinstance(each, Slice) else each, go)
        return new


class ExactIndex:
    """Follows every slice of etcd's keyIndex: generations, and their revisions."""

    def __init__(self, release):
        profile = profile_of(release)
        self.go = profile.go
        self.keeps_deletes = profile.release.keeps_deletes_at_compaction
        self.keys = {}
        self.revision = 1

    def txn(self, success):
        self.revision += 1
        for key, value in success.items():
            if key not in self.keys:
                self.keys[key] = Slice(48)
                self.keys[key].append(Slice(16), self.go)
            self.keys[key].items[-1].append(self.revision, self.go)
            if value is None:
                self.keys[key].append(Slice(16), self.go)

    def compact(self, revision):
        for key, generations in [*self.keys.items()]:
            for closed in generations.visible()[:-1]:
                generations.start += closed.items[-1] <= revision - self.keeps_deletes
            oldest = generations.visible()[0]
            oldest.start += sum(each <= revision for each in oldest.visible()[1:])
            if not oldest.items:
                del self.keys[key]

    def restart(self):
        self.keys = {key: each.rebuilt(self.go) for key, each in self.keys.items()}

    def leftover_bytes(self):
        """Return the bytes that a restart would free."""
        return sum(
            each.size_bytes(self.go) - each.rebuilt(self.go).size_bytes(self.go)
            for each in self.keys.values()
        )
