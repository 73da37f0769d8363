"""mvcc: compaction's rule, revisions, generations, ranges, the hash, the counts."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_UNIT = "tests/unit/mvcc/"

_key_index = partial(
    Mutation,
    file="miniet/mvcc/key_index.py",
    tests=(_UNIT + "test_key_index.py", _UNIT + "test_compaction.py"),
)
_packed = partial(_key_index, file="miniet/mvcc/packed.py")
_tree_index = partial(
    Mutation,
    file="miniet/mvcc/tree_index.py",
    tests=(_UNIT + "test_tree_index.py", _UNIT + "test_compaction.py"),
)
_compaction = partial(
    Mutation,
    file="miniet/mvcc/compaction.py",
    tests=(_UNIT + "test_compaction.py",),
)
_store = partial(
    Mutation,
    file="miniet/mvcc/store.py",
    tests=(
        _UNIT + "test_store.py",
        _UNIT + "test_compaction.py",
        _UNIT + "test_restore.py",
        _UNIT + "test_hash.py",
    ),
)
_key_space = partial(
    Mutation,
    file="miniet/mvcc/key_space.py",
    tests=(_UNIT + "test_store.py",),
)
_revision = partial(
    Mutation, file="miniet/mvcc/revision.py", tests=(_UNIT + "test_revision.py",)
)
_txn = partial(
    Mutation,
    file="miniet/mvcc/txn.py",
    tests=(_UNIT + "test_txn.py", _UNIT + "test_store.py"),
)
_range = partial(
    Mutation, file="miniet/mvcc/range_query.py", tests=(_UNIT + "test_range_query.py",)
)
_records = partial(
    Mutation, file="miniet/mvcc/records.py", tests=(_UNIT + "test_range_query.py",)
)
_read = partial(
    Mutation, file="miniet/mvcc/txn.py", tests=(_UNIT + "test_range_query.py",)
)
_hash = partial(Mutation, file="miniet/mvcc/hash.py", tests=(_UNIT + "test_hash.py",))
_restore = partial(
    Mutation, file="miniet/mvcc/restore.py", tests=(_UNIT + "test_restore.py",)
)
_shortcut = partial(Mutation, tests=("tests/property/shortcuts/test_mvcc.py",))

MUTATIONS = (
    _key_index(
        name="mvcc/compact-spares-tombstone",
        breaks="a deletion at the compaction revision itself stays",
        old="each.deleted_main > at",
        new="each.deleted_main >= at",
    ),
    _key_index(
        name="mvcc/compact-takes-what-is-read",
        breaks="the revision that a read at the point needs is dropped",
        old="drop_first(revisions, count - 1)",
        new="drop_first(revisions, min(count, packed.count(revisions) - 1))",
    ),
    _packed(
        name="mvcc/compact-boundary-put",
        breaks="a put at the compaction revision itself is not kept",
        old="read(revisions)[0] > at:",
        new="read(revisions)[0] >= at:",
    ),
    _key_index(
        name="mvcc/compact-forgets-keep",
        breaks="a surviving revision is not named, so its record is deleted",
        old="        self.keep(at, keep)\n",
        new="",
    ),
    _key_index(
        name="mvcc/version-forgets-compacted",
        breaks="compaction makes the version of a key smaller",
        old="return self.version - packed.count(self.revisions)",
        new="return 0",
    ),
    _key_index(
        name="mvcc/version-over-lives",
        breaks="the version goes on counting after a deletion",
        old="= 0, 0, packed.EMPTY",
        new="= 0, self.version, packed.EMPTY",
    ),
    _key_index(
        name="mvcc/generation-not-created",
        breaks="a key put again after its deletion has no creation revision",
        old="            self.created_main = main\n",
        new="            pass\n",
    ),
    _key_index(
        name="mvcc/generation-not-closed",
        breaks="a second deletion forgets the life before",
        old="self.closed.append(self._newest())",
        new="self.closed = [self._newest()]",
    ),
    _key_index(
        name="mvcc/get-at-deletion",
        breaks="a key is still seen at the revision of its deletion",
        old="if at < generation.deleted_main",
        new="if at <= generation.deleted_main",
    ),
    _packed(
        name="mvcc/get-older",
        breaks="a read in the past misses the change of its own revision",
        old="bisect_right(offsets, at, key=",
        new="bisect_right(offsets, at - 1, key=",
    ),
    _packed(
        name="mvcc/long-history-copied",
        breaks="a put copies the history of its key, however long it is",
        old="revisions = bytearray(revisions)",
        new="pass",
    ),
    _tree_index(
        name="mvcc/lone-tombstone-stays",
        breaks="a key of which nothing is left stays in the tree",
        old="        if entry.is_empty:\n",
        new="        if entry.is_empty and entry.created_main:\n",
    ),
    _tree_index(
        name="mvcc/range-end-inclusive",
        breaks="a range holds the key at its end",
        old="inclusive=(True, False)",
        new="inclusive=(True, True)",
    ),
    _tree_index(
        name="mvcc/compact-step-skips-key",
        breaks="the key at the border of two steps is not compacted",
        old="limit + 1 if limit else None))\n        resume = keys.pop()",
        new="limit + 1 if limit else None))\n        resume = keys.pop() + b'\\0'",
    ),
    _tree_index(
        name="mvcc/count-revisions",
        breaks="the count of revisions forgets what compaction took",
        old="self.revision_count -= revisions",
        new="self.revision_count -= generations",
    ),
    _tree_index(
        name="mvcc/count-key-bytes",
        breaks="the bytes of keys that left are still counted",
        old="            self.key_bytes -= len(entry.key)\n",
        new="",
    ),
    _tree_index(
        name="mvcc/count-live-keys",
        breaks="a deleted key that is put again is not counted as live",
        old="                self.live_count += 1\n",
        new="",
    ),
    _tree_index(
        name="mvcc/count-ignores-creations",
        breaks="a count at an earlier revision includes keys created later",
        file="miniet/mvcc/counting.py",
        old="        count -= created.count_after(at, start, end)\n",
        new="",
        tests=("tests/property/test_steps.py",),
    ),
    _store(
        name="mvcc/compaction-ignores-pins",
        breaks="a compaction deletes revisions that a running read needs",
        old="bool(self._pins) and min",
        new="False and min",
        tests=("tests/property/test_steps.py",),
    ),
    _compaction(
        name="mvcc/compact-records-end",
        breaks="records of the compaction revision itself are not visited",
        old="end = revision_key(self.revision + 1, 0)",
        new="end = revision_key(self.revision, 0)",
    ),
    _compaction(
        name="mvcc/compact-records-resume",
        breaks="a batch that ends inside a revision leaves the rest of it",
        old="self._start = revision_key(main, sub + 1)",
        new="self._start = revision_key(main + 1, 0)",
    ),
    _compaction(
        name="mvcc/compact-count-deleted",
        breaks="deleted records are not counted",
        old="self.deleted_count += len(doomed)",
        new="self.deleted_count = len(doomed)",
    ),
    _store(
        name="mvcc/compact-twice",
        breaks="the same revision can be compacted again",
        old="if revision <= self.compact_revision:\n            raise CompactedError("
        "revision, self.compact_revision)\n        if revision > self.current",
        new="if revision < self.compact_revision:\n            raise CompactedError("
        "revision, self.compact_revision)\n        if revision > self.current",
    ),
    _store(
        name="mvcc/compact-mark-uncommitted",
        breaks="an accepted compaction is forgotten by a crash",
        old="        write_mark(self.batch_tx, SCHEDULED_COMPACT_KEY, revision)\n"
        "        self.backend.commit()\n",
        new="        write_mark(self.batch_tx, SCHEDULED_COMPACT_KEY, revision)\n",
    ),
    _store(
        name="mvcc/compact-never-finished",
        breaks="a finished compaction runs again at the next start",
        old="write_mark(self.batch_tx, FINISHED_COMPACT_KEY, job.revision)",
        new="pass",
    ),
    _store(
        name="mvcc/revision-goes-back",
        breaks="a start after a compaction gives revisions a second time",
        old="max(restored.last_revision, finished, scheduled)",
        new="restored.last_revision",
    ),
    _store(
        name="mvcc/compaction-not-resumed",
        breaks="a compaction that a crash interrupted is not taken up",
        old="        if scheduled > finished:\n",
        new="        if scheduled < finished:\n",
    ),
    _store(
        name="mvcc/hash-at-compact-revision",
        breaks="the hash of a compacted revision is answered",
        old="if 0 < revision < self.compact_revision + (not self._hashes_compacted):",
        new="if 0 < revision < self.compact_revision:",
    ),
    _key_space(
        name="mvcc/revision-without-change",
        breaks="a transaction that changed nothing makes a revision",
        old="        if changes:\n            self.current_revision += 1",
        new="        if changes is not None:\n            self.current_revision += 1",
    ),
    _revision(
        name="mvcc/tombstone-mark",
        breaks="a deletion is stored under the key of a put",
        old="return _pack(main, _SEPARATOR, sub) + TOMBSTONE_MARK",
        new="return _pack(main, _SEPARATOR, sub)",
    ),
    _revision(
        name="mvcc/tombstone-mark-unread",
        breaks="any 18th byte passes for the mark of a deletion",
        old="size == _TOMBSTONE_KEY_BYTES and key[17:] == TOMBSTONE_MARK",
        new="size == _TOMBSTONE_KEY_BYTES",
    ),
    _txn(
        name="mvcc/sub-revision-of-put",
        breaks="puts of one transaction count their subs from 1",
        old="        sub = len(changes)\n",
        new="        sub = len(changes) + 1\n",
    ),
    _txn(
        name="mvcc/sub-revision-of-delete",
        breaks="deletions of one transaction count their subs from 1",
        old="self.revision + 1, len(self._changes)",
        new="self.revision + 1, len(self._changes) + 1",
    ),
    _txn(
        name="mvcc/delete-order",
        breaks="a range is deleted from its end to its begin",
        old="for entry in entries if entry.revisions",
        new="for entry in entries[::-1] if entry.revisions",
    ),
    _txn(
        name="mvcc/lease-kept-on-delete",
        breaks="a deleted key stays with its lease",
        old="            if held_by:\n",
        new="            if False:\n",
    ),
    _txn(
        name="mvcc/lease-kept-on-put",
        breaks="a key put without a lease stays with the old one",
        old="                store.lessor.detach(held_by, key)\n"
        "        self._is_dirty = True",
        new="                pass\n        self._is_dirty = True",
    ),
    _txn(
        name="mvcc/txn-sees-old-revision",
        breaks="a range does not see what its transaction wrote before",
        old="return self.revision + 1 if self._changes else self.revision",
        new="return self.revision",
    ),
    _txn(
        name="mvcc/count-txn",
        breaks="a transaction of one operation is counted as a txn",
        old="if self._operation_count == 2:",
        new="if self._operation_count == 1:",
    ),
    _range(
        name="mvcc/range-limit",
        breaks="one pair more than the limit is answered",
        old="del selected[query.limit :]",
        new="del selected[query.limit + 1 :]",
    ),
    _range(
        name="mvcc/range-more",
        breaks="`more` is said of an answer that is complete",
        old="more = 0 < query.limit < count",
        new="more = 0 < query.limit <= count",
    ),
    Mutation(
        name="mvcc/range-sees-the-newest",
        file="miniet/mvcc/tree_index.py",
        breaks="a range of an older revision gets the newest put of a key",
        old="if last_key and (is_current or last_key < too_new):",
        new="if last_key:",
        tests=(_UNIT + "test_range_query.py",),
    ),
    _range(
        name="mvcc/range-count",
        breaks="the count stops at the limit",
        old="query.has_filter or count == needed",
        new="query.has_filter",
        tests=(_UNIT + "test_range_query.py",),
    ),
    _range(
        name="mvcc/range-count-of-filter",
        breaks="the count leaves out what a filter does",
        old="query.has_filter or count == needed",
        new="count == needed",
    ),
    _records(
        name="mvcc/range-lost-revision",
        breaks="a pair that the backend has lost is silently left out",
        old="        raise InvariantError(text) from error\n",
        new="        return []\n",
    ),
    _read(
        name="mvcc/read-at-compact-revision",
        breaks="the compact revision itself cannot be read",
        old="if at < self._oldest_revision():",
        new="if at <= self._oldest_revision():",
    ),
    _read(
        name="mvcc/read-the-future",
        breaks="the next revision can be read before it is there",
        old="if revision > current:",
        new="if revision > current + 1:",
    ),
    _range(
        name="mvcc/range-sort-cut",
        breaks="the limit cuts before the sort",
        old="not (query.sort_order or query.has_filter)",
        new="not query.has_filter",
    ),
    _hash(
        name="mvcc/hash-counts-doomed",
        breaks="the hash moves while a compaction deletes records",
        old="if each[0].tobytes() in keep]",
        new="]",
    ),
    _hash(
        name="mvcc/hash-empty-keep",
        breaks="where no key is alive the hash leaves records out",
        old="        if keep:\n",
        new="        if True:\n",
    ),
    _hash(
        name="mvcc/hash-sieve-end",
        breaks="records of the compact revision are all hashed",
        old="revision_key(self.compact_revision + 1, 0))",
        new="revision_key(self.compact_revision, 0))",
    ),
    _restore(
        name="mvcc/restore-old-lease",
        breaks="a start gives a key back to a lease that it had left",
        old="    elif leases:\n",
        new="    elif is_tombstone:\n",
    ),
    _restore(
        name="mvcc/restore-order-unchecked",
        breaks="records out of order are taken in",
        old="        if key <= last:\n",
        new="        if key < b'':\n",
    ),
    Mutation(
        name="mvcc/large-txn-loses-a-key",
        breaks="a txn drops its 128th put",
        file="miniet/mvcc/txn.py",
        old="        entry = store.index.put(key, main, sub)\n",
        new="        if sub == 127:\n            return main\n"
        "        entry = store.index.put(key, main, sub)\n",
        tests=("tests/property/compaction/test_histories.py",),
    ),
    _shortcut(
        name="mvcc/bulk-run-without-leases",
        breaks="after a restart, a run of puts without leases detaches no key",
        file="miniet/mvcc/restore.py",
        old="if leases or any(puts.leases):",
        new="if any(puts.leases):",
    ),
    _shortcut(
        name="mvcc/scan-skips-successor",
        breaks="a resumed scan skips a key that ends in a zero byte",
        file="miniet/mvcc/tree_index.py",
        old='batch[-1].key + b"\\x00"',
        new='batch[-1].key + b"\\x01"',
    ),
    _shortcut(
        name="mvcc/range-after-byte-limit",
        breaks="a range skips keys if large values end its first step",
        file="miniet/mvcc/range_query.py",
        old="del keys[: len(pairs)]",
        new="del keys[: step_items()]",
    ),
    _shortcut(
        name="mvcc/count-from-incomplete-log",
        breaks="a count uses a log that has dropped its older half",
        file="miniet/mvcc/counting.py",
        old="at < max(created",
        new="at < min(created",
    ),
    _shortcut(
        name="mvcc/joined-hash-restarts",
        breaks="a large batch of records discards the hash so far",
        file="miniet/mvcc/hash.py",
        old="(records)), crc)",
        new="(records)), EMPTY_HASH)",
    ),
    _shortcut(
        name="mvcc/compaction-stops-at-large-values",
        breaks="a compaction ends at the first step that reaches its byte limit",
        file="miniet/mvcc/compaction.py",
        old="limit = len(records)",
        new="pass",
    ),
)
