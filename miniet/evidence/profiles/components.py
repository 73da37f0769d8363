"""Sums a Go heap profile by etcd component.

Each block has the stack frames of its allocation. The search begins at the frame that
allocated the block and goes to its callers: the first frame that matches a rule decides
the component. Blocks without a match are `fixed`: logging, metrics, Go's runtime.
"""

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from miniet.evidence.model import HeapProfile
from miniet.evidence.profiles.parser import parse_text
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
        profile = parse_text(text)
        if profile is None:
            raise ValueError("the file is not a Go heap profile in text form")
        return cls.of(profile)

    @classmethod
    def of(cls, profile: HeapProfile) -> Self:
        """Add up the stacks of a parsed profile."""
        sizes: Counter[str] = Counter(dict.fromkeys(GoComponent, 0))
        for stack in profile.stacks:
            if stack.in_use_bytes:
                sizes[component_of(list(stack.frames))] += stack.in_use_bytes
        return cls(dict(sizes), profile.memstats)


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
