"""`Activity`: observe what the clients of a traced member write and watch."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from random import Random

from miniet.common.units import KIB
from miniet.engine.requests import (
    DeleteRangeRequest,
    PutRequest,
    Request,
    TxnOp,
    TxnRequest,
)
from miniet.memory.counts import Counts
from miniet.mvcc.key_index import KeyIndex
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.rpc.recorders import LARGE_RESPONSE_BYTES
from miniet.trace.data.etcd_growth import defragmentation
from miniet.trace.data.usage import Usage
from miniet.trace.keys.key_tally import KeyTally, Name, range_name
from miniet.trace.tracer.logged import LoggedWrites
from miniet.trace.tracer.responses import Responses
from miniet.trace.tracer.stored import StoredPuts

_RECORDED = (
    "raft_payload_bytes",
    "raft_entry_count",
    "index_key_count",
    "index_revision_count",
    "index_generation_count",
    "lease_count",
    "attached_key_count",
    "connection_count",
    "watcher_count",
    "held_event_bytes",
    "calls_in_flight",
)
_WRITES = PutRequest, DeleteRangeRequest, TxnRequest
_WATCHERS_MAX = 1000
_WATCHERS_STEP = 1.25
"""The watchers are sampled again when their number has grown by this factor."""


class Activity:
    """Records client activity in a `Usage`, in bounded memory and without scans."""

    def __init__(
        self, member: BuiltMember, start: Counts, clock: Callable[[], float]
    ) -> None:
        self._engine, self._usage = (
            member.engine,
            Usage(dict.fromkeys(_RECORDED, start)),
        )
        self._responses = responses = Responses(member, self._usage, start)
        self.on_result, self.on_events = responses.on_result, responses.on_events
        self.on_history = responses.on_history
        self._stored, self._random = StoredPuts(member), Random(0)
        self._logged = LoggedWrites(member.engine.raft_storage)
        self._watcher_count = start.watcher_count
        self._event_bytes = start.held_event_bytes
        self._clock, self._backend = clock, member.backend
        self._defragment_count = member.backend.defragment_count
        self._has_new_file = False
        self._deleted_count = 0  # keys deleted by the current request
        # Read the key count again instead of taking it from `start`. Requests may have
        # run since `start` was counted, before any observer was installed.
        self._start_key_count = member.engine.store.index.live_count
        self._applied_s = 0.0  # trace time of the last request
        self.on_create = self._usage.new_keys.on_create

    def finish(self) -> Usage:
        """Finish recording, and return the completed `Usage`."""
        usage = self._usage
        self._responses.find_peak()
        self._responses.end_replay()
        if self._engine.watch.places.watcher_count > self._watcher_count:
            self._sample_watchers()
        self._note_key_count()
        usage.stored = self._stored.split()
        usage.new_keys.finish()
        usage.logged, usage.logged_at_peak = self._logged.held(), self._logged.at_peak
        return usage

    def on_apply(self, request: Request) -> None:
        """Count a request that is about to be applied."""
        self._stored.confirm()
        self._begin_change()
        if isinstance(request, _WRITES):
            self._logged.begin_entry(self._engine.applied_index + 1)
            self._count_writes(request)
        else:
            self._usage.keyless_count += 1

    def on_delete(self, entries: Sequence[KeyIndex]) -> None:
        """Count keys that a request or an ending lease is about to delete."""
        self._usage.new_keys.on_delete(entries)
        self._deleted_count += len(entries)
        if self._deleted_count > self._usage.deleted_count_max:
            self._usage.deleted_count_max = self._deleted_count
        if self._start_key_count:
            self._stored.on_delete(entries)

    def on_clear(self) -> None:
        """Record that a reset or a snapshot from the leader has replaced the store."""
        self._begin_change()
        self._usage.new_keys.on_clear()

    def on_counts(self, counts: Counts) -> None:
        """Record a sample's counts.

        If the number of watchers or the size of their queued events rose sharply, also
        update the record of which keys are watched.
        """
        self._responses.on_counts(counts)
        self._note_defragmentation(counts)
        usage = self._usage
        for count, record in usage.records.items():
            if getattr(counts, count) >= getattr(record, count):
                usage.records[count] = counts
        if counts.watcher_count > _WATCHERS_STEP * self._watcher_count:
            self._sample_watchers()
        if counts.held_event_bytes > 1.5 * self._event_bytes + LARGE_RESPONSE_BYTES:
            self._event_bytes, usage.unread = counts.held_event_bytes, KeyTally()
            for name, size_bytes in islice(self._backlogs(), _WATCHERS_MAX):
                usage.unread.add(name, size_bytes)

    def _note_defragmentation(self, counts: Counts) -> None:
        """Record what the last defragmentation would cost etcd.

        This needs the counts of the new file. The sample taken at the defragmentation
        still describes the old file, so use the next sample.
        """
        if self._has_new_file:
            burst = defragmentation(counts)
            largest = self._usage.defragmentation
            if largest is None or burst.heap_bytes >= largest.heap_bytes:
                self._usage.defragmentation = burst
        self._has_new_file = self._backend.defragment_count > self._defragment_count
        self._defragment_count = self._backend.defragment_count

    def _sample_watchers(self) -> None:
        watch = self._engine.watch
        self._watcher_count = watch.places.watcher_count
        self._usage.watched = tally = KeyTally()
        watchers = [each for stream in watch.streams() for each in stream.watchers()]
        for each in self._random.sample(watchers, min(len(watchers), _WATCHERS_MAX)):
            tally.add(range_name(each.key, each.range_end))

    def _begin_change(self) -> None:
        self._note_key_count()
        self._applied_s, self._deleted_count = self._clock(), 0
        self._usage.new_keys.advance(self._applied_s)

    def _note_key_count(self) -> None:
        """Record the net change in live keys, as of the last applied request."""
        count = self._engine.store.index.live_count - self._start_key_count
        self._usage.key_count.add(self._applied_s, count)

    def _count_written(self, name: Name, size_bytes: int, count: int = 1) -> None:
        self._usage.written.add(name, size_bytes, count)
        self._logged.add(name, size_bytes)

    def _count_put(self, request: PutRequest) -> None:
        usage, key, lease = self._usage, request.key, request.lease
        size_bytes = len(key) + len(request.value)
        usage.put_bytes += size_bytes
        if size_bytes > KIB:
            usage.put_squares += size_bytes**2
        self._count_written(name := range_name(key), size_bytes)
        self._stored.add(name, key, 0 if request.ignore_value else size_bytes)
        if lease and self._engine.lessor.lease_of(key) != lease:
            usage.leased.add(name)

    def _count_writes(self, request: TxnOp) -> None:
        if isinstance(request, PutRequest):
            self._count_put(request)
        elif isinstance(request, DeleteRangeRequest):
            name = range_name(request.key, request.range_end)
            self._count_written(name, len(request.key) + len(request.range_end))
        elif isinstance(request, TxnRequest):
            for each in request.compare:
                if isinstance(each.operand, bytes) and each.operand:
                    name = range_name(each.key, each.range_end)
                    self._count_written(name, len(each.operand), count=0)
                    self._usage.compared_bytes += len(each.operand)
            for operation in (*request.success, *request.failure):
                self._count_writes(operation)

    def _backlogs(self) -> Iterator[tuple[Name, int]]:
        """Yield the queued bytes of each watcher, beginning with the longest queues."""
        for stream in sorted(
            self._engine.watch.streams(), key=lambda s: -len(s.outbox)
        ):
            queued = Counter[int]()
            for response in stream.queued():
                if isinstance(response, tuple):
                    queued[response[0]] += response[2].byte_count
            for watch_id, size_bytes in queued.items():
                if watcher := stream.watcher(watch_id):
                    yield range_name(watcher.key, watcher.range_end), size_bytes
