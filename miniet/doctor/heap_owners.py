"""Attribute the call stacks of a Go heap profile to the parts that retain them.

A profile records where an object was allocated, not who references it now. A response
buffer is allocated by gRPC, and a value that waits in a watch channel by the raft apply
loop. The rules here recognise such objects by their callers and sizes.
"""

import re
from collections import Counter
from dataclasses import dataclass, field

from miniet.doctor.parts import Part
from miniet.evidence.model import HeapProfile, HeapStack
from miniet.evidence.profiles.components import component_of
from miniet.memory.components import GoComponent

_BY_ANY_FRAME = {
    Part.WATCH_BACKLOG: r"\)\.(sendLoop|syncWatchers|moveVictims)$|mvcc\.kvsToEvents"
    r"|\(\*WatchResponse\)\.Marshal|\(\*watchableStore\)\.notify",
    Part.RANGES: r"\)\.rangeKeys$|\(\*(Range|Txn)Response\)\.(XXX_)?Marshal"
    r"|\(\*EtcdServer\)\.Range|\(\*Server\)\.sendResponse|_KV_RangeStream_Handler",
    Part.AUTH_TOKENS: r"auth\.\(\*(tokenSimple|simpleTokenTTLKeeper)\)"
    r"|\(\*InternalAuthenticateRequest\)\.Unmarshal",
    Part.V2_STORE: r"/v2store\.|etcd/store\.|etcdserverpb\.\(\*Request\)\.Unmarshal"
    r"|raftpb\.\(\*Snapshot\)\.Unmarshal",
    Part.RAFT_LOG: r"etcdserverpb\.\(\*Request\)\.Marshal",
    Part.TRACING: r"go\.opentelemetry\.io/otel/sdk",
    Part.WATCHERS: r"\)\.(processStreamingRPC|recvLoop)$",
    Part.BUFFERS: r"rafthttp\.(start|newMsgApp)|grpc\.recv|grpc/mem\.|runtime\.malg"
    r"|\(\*Server\)\.processUnaryRPC\.func",
}
"""The first pattern that matches any frame decides."""
_PATTERNS = {part: re.compile(text, re.M) for part, text in _BY_ANY_FRAME.items()}
_DECODED = re.compile(
    r"\(\*(InternalRaft|Put)Request\)\.Unmarshal|pbutil\.M\w+Unmarshal"
    r"|proto\.Unmarshal\n.*/apply\.Apply$",
    re.M,
)
_OF_ETCD = re.compile(r"etcd-io/|etcd\.io/|coreos/|^runtime\.malg|grpc|/cmux\.", re.M)
_KEY_BYTES_MAX = 512
"""Larger objects decoded from a raft entry are taken to be values, not keys."""

PART_OF = {
    GoComponent.RAFT: Part.RAFT_LOG,
    GoComponent.MVCC: Part.INDEX,
    GoComponent.BACKEND: Part.BUFFERS,
    GoComponent.LEASE: Part.LEASES,
    GoComponent.WATCH: Part.WATCHERS,
    GoComponent.CONNECTIONS: Part.CONNECTIONS,
    GoComponent.REQUESTS: Part.RANGES,
    GoComponent.WAL: Part.BUFFERS,
    GoComponent.FIXED: Part.UNEXPLAINED,
}
"""The part for each component of the memory model."""


@dataclass(slots=True)
class Attribution:
    """A heap profile by part."""

    in_use: Counter[Part] = field(default_factory=Counter)
    allocated: Counter[Part] = field(default_factory=Counter)
    """Since startup, including what was freed."""
    response_bytes_max: int = 0
    """The largest buffer that was allocated for a range response."""


def attribute(
    profile: HeapProfile, *, has_backlog: bool, is_embedded: bool
) -> Attribution:
    """Add up a profile's stacks by part.

    Args:
        has_backlog: whether watch events may be waiting for slow clients.
        is_embedded: whether etcd shares its process with another program.
    """
    sums = Attribution()
    for stack in profile.stacks:
        part = _owner(stack, has_backlog, is_embedded and profile.has_callers)
        sums.in_use[part] += stack.in_use_bytes
        sums.allocated[part] += stack.allocated_bytes
        if part is Part.RANGES and stack.allocated_count:
            mean = stack.allocated_bytes // stack.allocated_count
            largest = max(mean, stack.largest_bytes)
            sums.response_bytes_max = max(sums.response_bytes_max, largest)
    return sums


def _owner(stack: HeapStack, has_backlog: bool, is_embedded: bool) -> Part:
    text = "\n".join(stack.frames)
    if is_embedded and ("k8s.io/" in text or not _OF_ETCD.search(text)):
        return Part.HOST_PROGRAM
    for part, pattern in _PATTERNS.items():
        if pattern.search(text):
            return part
    part = PART_OF[component_of(list(stack.frames))]
    if part is Part.INDEX and _DECODED.search(text):
        if "consumeString" in text:  # the only strings that are kept are user names
            return Part.AUTH_TOKENS
        if stack.in_use_bytes > _KEY_BYTES_MAX * stack.in_use_count > 0:
            return Part.WATCH_BACKLOG if has_backlog else Part.BUFFERS
    return Part.BUFFERS if part is Part.RANGES else part
