"""`Activity`: what the clients of a traced member write, read and watch."""

from collections import Counter, deque
from collections.abc import Iterator
from itertools import cycle, islice

from miniet.engine.requests import (
    DeleteRangeRequest,
    PutRequest,
    Request,
    TxnOp,
    TxnRequest,
)
from miniet.engine.results import DeleteRangeResult, OpResult, TxnResult
from miniet.memory.counts import Counts
from miniet.memory.prefixes import PREFIX_BYTES_MAX
from miniet.mvcc import RangeQuery, RangeResult
from miniet.mvcc.bulk import BarePairs
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.rpc.recorders import LARGE_RESPONSE_BYTES
from miniet.trace.etcd_growth import Read, heap_bytes
from miniet.trace.etcd_reads import EtcdReads
from miniet.trace.key_tally import KeyTally

_RECORDED = (
    "raft_payload_bytes",
    "index_key_count",
    "index_revision_count",
    "lease_count",
    "connection_count",
    "watcher_count",
    "held_event_bytes",
)
_READS_MAX, _WATCHERS_MAX = 1024, 1000


class Activity:
    """Observes a member's requests; it scans no store, and its memory is bounded.

    written: the bytes of each put and delete in the raft log, even of a failed txn.
    created: every eleventh key that was new to the keyIndex.
    leased: the keys that were new to their lease.
    watched: a sample of the watchers, from about when there were the most.
    unread: the bytes that waited for each watcher, from about when most did.
    records: for each of `_RECORDED`, the counts of the sample in which it was highest.
    reads: the large reads that would have cost etcd most, and that overlapped.
    history: the most history that etcd would have loaded for a watcher.
    replayed: the same for a watcher that asked for an old revision.
    replaying_count: the most such watchers that were catching up together.
    start, counts: those of the first and of the latest sample.
    """

    def __init__(self, member: BuiltMember, start: Counts) -> None:
        self._engine, self._etcd = member.engine, EtcdReads(member)
        self.written, self.watched, self.unread = KeyTally(), KeyTally(), KeyTally()
        self.created = KeyTally(counts_keys=False)
        self._is_sampled = cycle([True] + [False] * 10)
        self.leased = KeyTally(counts_keys=False)
        self.start = self.counts = start
        self.records = dict.fromkeys(_RECORDED, start)
        self.reads: list[Read] = []
        self.history = self.replayed = Read(b"", 0, 0, start)
        # Each large read, with the store's number of ranges when it ended.
        self._recent: deque[tuple[int, Read]] = deque(maxlen=_READS_MAX)
        self._watcher_count = start.watcher_count
        self._event_bytes = start.held_event_bytes
        self.replaying_count = self._delete_bytes = 0

    @property
    def put_bytes(self) -> int:
        """The part of `written` that is from puts."""
        return self.written.total - self._delete_bytes

    def on_apply(self, request: Request | TxnOp) -> None:
        """Count the writes of a request that is about to be applied."""
        if isinstance(request, PutRequest):
            key, engine = request.key, self._engine
            self.written.add(key, len(key) + len(request.value))
            if engine.store.index.entry(key) is None and next(self._is_sampled):
                self.created.add(key)
            if request.lease and engine.lessor.lease_of(key) != request.lease:
                self.leased.add(key)
        elif isinstance(request, DeleteRangeRequest):
            self.written.add(request.key, len(request.key))
            self._delete_bytes += len(request.key)
        elif isinstance(request, TxnRequest):
            for operation in (*request.success, *request.failure):
                self.on_apply(operation)

    def on_result(self, request: TxnOp, result: OpResult, range_total: int) -> None:
        """Count a large read, together with those that ended since it arrived."""
        if isinstance(request, TxnRequest) and isinstance(result, TxnResult):
            branch = request.success if result.succeeded else request.failure
            for operation, each in zip(branch, result.responses, strict=True):
                if not isinstance(operation, PutRequest):
                    self.on_result(operation, each, range_total)
            return
        if isinstance(request, RangeQuery) and isinstance(result, RangeResult):
            pairs = (
                result.kvs.chunks if isinstance(result.kvs, BarePairs) else result.kvs
            )
            at = request.revision if request.revision > 0 else result.revision
            loaded_bytes = self._etcd.range_bytes(request, at)
        elif isinstance(request, DeleteRangeRequest) and isinstance(
            result, DeleteRangeResult
        ):
            pairs, loaded_bytes = result.prev_kvs, 0
        else:
            return
        sent_bytes = sum(map(len, pairs))
        loaded_bytes = max(loaded_bytes, sent_bytes)
        if loaded_bytes >= LARGE_RESPONSE_BYTES:
            name = _name(request.key, request.range_end)
            read = Read(name, loaded_bytes, sent_bytes, self.counts, _kind(request))
            reads = [read, *(each for end, each in self._recent if end > range_total)]
            self._recent.append((self._engine.store.range_total, read))
            self.reads = max(reads, self.reads, key=heap_bytes)

    def on_history(self, first: int, last: int) -> None:
        """Count the history that is about to be read for unsynced watchers."""
        loaded_bytes = self._etcd.history_bytes(first, last)
        unsynced = self._engine.watch.places.unsynced
        if len(unsynced) > self.replaying_count:
            count = sum(0 < each.start_revision <= first for each in unsynced)
            self.replaying_count = max(self.replaying_count, count)
        if unsynced and loaded_bytes > self.replayed.loaded_bytes:
            oldest = min(unsynced, key=lambda watcher: watcher.min_revision)
            name = _name(oldest.key, oldest.range_end)
            read = Read(name, loaded_bytes, 0, self.counts)
            if loaded_bytes > self.history.loaded_bytes:
                self.history = read
            if oldest.min_revision == oldest.start_revision:
                self.replayed = read

    def on_counts(self, counts: Counts) -> None:
        """Note the counts of a sample, and look at the watchers after a large rise."""
        self.counts = counts
        for count, record in self.records.items():
            if getattr(counts, count) >= getattr(record, count):
                self.records[count] = counts
        if counts.watcher_count > 1.5 * self._watcher_count:
            self._watcher_count, self.watched = counts.watcher_count, KeyTally()
            watchers = (w for s in self._engine.watch.streams() for w in s.watchers())
            for watcher in islice(
                watchers, 0, None, counts.watcher_count // _WATCHERS_MAX + 1
            ):
                self.watched.add(_name(watcher.key, watcher.range_end))
        if counts.held_event_bytes > 1.5 * self._event_bytes + LARGE_RESPONSE_BYTES:
            self._event_bytes, self.unread = counts.held_event_bytes, KeyTally()
            for name, size_bytes in islice(self._backlogs(), _WATCHERS_MAX):
                self.unread.add(name, size_bytes)

    def _backlogs(self) -> Iterator[tuple[bytes, int]]:
        """Yield the queued bytes of each watcher, beginning with the longest queues."""
        for stream in sorted(
            self._engine.watch.streams(), key=lambda s: -len(s.outbox)
        ):
            queued = Counter[int]()
            for response in stream.queued():
                if isinstance(response, tuple):
                    queued[response[0]] += response[2].byte_count
            for watcher in stream.watchers() if queued else ():
                if size_bytes := queued[watcher.watch_id]:
                    yield _name(watcher.key, watcher.range_end), size_bytes


def _kind(request: RangeQuery | DeleteRangeRequest) -> str:
    if isinstance(request, DeleteRangeRequest):
        return "prev_kv delete"
    if request.keys_only:
        return "keys-only range"
    if request.has_filter:
        return "filtered range"
    return "sorted range" if request.sort_order else "range"


def _name(key: bytes, range_end: bytes) -> bytes:
    """Return a key, or a prefix and `*`; a later page of a prefix has the same name."""
    if not range_end:
        return key[:PREFIX_BYTES_MAX]
    last = (range_end[:-1] + bytes([max(range_end[-1] - 1, 0)])).rstrip(b"\0")
    prefix = last[:PREFIX_BYTES_MAX]
    while not key.startswith(prefix):
        prefix = prefix[:-1]
    return prefix + b"*"
