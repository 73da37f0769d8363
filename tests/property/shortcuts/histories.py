"""Histories with leases, deletes and compactions, sized to cross the thresholds."""

from dataclasses import dataclass
from random import Random

from hypothesis import strategies as st

from miniet.common.steps import step_items
from miniet.testing.api import Compact, DeleteRange, Grant, Put, Revoke, Txn

FULL_STEP = step_items()
LEASE_IDS = (7, 2**62, -9)
ALL_KEYS = (b"\x00", b"\x00")
SEEDS = st.integers(0, 2**32)


def around(threshold):
    return [threshold - 1, threshold, threshold + 1]


def txn(operations):
    return Txn(success=tuple(operations))


@dataclass(frozen=True)
class History:
    """The parameters from which a history is generated.

    Drawing each request with Hypothesis would take most of the test's time.

    step_items: the step size. A step also ends after 2 KiB per item.
    large_bytes: the size of a large value. About one value in six is large.
    """

    seed: int = 0
    key_count: int = 20
    step_items: int = FULL_STEP
    release: str = "3.6"
    large_bytes: int = 3000

    @property
    def keys(self):
        """The sorted keys. Some are adjacent (`k` and `k` + NUL) or over 127 bytes."""
        suffixes = (b"", b"\x00", b"/a", b"/" + b"x" * 130, b"\xff")
        return [b"%05d" % (n // 5) + suffixes[n % 5] for n in range(self.key_count)]

    def some_range(self, rng):
        first, last = sorted(rng.sample(self.keys, 2))
        return rng.choice([ALL_KEYS, (first, last), (first, b"\x00"), (first, b"")])

    def requests(self, model):
        """Yield the requests; apply each to `model` before taking the next."""
        return _Writer(self, model).requests()


HISTORIES = st.builds(
    History,
    seed=SEEDS,
    key_count=st.sampled_from([20, 9, 16, 40]),
    step_items=st.sampled_from([2, 1, 3, 8, 16, FULL_STEP]),
    release=st.sampled_from(["3.6", "3.4", "3.7"]),
)


class _Writer:
    def __init__(self, history, model):
        self.rng, self.model = Random(history.seed), model
        self.keys = history.keys
        self.hot_key = self.rng.choice(self.keys)
        self.sizes = (0, 1, 5, 127, 128, history.large_bytes)

    def requests(self):
        yield from self.put_all()
        phases = [self.put_run, self.delete_range, self.compact] * 2
        phases += [self.put_all, self.overwrite, self.recreate, self.revoke]
        self.rng.shuffle(phases)
        for phase in (*phases, self.put_run):
            yield from phase()

    def put(self, key, leases=(0, *LEASE_IDS)):
        value = self.rng.randbytes(self.rng.choice(self.sizes))
        return Put(key, value, self.rng.choice(leases))

    def put_all(self):
        yield txn(map(self.put, self.rng.sample(self.keys, len(self.keys))))

    def put_run(self):
        """Yield a deletion, then about eight puts. None, some or all have a lease."""
        key = self.rng.choice(self.keys)
        yield from (self.put(key), DeleteRange(key))
        leases = self.rng.choice([(0,), (0, *LEASE_IDS), LEASE_IDS])
        for key in self.rng.choices(self.keys, k=self.rng.choice([*around(8), 12])):
            yield self.put(key, leases)

    def overwrite(self):
        for _ in range(self.rng.choice([*around(31), 40])):
            yield self.put(self.hot_key)

    def recreate(self):
        for _ in range(3):
            yield from (DeleteRange(self.hot_key), self.put(self.hot_key))

    def delete_range(self):
        """Delete many keys in one txn, between two puts that shift sub revisions."""
        first, *inner, last = self.keys
        start = self.rng.choice([inner[0], self.rng.choice(inner)])
        yield txn([self.put(first), DeleteRange(start, last), self.put(last)])

    def revoke(self):
        lease_id = self.rng.choice(LEASE_IDS)
        yield from (Revoke(lease_id), Grant(lease_id))

    def compact(self):
        yield self.put(self.hot_key)
        oldest, newest = max(self.model.compact_revision + 1, 2), self.model.revision
        # Prefer `newest - 1`, because that revision is often a deletion.
        revision = self.rng.choice([newest - 1, self.rng.randint(oldest, newest)])
        yield Compact(max(revision, oldest))
