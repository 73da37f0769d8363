"""Reads a Go heap profile (`/debug/pprof/heap?debug=1`) and sums it by etcd component.

Each block has the stack frames of its allocation. The search begins at the frame that
allocated the block and goes to its callers: the first frame that matches a rule decides
the component. Blocks without a match are `fixed`: logging, metrics, Go's runtime.

The profile is a sample of one block per `MemProfileRate` bytes (512 KiB); this module
scales it up as `go tool pprof` does. The error for a component of 20 MiB is about 15 %;
a component of a few 100 KiB may be missing.
"""

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Self

from miniet.memory.components import GoComponent

# Every frame is compared with the rules in this order. In 3.4, 3.5 and 3.6 the names
# differ only in the path of the module, which the patterns ignore.
_RULES = tuple(
    (re.compile(pattern), component)
    for pattern, component in (
        # The log's data: encoded by the proposer, decoded by followers and at a start.
        (r"etcdserverpb\.\(\*InternalRaftRequest\)\.Marshal", GoComponent.RAFT),
        (r"raftpb\.\(\*(Entry|Message)\)\.Unmarshal", GoComponent.RAFT),
        (r"/raft(/v3)?\.", GoComponent.RAFT),
        # Messages of 3.7 have no such methods, so match the callers of proto.Unmarshal.
        (r"/wal\.MustUnmarshalEntry$", GoComponent.RAFT),
        (r"/rafthttp\.\(\*\w+Decoder\)\.decode$", GoComponent.RAFT),
        (r"\(\*EtcdServer\)\.processInternalRaftRequest", GoComponent.RAFT),
        # Requests decoded to be applied: only new keys stay in memory, in the index.
        (r"etcdserverpb\.\(\*InternalRaftRequest\)\.Unmarshal", GoComponent.MVCC),
        (r"/apply\.Apply$", GoComponent.MVCC),
        # The index and its keys, as restored at a start.
        (r"/mvcc\.restore", GoComponent.MVCC),
        (
            r"/mvcc\.\(\*(treeIndex|keyIndex|generation)\)|/google/btree\.",
            GoComponent.MVCC,
        ),
        # Encoded pairs that the backend's buffers still point to.
        (r"mvccpb\.\(\*KeyValue\)\.Marshal", GoComponent.BACKEND),
        (r"/mvcc\.\(\*storeTxnWrite\)\.put$", GoComponent.BACKEND),
        (r"/backend\.|/bbolt\.", GoComponent.BACKEND),
        (
            r"/mvcc\.(\(\*)?(watch|event|synced|newWatch)|/mvcc\.kvsToEvents",
            GoComponent.WATCH,
        ),
        (r"/adt\.|/v3rpc\.\(\*(watchServer|serverWatchStream)\)", GoComponent.WATCH),
        (r"/mvcc\.\(\*storeTxn(Read|Common)\)", GoComponent.REQUESTS),
        (r"/lease\.", GoComponent.LEASE),
        (r"/wal\.", GoComponent.WAL),
        (
            r"etcdserverpb\.\(\*\w+Response\)\.(Marshal|XXX_Marshal)",
            GoComponent.REQUESTS,
        ),
        (
            r"etcdserverpb\._\w+_Handler$|grpc\.(encode|prepareMsg)$",
            GoComponent.REQUESTS,
        ),
        (
            r"grpc/internal/transport\.|/http2?(/hpack)?\.|/cmux\.",
            GoComponent.CONNECTIONS,
        ),
        (r"/grpc\.\(\*(Server|serverStream)\)|/rafthttp\.", GoComponent.CONNECTIONS),
    )
)

_SAMPLE = re.compile(r"(\d+): (\d+) \[")
_FRAME = re.compile(r"#\t0x[0-9a-f]+\t(\S+?)\+0x")
_RATE = re.compile(r"@ heap/(\d+)")
_MEMSTAT = re.compile(r"^# (\w+) = (\d+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class GoProfile:
    """The contents of a heap profile."""

    bytes_by_component: Mapping[str, int]
    """Bytes in use after the last garbage collection, by `GoComponent`."""
    memstats: Mapping[str, int]
    """Fields of `runtime.MemStats`, such as `HeapAlloc`, when the profile was read."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a profile.

        Raises:
            ValueError: `text` is not a heap profile in text form.
        """
        head = _RATE.search(text)
        if not text.startswith("heap profile:") or head is None:
            raise ValueError("not a Go heap profile in text form")
        # The header has twice the rate, for historical reasons.
        rate = int(head[1]) // 2
        sizes: Counter[str] = Counter(dict.fromkeys(GoComponent, 0))
        for objects, size, frames in _samples(text):
            sizes[component_of(frames)] += round(_scaled(objects, size, rate))
        memstats = {name: int(value) for name, value in _MEMSTAT.findall(text)}
        return cls(dict(sizes), memstats)


def component_of(frames: list[str]) -> GoComponent:
    """Return the component of a block.

    Args:
        frames: functions on the stack, first the function that allocated the block.
    """
    for frame in frames:
        for pattern, component in _RULES:
            if pattern.search(frame):
                return component
    return GoComponent.FIXED


def _samples(text: str) -> Iterator[tuple[int, int, list[str]]]:
    """Yield (objects in use, their bytes, frames) for each stack."""
    for block in text.split("\n\n"):
        sample = None
        frames: list[str] = []
        for line in block.splitlines():
            if found := _FRAME.match(line):
                frames.append(found[1])
            elif found := _SAMPLE.match(line):
                sample = int(found[1]), int(found[2])
        if sample is not None and sample[0] > 0:
            yield *sample, frames


def _scaled(objects: int, size: int, rate: int) -> float:
    """Scale a sample up: a block of n bytes is in it with chance 1 - exp(-n / rate)."""
    return size / -math.expm1(-size / objects / rate) if rate > 1 else size
