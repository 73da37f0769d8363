"""Reads a real etcd's live heap, and attributes it to the structures."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from miniet.errors import MinietError
from miniet.memory.go_sizes import Go, size_class
from miniet.memory.structures import go_heap_sizes
from miniet.probe.heap_owners import KEY_BYTES_MAX, Owner, owner_of
from miniet.probe.heap_profile import parse_text, sampling_rate
from miniet.tools.comparison.etcd_calls import EtcdCalls

SAMPLING_RATE = 16_384
"""Bytes between two samples of the heap profile. Go's default is 512 KiB."""
_BLOCK_BYTES_MIN = 16  # Go packs smaller keys into blocks of this size


@dataclass(frozen=True, slots=True)
class LiveHeap:
    """The heap after a garbage collection; `structures` is empty without a profile."""

    total_bytes: int
    revision: int
    key_count: int
    lease_count: int
    watcher_count: int
    structures: dict[str, int]
    is_coarse: bool = False
    has_watch_streams: bool = False


def read_live_heap(
    etcd: EtcdCalls, key_lengths: Mapping[int, int], *, has_all_keys: bool, go: Go
) -> LiveHeap:
    """Force garbage collections, and split the heap that remains.

    etcd decodes keys and values in the same function, so a profile shows only their
    sizes. The keyIndex gets the known keys' bytes of each size. The other decoded bytes
    belong to watch events. A key that a compaction has freed still counts as known, so
    it can claim the bytes of an event's value of the same size.

    Args:
        key_lengths: how many distinct keys of each length were put.
        has_all_keys: if False, all small decoded objects count as keys too.
    """
    revision = etcd.revision()  # a read waits for a running commit
    keys, watchers, stream_count = etcd.read_gauges("keys", "watcher", "watch_stream")
    counts = revision, keys, len(etcd.leases()), watchers
    for _ in range(3):  # the second collection empties gRPC's buffer pools
        text = etcd.read_page("/debug/pprof/heap?gc=1&debug=1")
    profile, rate = parse_text(text, by_size=True), sampling_rate(text)
    if profile is None:
        raise MinietError("it returned no heap profile")
    total_bytes = profile.memstats["HeapAlloc"]
    if not rate:
        return LiveHeap(total_bytes, *counts, {})

    key_bytes: Counter[int] = Counter()  # by the size of the allocation
    for length, count in key_lengths.items():
        size = max(size_class(length, go), _BLOCK_BYTES_MIN)
        key_bytes[size] += count * size
    sampled: Counter[str] = Counter()
    for stack in profile.stacks:
        if not stack.in_use_bytes:
            continue
        owner = owner_of(stack, key_bytes_max=0 if has_all_keys else KEY_BYTES_MAX)
        in_keys = 0
        if owner is Owner.APPLIED_VALUES:
            in_keys = min(stack.in_use_bytes, key_bytes[stack.largest_bytes])
            key_bytes[stack.largest_bytes] -= in_keys
        sampled[Owner.INDEX.component] += in_keys
        sampled[owner.component] += stack.in_use_bytes - in_keys

    # The total is exact, so scale the samples to it. That removes most of the sampling
    # error of the largest structure.
    scale = min(1, total_bytes / max(1, sampled.total()))
    structures = {k: int(scale * size) for k, size in go_heap_sizes(sampled).items()}
    is_coarse = rate > SAMPLING_RATE
    return LiveHeap(total_bytes, *counts, structures, is_coarse, bool(stream_count))
