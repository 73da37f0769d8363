"""Attributes the call stacks of a Go heap profile to their owners in etcd.

A profile records where an object was allocated, not who references it now. A response
buffer is allocated by gRPC, and a value that waits in a watch channel by the raft apply
loop. So some rules look at all callers, or at the size of the objects. Otherwise the
frame nearest to the allocation decides.

This is the only classifier: a capture's components and the doctor's parts are both
sums of `Owner`s. The patterns ignore module paths, which differ between releases.
"""

import re
from enum import Enum, auto

from miniet.memory.components import GoComponent
from miniet.probe.heap_profile import HeapProfile, HeapStack


class Owner(Enum):
    """The structure or operation that keeps an object alive."""

    RAFT_LOG = auto()
    INDEX = auto()
    BACKEND = auto()
    WAL = auto()
    LEASES = auto()
    WATCHERS = auto()
    WATCH_HISTORY = auto()
    """Events that were read from the database for an unsynced watcher."""
    WATCH_RESPONSES = auto()
    """Events that are being sent to a client, whether the client is slow or not."""
    APPLIED_VALUES = auto()
    """Values decoded from raft entries. Only undelivered watch events keep them
    alive."""
    CONNECTIONS = auto()
    TRANSPORT = auto()
    """Queues for peers, and gRPC's pooled buffers."""
    RANGES = auto()
    RANGE_RESPONSES = auto()
    """Encoded range responses, which outlive the call until the client has read
    them."""
    DELETES = auto()
    RESPONSES = auto()
    """Encoded responses whose stack does not show their type."""
    REQUESTS = auto()
    DEFRAGMENTATION = auto()
    AUTH_TOKENS = auto()
    V2_STORE = auto()
    TRACING = auto()
    GOROUTINES = auto()
    HOST_PROGRAM = auto()
    OTHER = auto()

    @property
    def component(self) -> GoComponent:
        """The component of the memory model that includes this owner."""
        return _COMPONENTS.get(self, GoComponent.FIXED)


_COMPONENTS = {
    Owner.RAFT_LOG: GoComponent.RAFT,
    Owner.INDEX: GoComponent.MVCC,
    Owner.BACKEND: GoComponent.BACKEND,
    Owner.DEFRAGMENTATION: GoComponent.BACKEND,
    Owner.WAL: GoComponent.WAL,
    Owner.LEASES: GoComponent.LEASE,
    Owner.WATCHERS: GoComponent.WATCH,
    Owner.WATCH_HISTORY: GoComponent.WATCH,
    Owner.WATCH_RESPONSES: GoComponent.WATCH,
    Owner.APPLIED_VALUES: GoComponent.WATCH,
    Owner.CONNECTIONS: GoComponent.CONNECTIONS,
    Owner.TRANSPORT: GoComponent.CONNECTIONS,
    Owner.RANGES: GoComponent.REQUESTS,
    Owner.RANGE_RESPONSES: GoComponent.REQUESTS,
    Owner.DELETES: GoComponent.REQUESTS,
    Owner.RESPONSES: GoComponent.REQUESTS,
    Owner.REQUESTS: GoComponent.REQUESTS,
}


def _compiled(*rules: tuple[Owner, str]) -> list[tuple[Owner, re.Pattern[str]]]:
    return [(owner, re.compile(text, re.MULTILINE)) for owner, text in rules]


_BY_ANY_FRAME = _compiled(
    (Owner.WATCH_HISTORY, r"\)\.(syncWatchers|moveVictims)$|mvcc\.kvsToEvents"),
    (
        Owner.WATCH_RESPONSES,
        r"\)\.sendLoop$|\(\*WatchResponse\)\.Marshal|\(\*watchableStore\)\.notify",
    ),
    (Owner.DELETES, r"\)\.rangeKeys\n(?s:.*)\.[dD]eleteRange$"),
    (Owner.DELETES, r"\(\*DeleteRangeResponse\)\.(XXX_)?Marshal"),
    (Owner.RANGE_RESPONSES, r"\(\*(Range|Txn)Response\)\.(XXX_)?Marshal"),
    (Owner.RANGES, r"\)\.rangeKeys$|\(\*EtcdServer\)\.Range|_KV_RangeStream_Handler"),
    (Owner.RESPONSES, r"\(\*Server\)\.sendResponse"),
    (Owner.DEFRAGMENTATION, r"/backend\.defragdb"),
    (
        Owner.AUTH_TOKENS,
        r"auth\.\(\*(tokenSimple|simpleTokenTTLKeeper)\)"
        r"|\(\*InternalAuthenticateRequest\)\.Unmarshal",
    ),
    (
        Owner.V2_STORE,
        r"/v2store\.|etcd/store\.|etcdserverpb\.\(\*Request\)\.Unmarshal"
        r"|raftpb\.\(\*Snapshot\)\.Unmarshal",
    ),
    (Owner.RAFT_LOG, r"etcdserverpb\.\(\*Request\)\.Marshal"),
    (Owner.TRACING, r"go\.opentelemetry\.io/otel/sdk"),
    (Owner.WATCHERS, r"\)\.(processStreamingRPC|recvLoop)$"),
    (
        Owner.TRANSPORT,
        r"rafthttp\.(start|newMsgApp)|grpc\.recv|grpc/mem\."
        r"|\(\*Server\)\.processUnaryRPC\.func",
    ),
    (Owner.GOROUTINES, r"runtime\.malg"),
)
"""Rules that are matched against the whole stack, before `_BY_NEAREST_FRAME`. The first
match decides the owner."""

_BY_NEAREST_FRAME = _compiled(
    # The raft log's data is allocated when the proposer encodes it, and when it is
    # decoded on followers and at startup.
    (Owner.RAFT_LOG, r"etcdserverpb\.\(\*InternalRaftRequest\)\.Marshal"),
    (Owner.RAFT_LOG, r"raftpb\.\(\*(Entry|Message)\)\.Unmarshal"),
    # Match only the log's types: the rest of the raft package holds queues of messages
    # and of linearizable reads.
    (Owner.RAFT_LOG, r"/raft(/v3)?\.\(\*(MemoryStorage|unstable|raftLog)\)"),
    (Owner.RAFT_LOG, r"/raft(/v3)?\.\(\*raft\)\.appendEntry$"),
    # In 3.7, messages have no Marshal or Unmarshal methods, so match the functions that
    # encode or decode them.
    (Owner.RAFT_LOG, r"/wal\.MustUnmarshalEntry$"),
    (Owner.RAFT_LOG, r"/rafthttp\.\(\*\w+Decoder\)\.decode$"),
    (Owner.RAFT_LOG, r"\(\*EtcdServer\)\.processInternalRaftRequest"),
    # Attribute decoded requests to the index: after a request is applied, the index
    # still refers to any new key that was decoded from it.
    (Owner.INDEX, r"etcdserverpb\.\(\*InternalRaftRequest\)\.Unmarshal|/apply\.Apply$"),
    (Owner.INDEX, r"/mvcc\.restore|/google/btree\."),
    (Owner.INDEX, r"/mvcc\.\(\*(treeIndex|keyIndex|generation)\)"),
    # Encoded key-value pairs that the backend's buffers still point to.
    (Owner.BACKEND, r"mvccpb\.\(\*KeyValue\)\.Marshal|/backend\.|/bbolt\."),
    (Owner.BACKEND, r"/mvcc\.\(\*storeTxnWrite\)\.put$"),
    (Owner.WATCHERS, r"/mvcc\.(\(\*)?(watch|event|synced|newWatch)|/adt\."),
    (Owner.WATCHERS, r"/v3rpc\.\(\*(watchServer|serverWatchStream)\)"),
    (Owner.REQUESTS, r"/mvcc\.\(\*storeTxn(Read|Common)\)"),
    (Owner.LEASES, r"/lease\."),
    (Owner.WAL, r"/wal\."),
    (Owner.REQUESTS, r"etcdserverpb\.\(\*\w+Response\)\.(Marshal|XXX_Marshal)"),
    (Owner.REQUESTS, r"etcdserverpb\._\w+_Handler$|grpc\.(encode|prepareMsg)$"),
    (Owner.CONNECTIONS, r"grpc/internal/transport\.|/http2?(/hpack)?\.|/cmux\."),
    (Owner.CONNECTIONS, r"/grpc\.\(\*(Server|serverStream)\)|/rafthttp\."),
)
"""Rules that are matched against each frame in turn, starting with the allocating
function. The first match decides the owner."""

_DECODED = re.compile(
    r"\(\*(InternalRaft|Put)Request\)\.Unmarshal|pbutil\.M\w+Unmarshal"
    r"|proto\.Unmarshal\n.*/apply\.Apply$",
    re.MULTILINE,
)
_OF_ETCD = re.compile(r"etcd-io/|etcd\.io/|coreos/|^runtime\.malg|grpc|/cmux\.", re.M)
KEY_BYTES_MAX = 512
"""Objects decoded from a raft entry are assumed to be values, not keys, if their mean
size exceeds this."""


def owner_of(
    stack: HeapStack, *, is_embedded: bool = False, key_bytes_max: int = KEY_BYTES_MAX
) -> Owner:
    """Return the owner of a stack's objects.

    Args:
        is_embedded: whether etcd shares its process with another program.
        key_bytes_max: larger decoded objects are `APPLIED_VALUES`. A caller that knows
            the keys passes 0, and subtracts them itself.
    """
    text = "\n".join(stack.frames)
    if is_embedded and ("k8s.io/" in text or not _OF_ETCD.search(text)):
        return Owner.HOST_PROGRAM
    for owner, pattern in _BY_ANY_FRAME:
        if pattern.search(text):
            return owner
    nearest = (
        owner
        for frame in stack.frames
        for owner, pattern in _BY_NEAREST_FRAME
        if pattern.search(frame)
    )
    owner = next(nearest, Owner.OTHER)
    if owner is Owner.INDEX and _DECODED.search(text):
        # A decoded string that is still in memory must be a user name, which an auth
        # token refers to.
        if "consumeString" in text:
            return Owner.AUTH_TOKENS
        if (
            stack.in_use_count
            and stack.in_use_bytes > key_bytes_max * stack.in_use_count
        ):
            return Owner.APPLIED_VALUES
    return owner


def bytes_by_component(profile: HeapProfile) -> dict[str, int]:
    """Return how many bytes of Go's live heap each component of etcd holds."""
    sizes: dict[str, int] = dict.fromkeys(GoComponent, 0)
    for stack in profile.stacks:
        if stack.in_use_bytes:
            sizes[owner_of(stack).component] += stack.in_use_bytes
    return sizes
