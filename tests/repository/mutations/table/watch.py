"""watch: order, starts, victims, batches, compacted watchers, fragments, prev_kv."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_UNIT = "tests/unit/watch/"
_ENCODER = "tests/unit/server/services/test_watch_encoder.py"

_store = partial(
    Mutation,
    file="miniet/watch/watchable_store.py",
    tests=(_UNIT + "test_watchable_store.py", _UNIT + "test_watch_stream.py"),
)
_watcher = partial(
    Mutation,
    file="miniet/watch/watcher.py",
    tests=(
        _UNIT + "test_watcher.py",
        _UNIT + "test_watchable_store.py",
        _UNIT + "test_watch_stream.py",
    ),
)
_batch = partial(
    Mutation,
    file="miniet/watch/event_batch.py",
    tests=(_UNIT + "test_event_batch.py", _UNIT + "test_catch_up.py"),
)
_stream = partial(
    Mutation,
    file="miniet/watch/watch_stream.py",
    tests=(_UNIT + "test_watch_stream.py",),
)
_shortcut = partial(Mutation, tests=("tests/property/shortcuts/test_watch.py",))

MUTATIONS = (
    _store(
        name="watch/order",
        breaks="changes of one revision come in the wrong order",
        file="miniet/watch/matching.py",
        old="in events:\n        _add",
        new="in reversed(events):\n        _add",
    ),
    _store(
        name="watch/victim-dropped",
        breaks="the batch of a full stream is lost",
        old="                watcher.send(watcher.min_revision - 1, batch)\n",
        new="",
    ),
    _store(
        name="watch/victim-twice",
        breaks="a victim gets its last revision again",
        old="        watcher.min_revision = revision + 1\n",
        new="        watcher.min_revision = revision\n",
    ),
    _store(
        name="watch/victim-misses",
        breaks="a victim misses the revision after its batch",
        old="        watcher.min_revision = revision + 1\n",
        new="        watcher.min_revision = revision + 2\n",
    ),
    _store(
        name="watch/caught-up-early",
        breaks="a watcher with one revision to read counts as up to date",
        old="        if watcher.min_revision > self.current_revision:\n"
        "            self._move(watcher, WatcherChange.CAUGHT_UP)",
        new="        if watcher.min_revision >= self.current_revision:\n"
        "            self._move(watcher, WatcherChange.CAUGHT_UP)",
    ),
    _store(
        name="watch/catch-up-skips",
        breaks="a full batch ends the reading of history for good",
        old="(batch and batch.more_revision) or unread",
        new="unread",
    ),
    _store(
        name="watch/starts-too-late",
        breaks="a watcher without a start misses the next revision",
        old="watcher.start_revision or self.current_revision + 1\n",
        new="watcher.start_revision or self.current_revision + 2\n",
    ),
    _store(
        name="watch/prev-kv-revision",
        breaks="prev_kv is the pair after the change",
        file="miniet/watch/registry.py",
        old="event.key, event.mod_revision - 1",
        new="event.key, event.mod_revision",
    ),
    _store(
        name="watch/prev-kv-of-creation",
        breaks="prev_kv of a new key is looked for, and found in a former life",
        file="miniet/watch/registry.py",
        old="if event.create_revision == event.mod_revision or event.mod_revision < 2:",
        new="if event.mod_revision < 2:",
    ),
    _store(
        name="watch/compacted-answer",
        breaks="a compacted watcher is not told where to go on",
        old="watcher.send_notice(0, compact_revision=self._store.compact_revision)",
        new="watcher.send_notice(0)",
    ),
    _watcher(
        name="watch/min-revision",
        breaks="a watcher misses the very revision it starts at",
        old="        if event.mod_revision < self.min_revision:\n",
        new="        if event.mod_revision <= self.min_revision:\n",
    ),
    _watcher(
        name="watch/min-revision-ignored",
        breaks="a watcher of the future hears of changes before its start",
        old="        if event.mod_revision < self.min_revision:\n",
        new="        if event.mod_revision < 0:\n",
    ),
    _watcher(
        name="watch/filter",
        breaks="the filters of puts and of deletions are exchanged",
        old="self.no_put if event.type == EventType.PUT else self.no_delete",
        new="self.no_delete if event.type == EventType.PUT else self.no_put",
    ),
    _watcher(
        name="watch/compacted-at-boundary",
        breaks="a watcher cannot start at the compact revision",
        old="self.min_revision < 0 or self.min_revision < compact_revision:",
        new="self.min_revision < 0 or self.min_revision <= compact_revision:",
    ),
    _watcher(
        name="watch/compacted-on-the-way",
        breaks="a slow watcher misses a deletion at the compact revision",
        old="            and self.min_revision == compact_revision\n",
        new="            and self.min_revision == -compact_revision\n",
    ),
    _batch(
        name="watch/revision-cut",
        breaks="a full batch ends inside a revision",
        old="        if self.events[-1].mod_revision == revision:\n"
        "            return True\n",
        new="",
    ),
    _batch(
        name="watch/batch-limit",
        breaks="a batch takes one revision too many",
        old="        if self.revision_count < revisions_max:\n",
        new="        if self.revision_count <= revisions_max:\n",
    ),
    _batch(
        name="watch/delete-as-put",
        breaks="a deletion is sent as a put",
        old="kind = _TYPE_DELETE if event.type == EventType.DELETE else b",
        new="kind = _TYPE_DELETE if event.type == -1 else b",
    ),
    Mutation(
        name="watch/taken-batch-grows",
        breaks="a batch that is already queued gets the events of a later write",
        file="miniet/watch/catch_up.py",
        old="            self._taken.add(first)\n",
        new="",
        tests=(_UNIT + "test_shared_work.py",),
    ),
    Mutation(
        name="watch/fragment-unmarked",
        breaks="the pieces of a response are not marked as such",
        file="miniet/watch/messages.py",
        old="events=self.events[begin:position], fragment=True)",
        new="events=self.events[begin:position])",
        tests=(_UNIT + "test_messages.py", _UNIT + "test_watch_stream.py"),
    ),
    Mutation(
        name="watch/fragment-loses-event",
        breaks="the first event of each further piece is lost",
        file="miniet/watch/messages.py",
        old="                begin, size = position, _ENVELOPE",
        new="                begin, size = position + 1, _ENVELOPE",
        tests=(_UNIT + "test_messages.py", _UNIT + "test_watch_stream.py"),
    ),
    Mutation(
        name="watch/pass-cuts-revision",
        breaks="a pass over history ends inside a revision",
        file="miniet/watch/catch_up.py",
        old="            if event.mod_revision != revision:\n",
        new="            if event.mod_revision >= revision:\n",
        tests=(_UNIT + "test_catch_up.py", _UNIT + "test_watchable_store.py"),
    ),
    _watcher(
        name="watch/compacted-not-canceled",
        breaks="a compacted watcher is not told that it has ended",
        old=", canceled=not revision",
        new="",
    ),
    _stream(
        name="watch/refused-takes-id",
        breaks="the search for the id of a watcher that is refused leaves a trace",
        old="            watch_id += 1\n        return watch_id\n",
        new="            watch_id += 1\n"
        "        self._next_watch_id = watch_id\n"
        "        return watch_id\n",
    ),
    _stream(
        name="watch/cancel-answer-late",
        breaks="progress is answered for a watcher before its end is",
        old="            self._answer(watch_id, canceled=True, reason=reason)\n"
        "            self._host.remove_watchers((watcher,))\n",
        new="            self._host.remove_watchers((watcher,))\n"
        "            self._answer(watch_id, canceled=True, reason=reason)\n",
    ),
    _stream(
        name="watch/progress-of-unsynced",
        breaks="progress is notified to a watcher that is behind",
        old="if not watcher.had_events and self._may_get_progress(watcher):",
        new="if not watcher.had_events:",
    ),
    Mutation(
        name="watch/range-end-inclusive",
        breaks="a watcher of a range hears of the key at its end",
        file="miniet/watch/interval_tree.py",
        old="                if node.end is None or key < node.end:\n",
        new="                if node.end is None or key <= node.end:\n",
        tests=(_UNIT + "test_interval_tree.py", _UNIT + "test_watcher_group.py"),
    ),
    Mutation(
        name="watch/count-sent",
        breaks="events dropped with their stream are counted as sent",
        file="miniet/watch/undelivered.py",
        old="        if sent:\n",
        new="        if sent or batch:\n",
        tests=(_UNIT + "test_outbox.py", _UNIT + "test_watchable_store.py"),
    ),
    Mutation(
        name="watch/count-shared",
        breaks="a batch that leaves for one watcher counts as gone for all",
        file="miniet/watch/undelivered.py",
        old="                batch.holder_count -= 1\n",
        new="                batch.holder_count = 0\n",
        tests=(_UNIT + "test_outbox.py",),
    ),
    Mutation(
        name="server/unlike-together",
        breaks="a watcher gets previous pairs because its neighbour wants them",
        file="miniet/server/services/watch_encoder.py",
        old="self._events.get((batch, prev_kv))",
        new="self._events.get((batch, True))",
        tests=(_ENCODER,),
    ),
    Mutation(
        name="server/takes-all-alike",
        breaks="a slow stream is taken more events than it has room for",
        file="miniet/server/services/watch_encoder.py",
        old="size_bytes >= _TAKE_BYTES",
        new="False",
        tests=(_ENCODER,),
    ),
    Mutation(
        name="watch/count-held",
        breaks="an event that waits in two streams is held twice",
        file="miniet/watch/undelivered.py",
        old="            if not event.holder_count:\n"
        "                self.held_event_count += 1",
        new="            if event:\n                self.held_event_count += 1",
        tests=(_UNIT + "test_outbox.py", _UNIT + "test_watchable_store.py"),
    ),
    _shortcut(
        name="watch/latecomer-duplicates",
        breaks="a watcher created during a transaction gets some events twice",
        file="miniet/watch/matching.py",
        old="                batches.pop(watcher, None)\n",
        new="",
    ),
    _shortcut(
        name="watch/copy-of-full-batch",
        breaks="a watcher with a copy of a full batch skips the next revisions",
        file="miniet/watch/event_batch.py",
        old="        batch.more_revision = self.more_revision\n",
        new="",
    ),
    _shortcut(
        name="watch/large-batch-shared",
        breaks="a very large batch is emptied before its next watcher gets it",
        file="miniet/watch/catch_up.py",
        old="return batch.copy()",
        new="return batch",
    ),
    _shortcut(
        name="watch/cached-prev-kv-compacted",
        breaks="the cache returns a previous value that was just compacted",
        file="miniet/watch/registry.py",
        old="revision >= store.compact_revision and",
        new="revision + 1 >= store.compact_revision and",
    ),
)
