"""`Responses`: count the bytes sent to readers and watchers, in total and concurrently.

A read is in progress from its arrival until its response has left the server. Reads
that are in progress together are concurrent. Their start and end times are not in
seconds: the time is the number of range requests that the store has served so far.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate
from weakref import ref

from miniet.common.units import KIB
from miniet.engine.requests import DeleteRangeRequest, TxnOp, TxnRequest
from miniet.engine.results import DeleteRangeResult, OpResult, PutResult, TxnResult
from miniet.memory.counts import Counts
from miniet.mvcc import RangeQuery, RangeResult, SortTarget
from miniet.mvcc.bulk import BarePairs
from miniet.mvcc.history import OnRecords
from miniet.server.gateway.gateway import GatewayCall
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.rpc.local_calls import LocalStream
from miniet.server.transport.stream_call import StreamCall
from miniet.server.transport.unary_call import UnaryCall
from miniet.trace.data.etcd_growth import BY_VALUE, FROM_OLD_REVISION, Burst, Read
from miniet.trace.data.usage import Usage
from miniet.trace.keys.key_tally import Kind, Name, common_name, range_name
from miniet.trace.tracer.etcd_reads import LOADED_BYTES_MIN, EtcdReads
from miniet.trace.tracer.replay import Replay
from miniet.watch import WatchStream
from miniet.watch.outbox import QueuedEvents

_ENDED_MIN, _REVISIONS_MAX = 64, 16
_POLLS_PER_READ = 256
_FOLLOWED_BYTES = KIB
"""A response below this size is assumed to be sent immediately, instead of being
tracked until its call ends. Otherwise the small reads of a Lock call would count as in
progress for the whole call."""
_NO_RESPONSE = Read((b"", Kind.MERGED), 0, 0)
_STREAM_RESPONSES = 3
"""etcd holds about this many responses of one stream at a time."""


@dataclass(slots=True)
class _Span:
    read: Read
    begin: int
    end: int
    counts: Counts


class Responses:
    """Records reads and watch responses in a `Usage`.

    It fills the fields `sent`, `sent_events`, `reads`, `events` and `replay`.
    """

    def __init__(self, member: BuiltMember, usage: Usage, start: Counts) -> None:
        self._engine, self._calls = member.engine, member.call_metrics
        self._backend = member.backend
        self._etcd, self._usage, self._counts = EtcdReads(member), usage, start
        self._open: list[tuple[_Span, Callable[[], object]]] = []
        self._ended: list[_Span] = []
        self._kept_count, self._unpolled_count = _ENDED_MIN, 0
        # For each recent revision, its watch responses and their number per stream.
        self._revisions: dict[int, tuple[Burst, Counter[int]]] = {}
        # These four fields describe the unsynced watchers' current catch-up: the
        # history being read; its largest response; whether the watcher furthest behind
        # asked for an old revision, instead of falling behind; and the number of
        # watchers per key.
        self._replay, self._response, self._is_asked = Replay(1, 0), _NO_RESPONSE, False
        self._replaying = Counter[Name]()

    def on_result(
        self, request: TxnOp, result: OpResult, range_total: int, call: object
    ) -> None:
        """Record a finished request, if it read any keys."""
        if not (parts := [*self._reads(request, result)]):
            return
        read = parts[0] if len(parts) == 1 else _combined(parts)
        if isinstance(call, GatewayCall):
            read = replace(read, is_json=True)
        elif isinstance(call, StreamCall) and _is_in_key_order(request):
            read = replace(read, kind="RangeStream part")
        for part in parts:
            self._usage.sent.add(part.name, part.sent_bytes)
        self._unpolled_count += 1
        if self._unpolled_count * _POLLS_PER_READ >= len(self._open):
            self._poll()
        # Adding 0 copies the int. If the trace kept the store's own int alive, its
        # memory would be attributed to the keyIndex.
        now = self._engine.store.range_total + 0
        span = _Span(read, range_total + 0, now, self._counts)
        if read.sent_bytes >= _FOLLOWED_BYTES and isinstance(call, UnaryCall):
            self._open.append((span, partial(call.client.is_answering, call.stream_id)))
        elif read.sent_bytes >= _FOLLOWED_BYTES and read.is_json:
            # The gateway call is freed once its JSON response is complete, so a dead
            # weak reference means that the read has ended.
            self._open.append((span, ref(call)))
        else:
            self._ended.append(span)
        self._kept_count = max(
            self._kept_count, len(self._open) + self._calls.requests_in_flight
        )
        if len(self._ended) > 3 * self._kept_count:
            self.find_peak()

    def on_events(
        self, stream: WatchStream, queued: QueuedEvents, size_bytes: int, call: object
    ) -> None:
        """Count one response to a watcher, including its `prev_kv` values."""
        watch_id, revision, batch, prev_kv, _ = queued
        if (watcher := stream.watcher(watch_id)) is None:
            return
        name = range_name(watcher.key, watcher.range_end)
        self._usage.sent_events.add(name, size_bytes)
        if size_bytes < _FOLLOWED_BYTES:
            return
        # Watchers share an event, but each one loads its own previous value.
        loaded_bytes = max(size_bytes - batch.byte_count, 0) * prev_kv
        kind = "prev_kv watcher" if prev_kv else "watcher"
        read = Read(name, loaded_bytes, size_bytes, kind, isinstance(call, LocalStream))
        if batch.history_end:
            self._response = max(self._response, read, key=lambda r: r.heap_bytes)
            self._note_replay()
            return
        if revision not in self._revisions:
            if len(self._revisions) == _REVISIONS_MAX:
                del self._revisions[min(self._revisions)]
            self._revisions[revision] = Burst(self._counts), Counter()
        burst, streams = self._revisions[revision]
        burst.reads[read] += 1
        streams[id(stream)] += 1
        if streams[id(stream)] <= _STREAM_RESPONSES:
            burst.heap_bytes += read.heap_bytes
        if burst.heap_bytes >= self._usage.events.heap_bytes:
            self._usage.events = burst

    def on_history(self, first: int, last: int) -> OnRecords | None:
        """Return a function that counts the history read for unsynced watchers."""
        unsynced = self._engine.watch.places.unsynced
        if not unsynced or self._backend.stored_bytes < LOADED_BYTES_MIN:
            return None
        if not self._replay.covers(first, last):
            self.end_replay()
            oldest = min(unsynced, key=lambda watcher: watcher.min_revision)
            self._replay, self._response = Replay(first, last), _NO_RESPONSE
            self._is_asked = oldest.min_revision == oldest.start_revision
        # Count the watchers that need this history. Leave out those that start in its
        # newer half, because they need little of it.
        middle = (self._replay.first + self._replay.last) // 2
        self._replaying = Counter(
            range_name(each.key, each.range_end)
            for each in unsynced
            if each.start_revision <= middle
            and (each.start_revision or not self._is_asked)
        )
        # Ignore a pass that starts further ahead. The oldest watcher will read it too.
        return self._count_history if first <= self._replay.next_revision else None

    def end_replay(self) -> None:
        """Record how much history the current catch-up may have left unread."""
        if not self._replay.is_done:
            usage = self._usage
            unread = self._backend.stored_bytes - self._replay.size_bytes
            usage.unread_history_bytes_max = max(usage.unread_history_bytes_max, unread)

    def _count_history(self, records: Sequence[tuple[bytes, bytes]]) -> None:
        self._replay.add(records)
        self._note_replay()

    def on_counts(self, counts: Counts) -> None:
        """Record a sample's counts, and drop the references to closed connections."""
        self._counts = counts
        self._poll()

    def find_peak(self) -> None:
        """Update the record of the concurrent reads that would cost etcd the most.

        Afterwards, discard most of the finished reads, to bound this object's memory.
        """
        spans = [*self._ended, *(span for span, _ in self._open)]
        changes = Counter({0: 0})
        for span in spans:
            changes[span.begin] += span.read.heap_bytes
            changes[span.end] -= span.read.heap_bytes
        times = sorted(changes)
        most, at = max(zip(accumulate(changes[t] for t in times), times, strict=True))
        if most > self._usage.reads.heap_bytes:
            peak = [span for span in spans if span.begin <= at < span.end]
            reads = Counter(span.read for span in peak)
            self._usage.reads = Burst(peak[-1].counts, reads, most)
        # Keep the largest and the newest finished reads, because a read that is still
        # running may overlap them.
        count = self._kept_count
        older = sorted(self._ended[:-count], key=lambda span: span.read.heap_bytes)
        self._ended[:-count] = older[-count:]

    def _poll(self) -> None:
        earlier, self._open, self._unpolled_count = self._open, [], 0
        now = self._engine.store.range_total + 0
        for entry in earlier:
            span, is_open = entry
            if is_open():
                span.end = now
                self._open.append(entry)
            else:
                self._ended.append(span)

    def _note_replay(self) -> None:
        """Record the current catch-up, if it would cost etcd the most so far.

        etcd loads the history once, and encodes a response for each watcher.
        """
        loaded_bytes, response = self._replay.size_bytes, self._response
        size_bytes = loaded_bytes + self._replaying.total() * response.heap_bytes
        if self._replaying and size_bytes > self._usage.replay.heap_bytes:
            kind = FROM_OLD_REVISION if self._is_asked else "fell behind"
            reads = Counter(
                Read(name, loaded_bytes, response.sent_bytes, kind)
                for name in self._replaying.elements()
            )
            self._usage.replay = Burst(self._counts, reads, size_bytes)

    def _reads(self, request: TxnOp, result: OpResult) -> Iterator[Read]:
        if isinstance(request, TxnRequest) and isinstance(result, TxnResult):
            for compare in request.compare:
                if compare.range_end and (loaded := self._etcd.compared_bytes(compare)):
                    name = range_name(compare.key, compare.range_end)
                    yield Read(name, loaded, 0, "range comparison")
            branch = request.success if result.succeeded else request.failure
            for operation, each in zip(branch, result.responses, strict=True):
                if not isinstance(each, PutResult):
                    yield from self._reads(operation, each)
        elif isinstance(request, RangeQuery) and isinstance(result, RangeResult):
            pairs = result.kvs
            sent = sum(
                map(len, pairs.chunks if isinstance(pairs, BarePairs) else pairs)
            )
            at = request.revision if request.revision > 0 else result.revision
            loaded = max(self._etcd.range_bytes(request, at), sent)
            name = range_name(request.key, request.range_end)
            yield Read(name, loaded, sent, _kind(request), pair_count=len(pairs))
        elif isinstance(request, DeleteRangeRequest) and request.prev_kv:
            assert isinstance(result, DeleteRangeResult)
            sent = sum(map(len, result.prev_kvs))
            name = range_name(request.key, request.range_end)
            yield Read(name, sent, sent, "prev_kv delete", pair_count=result.deleted)


def _combined(parts: list[Read]) -> Read:
    """Combine a txn's reads into one, under the common prefix of their keys.

    Reads that load very little do not affect that prefix.
    """
    loaded_bytes = sum(part.loaded_bytes for part in parts)
    names = {p.name for p in parts if 4 * len(parts) * p.loaded_bytes >= loaded_bytes}
    name = common_name(min(names), max(names))
    return Read(name, loaded_bytes, sum(part.sent_bytes for part in parts), "txn")


def _is_in_key_order(request: TxnOp) -> bool:
    """Return whether `request` is a range sorted by key.

    This distinguishes the two streaming calls that read ranges: `RangeStream` sorts by
    key, and `Observe` by create revision.
    """
    return isinstance(request, RangeQuery) and request.sort_target == SortTarget.KEY


def _kind(request: RangeQuery) -> str:
    if request.sort_target == SortTarget.VALUE:
        return BY_VALUE
    if request.keys_only:
        return "keys-only range"
    if request.has_filter:
        return "filtered range"
    return "sorted range" if request.sort_order else "range"
