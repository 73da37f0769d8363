"""Draws the writes and the watchers of a load from a seed."""

from dataclasses import dataclass, replace
from random import Random

PREFIX, PREFIX_END = b"k/", b"k0"
DELETED, DELETED_END = PREFIX + b"d/", PREFIX + b"d0"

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
    deleted_count: other watched keys, which one request deletes before the writes.
    reconnects: there is only history, and the stream starts over whenever it has read
        all of it or is lost.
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
    deleted_count: int = 0
    reconnects: bool = False

    def __str__(self):
        return (
            f"{self.write_count} writes of {self.txn_size} x {self.value_bytes:,} B, "
            f"{self.in_flight} in flight; {self.stream_count} streams of "
            f"{self.watchers_per_stream}"
            + ", prev_kv" * self.prev_kv
            + f", a delete of {self.deleted_count:,} keys" * bool(self.deleted_count)
            + ", reconnecting" * self.reconnects
            + f", from {self.history_count} back" * bool(self.history_count)
            + f", {self.pause_s * 1000:g} ms per response" * bool(self.pause_s)
        )


def draw(seed):
    """Return the load of a seed."""
    random = Random(seed)
    kind = random.random()
    if kind < 0.2:
        load = _with_writes(random, 40)
        total = load.history_count + load.write_count
        return replace(
            load, write_count=0, history_count=total, stream_count=1, reconnects=True
        )
    if kind < 0.55:
        load = _with_writes(random, 1)  # few writes leave room for many watchers
        copies = load.stream_count * load.watchers_per_stream
        count = random.choice((1_000, 1_200, 5_000, 30_000))
        return replace(load, deleted_count=min(count, _DELIVERED_EVENTS_MAX // copies))
    return _with_writes(random, 40)


def _with_writes(random, count_min):
    """Return a load that is small enough to have this many writes."""
    while (load := _candidate(random)).write_count < count_min:
        pass
    return load


def _candidate(random):
    value_bytes = round(10 ** random.uniform(2, 6))
    txn_size = random.choice((1, 1, 1, 8, 128))
    txn_size = min(txn_size, _REQUEST_BYTES_MAX // (value_bytes + 30))
    streams = random.choice((1, 1, 4))
    watchers = random.choice((1, 1, 3, 20, 150, 300))
    prev_kv = random.random() < 0.5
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
