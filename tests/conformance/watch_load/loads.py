"""Draws the writes and the watchers of a load from a seed."""

from dataclasses import dataclass
from random import Random

PREFIX, PREFIX_END = b"k/", b"k0"

_REQUEST_BYTES_MAX = 1_400_000
# These keep a load to seconds, and are totals over all watchers.
_DELIVERED_BYTES_MAX = 400_000_000
_DELIVERED_EVENTS_MAX = 400_000
_RESPONSES_MAX = 30_000
_WRITTEN_BYTES_MAX = 100_000_000
_WRITES_MAX = 3_000


@dataclass(frozen=True)
class Load:
    """Every watcher watches all keys, and every write changes the same `txn_size` keys.

    history_count: writes before the watchers are created; they start at the first.
    pause_s: how long a reader sleeps after each response.
    """

    value_bytes: int
    txn_size: int
    in_flight: int
    write_count: int
    history_count: int
    stream_count: int
    watchers_per_stream: int
    prev_kv: bool
    pause_s: float

    def __str__(self):
        return (
            f"{self.write_count} writes of {self.txn_size} x {self.value_bytes:,} B, "
            f"{self.in_flight} in flight; {self.stream_count} streams of "
            f"{self.watchers_per_stream}"
            + ", prev_kv" * self.prev_kv
            + f", from {self.history_count} back" * bool(self.history_count)
            + f", {self.pause_s * 1000:g} ms per response" * bool(self.pause_s)
        )


def draw(seed):
    """Return the load of a seed; it is never so large that only a few writes fit."""
    random = Random(seed)
    while (load := _candidate(random)).write_count < 40:
        pass
    return load


def _candidate(random):
    value_bytes = round(10 ** random.uniform(2, 6))
    txn_size = random.choice((1, 1, 1, 8, 128))
    txn_size = min(txn_size, _REQUEST_BYTES_MAX // (value_bytes + 30))
    streams, watchers = random.choice((1, 1, 4)), random.choice((1, 1, 3, 20, 150))
    prev_kv = random.random() < 0.3
    pause_s = random.choice((0, 0, 0, 0.001))
    write_bytes, copies = txn_size * value_bytes, streams * watchers
    total = min(
        _WRITES_MAX,
        _WRITTEN_BYTES_MAX // write_bytes,
        _DELIVERED_BYTES_MAX // (write_bytes * copies * (1 + prev_kv)),
        _DELIVERED_EVENTS_MAX // (txn_size * copies),
        _RESPONSES_MAX // (10 if pause_s else 1) // copies,
    )
    history_count = random.choice((0, 0, 0, 3, total // 4))
    return Load(
        value_bytes=value_bytes,
        txn_size=txn_size,
        in_flight=random.choice((1, 16, 64, 300)),
        write_count=total - history_count,
        history_count=history_count,
        stream_count=streams,
        watchers_per_stream=watchers,
        prev_kv=prev_kv,
        pause_s=pause_s,
    )
