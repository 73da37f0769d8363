"""An in-memory watchable store, and a client that checks each response."""

from dataclasses import dataclass, field
from random import Random
from typing import Any

from miniet.clock import ManualClock
from miniet.common.protowire import fields
from miniet.mvcc import EventType, KeyValue, Store
from miniet.releases import Release
from miniet.testing.api import DeleteRange, Put, Txn, Watch
from miniet.testing.model import Model
from miniet.watch import WatchableStore, WatchCreate, WatchResponse, WatchStream
from miniet.watch.messages import STREAM_WATCH_ID
from tests.support.invariants import check_invariants
from tests.support.settling import settle
from tests.support.stores import ETCD_3_4, new_store


@dataclass(frozen=True)
class Change:
    """A decoded event. `value` is None for a deletion; `previous` is from `prev_kv`."""

    revision: int
    key: bytes
    value: bytes | None
    previous: bytes | None = None

    @property
    def type(self) -> EventType:
        return EventType.DELETE if self.value is None else EventType.PUT

    @property
    def plain(self) -> Change:
        return Change(self.revision, self.key, self.value)


def decode(encoded: bytes) -> Change:
    """Read an encoded `mvccpb.Event`, field by field."""
    found: dict[int, Any] = dict(fields(encoded))
    pair = KeyValue.decode(found[2])
    value = None if found.get(1, 0) == EventType.DELETE else pair.value
    previous = KeyValue.decode(found[3]).value if 3 in found else None
    return Change(pair.mod_revision, pair.key, value, previous)


class Rig:
    """A store, its watch layer, and a model that records every change."""

    def __init__(
        self,
        *,
        release: Release = ETCD_3_4,
        store: Store | None = None,
        model: Model | None = None,
        **limits: Any,
    ) -> None:
        self.clock = ManualClock()
        self.store = store or new_store(release=release)
        self.watch = WatchableStore(
            self.store, self.clock, Random(3), release, **limits
        )
        self.model = model or Model()

    def write(self, changes: dict[bytes, bytes | None]) -> int:
        """In one transaction, put each key, or delete it if its value is None."""
        with self.store.write() as txn:
            for key, value in changes.items():
                if value is None:
                    txn.delete_range(key)
                else:
                    txn.put(key, value)
        steps = [
            DeleteRange(key) if value is None else Put(key, value)
            for key, value in changes.items()
        ]
        assert self.model.txn(Txn(success=tuple(steps))).revision == (
            self.store.current_revision
        )
        return self.store.current_revision

    def put(self, key: bytes, value: bytes = b"v") -> int:
        return self.write({key: value})

    def put_many(self, key: bytes, count: int) -> int:
        for number in range(count):
            self.put(key, b"%d" % number)
        return self.store.current_revision

    def begin_compaction(self, revision: int) -> None:
        """Schedule a compaction without running any of its steps."""
        self.store.compact(revision)
        self.model.compact(revision)

    def compact(self, revision: int) -> None:
        """Run a compaction to completion."""
        self.begin_compaction(revision)
        settle(self.store.step_compaction, "the compaction")

    def value_before(self, change: Change) -> bytes | None:
        """Return the key's value before the change, or None if it did not exist."""
        pair = self.model.pair(change.key, change.revision - 1)
        return None if pair is None else pair.value

    def client(self) -> Client:
        return Client(self)

    def check(self) -> None:
        check_invariants(self.watch)


@dataclass
class Heard:
    """The client's record of one watcher and the events that it has received.

    fragments: the events of a fragmented response that is not complete yet.
    complete_to: a revision up to which the watcher is known to have all its events.
    """

    request: WatchCreate
    start_revision: int
    changes: list[Change] = field(default_factory=list)
    fragments: list[Change] = field(default_factory=list)
    compact_revision: int | None = None
    complete_to: int = 0
    is_over: bool = False

    @property
    def watch(self) -> Watch:
        """The create request, as the model's `Watch`."""
        request = self.request
        return Watch(
            bytes(request.key) or b"\x00",
            bytes(request.range_end),
            self.start_revision,
            request.no_put,
            request.no_delete,
        )


def _without_first_deletions(heard: Heard, changes: list[Change]) -> list[Change]:
    return [
        change
        for change in changes
        if change.revision > heard.start_revision or change.type == EventType.PUT
    ]


def _without_superseded(heard: Heard, changes: list[Change]) -> list[Change]:
    """Keep only each key's last change in the watcher's first revision."""
    first = [change for change in changes if change.revision == heard.start_revision]
    last = {change.key: change for change in first}
    kept = [change for change in first if last[change.key] is change]
    return kept + changes[len(first) :]


class Client:
    """Reads one watch stream, and checks the watch guarantees on each response."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.call_count = 0
        self.stream: WatchStream = rig.watch.new_stream(self._count_call)
        self.asked: list[tuple[WatchCreate, int]] = []
        self.heard: dict[int, Heard] = {}
        self.over: list[Heard] = []
        self.refused: list[WatchResponse] = []
        self.progress: list[WatchResponse] = []

    def _count_call(self) -> None:
        self.call_count += 1

    def create(self, key: bytes, range_end: bytes = b"", **options: Any) -> None:
        request = WatchCreate(key, range_end, **options)
        start = request.start_revision or self.rig.store.current_revision + 1
        self.asked.append((request, start))
        self.stream.create(request)
        self.rig.check()

    def cancel(self, watch_id: int) -> None:
        self.stream.cancel(watch_id)
        self.rig.check()

    def read(self, limit: int = 1000) -> list[WatchResponse]:
        """Take responses and check each against what came before it."""
        responses = self.stream.take(limit)
        for response in responses:
            self._hear(response)
        self.rig.check()
        return responses

    def drain(self) -> list[WatchResponse]:
        """Alternately run event delivery and read, until there is no more progress."""
        watch, responses = self.rig.watch, []

        def step() -> bool:
            before = watch.statistics()
            has_more = watch.step_unsynced() or watch.step_victims()
            new = self.read()
            responses.extend(new)
            return bool(new or has_more) or watch.statistics() != before

        settle(step, "the delivery of watch events")
        return responses

    def changes(self, watch_id: int) -> list[Change]:
        return self.heard[watch_id].changes

    def expected(self, heard: Heard) -> list[Change]:
        return [
            Change(change.revision, change.key, change.value)
            for change in self.rig.model.wanted(heard.watch)
        ]

    def check_complete(self) -> None:
        """After `drain`, each watcher has all its events or a compaction notice."""
        compactions = self.rig.model.compactions
        for heard in self.heard.values():
            got = [change.plain for change in heard.changes]
            expected = self.expected(heard)
            if heard.start_revision in compactions:
                # A compaction keeps one record per key, even within its own revision.
                got = _without_superseded(heard, got)
                expected = _without_superseded(heard, expected)
            if heard.start_revision in compactions and not self.rig.store.keeps_deletes:
                # This release drops deletions at the compact revision, so the watcher
                # has them only if it read them before the compaction.
                got = _without_first_deletions(heard, got)
                expected = _without_first_deletions(heard, expected)
            if heard.compact_revision is None:
                assert got == expected
                heard.complete_to = self.rig.store.current_revision
                continue
            assert got == expected[: len(got)]
            assert heard.compact_revision in compactions
            assert heard.start_revision <= heard.compact_revision
            # A compaction must not cancel a watcher that had already caught up to it.
            assert heard.compact_revision > heard.complete_to

    def _hear(self, response: WatchResponse) -> None:
        if response.created:
            self._hear_created(response)
        elif response.watch_id == STREAM_WATCH_ID:
            self.progress.append(response)
            for heard in self.heard.values():
                self._check_progress(heard, response.revision)
        elif response.events:
            self._hear_events(response)
        elif not response.canceled:
            self.progress.append(response)
            self._check_progress(self.heard[response.watch_id], response.revision)
        elif response.revision == 0:
            heard = self.heard[response.watch_id]
            assert not heard.is_over
            heard.is_over = True
            heard.compact_revision = response.compact_revision
        else:
            heard = self.heard.pop(response.watch_id)
            heard.is_over = True
            self.over.append(heard)

    def _hear_created(self, response: WatchResponse) -> None:
        request, start = self.asked.pop(0)
        if response.canceled:
            assert response.watch_id == STREAM_WATCH_ID
            self.refused.append(response)
            return
        assert response.watch_id not in self.heard
        self.heard[response.watch_id] = Heard(request, start)

    def _hear_events(self, response: WatchResponse) -> None:
        heard = self.heard[response.watch_id]
        assert not heard.is_over
        heard.fragments += map(decode, response.events)
        if response.fragment:
            return
        new, heard.fragments = heard.fragments, []
        last = heard.changes[-1].revision if heard.changes else 0
        assert new[0].revision > last, "a revision came in two responses"
        revisions = [change.revision for change in new]
        assert revisions == sorted(revisions)
        assert response.revision >= revisions[-1]
        heard.changes += new

    def _check_progress(self, heard: Heard, revision: int) -> None:
        """Check that the watcher has already received its events up to `revision`."""
        if heard.is_over:
            return
        due = [c.plain for c in self.expected(heard) if c.revision <= revision]
        got = [change.plain for change in heard.changes]
        assert got[: len(due)] == due
