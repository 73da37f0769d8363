"""Mutations that `tests/property/compaction` must catch without other tests.

They are five bugs that etcd has had, a few that no generic mutation produces, and every
generic mutation of the functions that a compaction runs.
"""

import ast
from dataclasses import replace
from difflib import get_close_matches
from functools import partial

from tests.repository.mutations.generic import find_all, mutation_at
from tests.repository.mutations.mutation import ROOT, Mutation
from tests.repository.mutations.stale import place_of

_FOLDER = "tests/property/compaction"
_FIRST = ("basics", "retained", "engine", "retention", "histories", "interleaving")
"""The files that notice most mutations, the quick ones first."""
_FILES = [f"test_{name}.py" for name in _FIRST]
_FILES += sorted({path.name for path in (ROOT / _FOLDER).glob("test_*.py")} - {*_FILES})
_TESTS = tuple(f"{_FOLDER}/{file}" for file in _FILES)
_LAWS = f"{_FOLDER}/test_memory_laws.py"
_RESET = f"{_FOLDER}/test_reset.py"
_bug = partial(Mutation, tests=_TESTS)

ETCD_BUGS = (
    _bug(
        name="mvcc/etcd-17780",
        breaks="the revision decreases after a crash during a compaction",
        file="miniet/mvcc/store.py",
        old="max(restored.last_revision, finished, scheduled)",
        new="max(restored.last_revision, finished)",
    ),
    _bug(
        name="mvcc/etcd-18089",
        breaks="a watcher misses a deletion at the compaction revision",
        file="miniet/mvcc/key_index.py",
        old="keep.add(tombstone_key(*tombstone))",
        new="pass",
    ),
    _bug(
        name="mvcc/etcd-19179",
        breaks="it misses that deletion after a crash during the compaction",
        file="miniet/mvcc/restore.py",
        old="elif index.keeps_deletes:",
        new="elif False:",
    ),
    _bug(
        name="mvcc/etcd-15919",
        breaks="a compaction that resumes after a crash stores a wrong hash",
        file="miniet/mvcc/store.py",
        old="CompactionJob(scheduled)",
        new="CompactionJob(scheduled, finished if self._keeps_hashes else None)",
    ),
    _bug(
        name="mvcc/etcd-22376",
        breaks="a key that one txn deleted and put again loses its value",
        file="miniet/mvcc/key_index.py",
        old="        tombstone = self._tombstone_at(at) if",
        new="        ends = [each.deleted_main for each in self.closed or ()]\n"
        "        if keeps_deletes and at in ends and self.get(at):\n"
        "            keep = set()\n"
        "        tombstone = self._tombstone_at(at) if",
    ),
    _bug(
        name="backend/defragment-reuses-its-copy",
        breaks="after a killed defragmentation, the next one brings deleted keys back",
        file="miniet/backend/files.py",
        old='f"{path.name}.tmp.{os.urandom(4).hex()}"',
        new='f"{path.name}.defrag"',
        tests=(f"{_FOLDER}/test_crashes.py",),
    ),
    _bug(
        name="backend/defragment-drops-empty-values",
        breaks="an alarm is gone after a defragmentation and a restart",
        file="miniet/backend/defragment.py",
        old="batch.append(pair)",
        new="batch += [pair] if pair[1] else []",
        tests=(f"{_FOLDER}/test_defragmentation.py",),
    ),
    _bug(
        name="backend/defragment-skips-a-mostly-used-file",
        breaks="a few free pages survive a defragmentation",
        file="miniet/backend/backend.py",
        old="        fd = yield from replace_file_steps(",
        new="        if self._size_in_use_bytes > 0.9 * self._size_bytes:\n"
        "            return\n"
        "        fd = yield from replace_file_steps(",
        tests=(f"{_FOLDER}/test_defragmentation.py",),
    ),
    _bug(
        name="engine/physical-responds-early",
        breaks="a physical compaction responds before it has deleted anything",
        file="miniet/engine/apply.py",
        old="self.store.current_revision, request.physical)",
        new="self.store.current_revision, False)",
    ),
    _bug(
        name="engine/followers-compact",
        breaks="a member that is not the leader proposes automatic compactions",
        file="miniet/engine/engine.py",
        old="step_automatic(is_leader=self.is_leader)",
        new="step_automatic(is_leader=True)",
    ),
    _bug(
        name="server/compaction-never-runs",
        breaks="the server accepts a compaction, but never runs it",
        file="miniet/server/member/driver.py",
        old="            self._compaction.set()",
        new="            pass",
    ),
    _bug(
        name="mvcc/long-history",
        breaks="a key with more than 31 revisions loses its current value",
        file="miniet/mvcc/key_index.py",
        old="drop_first(revisions, count - 1)",
        new="drop_first(revisions, count - isinstance(revisions, bytes))",
    ),
    _bug(
        name="mvcc/restart-keeps-an-old-lease",
        breaks="after a restart, a key is deleted with a lease that it no longer has",
        file="miniet/mvcc/restore.py",
        old="            else:\n                leases.pop(key, None)\n",
        new="",
        tests=(f"{_LAWS}::test_restart_preserves_the_contents_of_the_data_structures",),
    ),
    _bug(
        name="server/restart-replays-everything",
        breaks="no raft snapshot reaches the disk, so a restart replays the whole WAL",
        file="miniet/server/member/driver.py",
        old="self._executor, self._log.save_snapshot, snapshot",
        new="self._executor, id, snapshot",
        tests=(f"{_LAWS}::test_restart_replays_at_most_the_snapshot_count",),
    ),
    _bug(
        name="engine/watchers-miss-the-database",
        breaks="watchers on a member that is sent the database skip what it missed",
        file="miniet/engine/state.py",
        old="            raise\n        self.watch.reset()",
        new="            raise",
    ),
    _bug(
        name="server/read-is-not-pinned",
        breaks="a compaction deletes what a long read still needs",
        file="miniet/server/member/driver.py",
        old="            with store.pin() as view:\n                work =",
        new="            with store.pin() as view:\n"
        "                store._is_pinned = lambda job: False\n                work =",
    ),
    _bug(
        name="server/anybody-compacts",
        breaks="a user without the root role may compact",
        file="miniet/server/services/kv.py",
        old='KV/Compact", compactor,',
        new='KV/Compact", by_request,',
    ),
    _bug(
        name="server/contender-ignores-the-notice",
        breaks="a waiting Lock call does not report that its watch was compacted",
        file="miniet/server/services/contest.py",
        old="if response.compact_revision:",
        new="if False:",
    ),
    _bug(
        name="server/hashes-of-different-compactions",
        breaks="a member that has not compacted yet is reported as corrupt",
        file="miniet/server/member/data_checks.py",
        old="return other.compact_revision == own.compact_revision and other.hash",
        new="return other.hash",
    ),
    _bug(
        name="server/wrong-compact-revision-metric",
        breaks="the metric of the compact revision shows another revision",
        file="miniet/server/http/metric_table.py",
        old='"store.compact_revision"',
        new='"store.current_revision"',
    ),
    _bug(
        name="watch/cached-previous-value",
        breaks="an event has a compacted previous value if another client has read it",
        file="miniet/watch/registry.py",
        old="if revision >= store.compact_revision and (pair :=",
        new="if (pair :=",
    ),
    _bug(
        name="mvcc/bulk-restore-forgets-versions",
        breaks="after a restart, the version of a compacted key starts at 1 again",
        file="miniet/mvcc/tree_index.py",
        old="entries[key] = KeyIndex(key, main, sub, created, version)",
        new="entries[key] = KeyIndex(key, main, sub, created, 1)",
    ),
    _bug(
        name="mvcc/deleted-key-forgets-its-creation",
        breaks="a compaction changes the create revision of a key that is deleted",
        file="miniet/mvcc/key_index.py",
        old="closed[0].revisions = _without_overwritten(closed[0].revisions, at)",
        new="left = _without_overwritten(closed[0].revisions, at)\n"
        "            created = packed.read(left)[0]\n"
        "            closed[0] = Generation(created, closed[0].version, left)",
    ),
    _bug(
        name="mvcc/third-generation-is-not-dropped",
        breaks="a compaction drops at most two generations of a key",
        file="miniet/mvcc/key_index.py",
        old="for each in self.closed or () if each.deleted_main > at]",
        new="for n, each in enumerate(self.closed or ())"
        " if n > 1 or each.deleted_main > at]",
        tests=(
            f"{_FOLDER}/test_node.py::"
            "test_compaction_leaves_one_revision_per_live_key_and_the_whole_raft_log",
        ),
    ),
    _bug(
        name="mvcc/index-step-skips-a-key",
        breaks="the key between two steps of the index compaction loses its value",
        file="miniet/mvcc/tree_index.py",
        old="resume = keys.pop() if",
        new="resume = keys.pop() + bytes(1) if",
    ),
    _bug(
        name="mvcc/newer-read-hides-an-older-one",
        breaks="a compaction waits only for the newest of several long reads",
        file="miniet/mvcc/store.py",
        old="min(self._pins)",
        new="max(self._pins)",
    ),
    _bug(
        name="mvcc/dropped-revisions-keep-their-bytes",
        breaks="a compaction frees no memory of a key with a long history",
        file="miniet/mvcc/packed.py",
        old="# Make new `bytes`:",
        new="globals()['kept'] = revisions  #",
    ),
    _bug(
        name="mvcc/restore-keeps-the-first-lease",
        breaks="after a restart, a key belongs to its earlier lease",
        file="miniet/mvcc/restore.py",
        old="leases[key] = lease\n    elif",
        new="leases.setdefault(key, lease)\n    elif",
    ),
    _bug(
        name="mvcc/bulk-restore-keeps-the-first-lease",
        breaks="the same, in a long run of puts",
        file="miniet/mvcc/restore.py",
        old="leases[key] = lease\n            else",
        new="leases.setdefault(key, lease)\n            else",
    ),
    _bug(
        name="mvcc/bulk-restore-keeps-a-removed-lease",
        breaks="after a restart, a key that was put without a lease has one again",
        file="miniet/mvcc/restore.py",
        old="leases.pop(key, None)\n    return True",
        new="pass\n    return True",
    ),
    *(
        _bug(
            name=f"engine/reset-keeps-{name.strip('_').replace('_', '-')}",
            breaks=f"`Store.{name}` survives a reset of the server",
            file="miniet/engine/state.py",
            old="        self.store.reset()",
            new=f"        kept = self.store.{name}\n"
            "        self.store.reset()\n"
            f"        self.store.{name} = kept",
            tests=(_RESET,),
        )
        for name in ("_hashes", "compact_revision", "finished_compact_revision")
    ),
    _bug(
        name="engine/reset-keeps-the-compactor",
        breaks="after a reset, automatic compaction follows the earlier revisions",
        file="miniet/engine/engine.py",
        old="            self.compactor.reset()",
        new="            pass",
        tests=(_RESET,),
    ),
    _bug(
        name="engine/reset-keeps-leases",
        breaks="a lease survives a reset of the server",
        file="miniet/engine/state.py",
        old="        self.lessor.reset()\n        self.alarms",
        new="        self.alarms",
        tests=(_RESET,),
    ),
    _bug(
        name="watch/catch-up-ignores-a-filter",
        breaks="watchers with different filters get the same events",
        file="miniet/watch/catch_up.py",
        old="watcher.no_delete,",
        new="False,",
    ),
    _bug(
        name="watch/catch-up-ignores-the-range-end",
        breaks="watchers with different ranges get the same events",
        file="miniet/watch/catch_up.py",
        old="watcher.range_end,",
        new="b'',",
    ),
)

FUNCTIONS = {
    "mvcc/compaction.py": (
        "write_mark __init__ is_index_done step_index step_records _hashed"
    ),
    "mvcc/counting.py": "removed forget",
    "mvcc/hash.py": "steps _kept",
    "mvcc/key_index.py": (
        "compact keep _tombstone_at is_empty has_history _without_overwritten"
    ),
    "mvcc/key_log.py": "forget",
    "mvcc/packed.py": "count_up_to drop_first",
    "mvcc/restore.py": "read_marks _read_mark",
    "mvcc/store.py": (
        "compact compaction_pending is_compacting_index _is_pinned step_compaction "
        "_known_hash _hash_job_steps _load_steps"
    ),
    "mvcc/tree_index.py": "compact _compact_entry restore_tombstone",
    "engine/apply.py": "_compact",
    "engine/compactions.py": "answer_when_done stop step step_automatic",
    "engine/compactor.py": "__init__ record reset step succeeded",
    "engine/txn.py": "_check_revision",
}
"""The functions that propose, accept, run or resume a compaction, or depend on one."""

_BELOW_ALL_RECORDS = "the first record has revision 2"
_PACING = "it changes only the size of a step"
_TRACING = "it only marks a point at which a trace measures"
_PAUSES = "it only moves the pauses, which unit/server/services checks"
HARMLESS = {
    "__init__: self.is_pause_due = True": _PAUSES,
    "__init__: self._batch_left = 1": _PAUSES,
    "step_records: without self._batch_left -= len(keys)": _PAUSES,
    "step_records: without self.is_pause_due = not self._batch_left": _PAUSES,
    "step_records: without checkpoint()": _TRACING,
    "step_compaction: without checkpoint()": _TRACING,
    "__init__: self.hashed_from = -2 if hashed_from is None else hashed_from": (
        "a job without a hash never reads it"
    ),
    "__init__: self.deleted_count = 1": "the store adds only the difference",
    "__init__: self._start = revision_key(1, 0)": _BELOW_ALL_RECORDS,
    "__init__: self._start = revision_key(0, 1)": _BELOW_ALL_RECORDS,
    "_hashed: for key, record in zip(keys, records, strict=False)": (
        "the lengths are equal"
    ),
    "count_up_to: if (read(revisions, LAST)[0] < at):": (
        "it skips a shortcut, and the bisection finds the same count"
    ),
    "count_up_to: return 1": (
        "a compaction then drops nothing either, and earlier reads are rejected"
    ),
    "has_history: return bool(self.closed) or (packed.count(self.revisions) >= 1)": (
        "it skips a shortcut, and `KeyIndex.compact` keeps the same revision"
    ),
    "forget: if (main >= self.complete_after):": "it forgets the same elements again",
    "step_compaction: def step_compaction("
    "self, batch_limit: int = 1001, *, commit: bool = True) -> bool:": _PACING,
    "_load_steps: yield 2": _PACING,
    "steps: start = revision_key(1, 0)": _BELOW_ALL_RECORDS,
    "steps: start = revision_key(0, 1)": _BELOW_ALL_RECORDS,
    "steps: end = revision_key(max(self.revision + 1, 1), 0)": _BELOW_ALL_RECORDS,
    "_hash_job_steps: if (compacted >= 0):": _BELOW_ALL_RECORDS,
    "_hash_job_steps: if compacted > 1:": _BELOW_ALL_RECORDS,
    "__init__: without self._next_compaction_s = self._next_sample_s = 0.0": (
        "`reset` sets them again"
    ),
    "record: while len(self._revisions) > 2 and self._revisions[1][0] <= now_s:": (
        "the newest sample has never expired"
    ),
    "step: if not is_leader or (target < 0) or target == self._compacted:": (
        "the target is 0 only before the first compaction, when both are equal"
    ),
}
"""Mutations that change neither a result nor what is retained, with the reason."""


def mutations() -> list[Mutation]:
    """Return the planted bugs and all generic mutations, also the harmless ones."""
    found = list(ETCD_BUGS)
    for file, names in FUNCTIONS.items():
        path = ROOT / "miniet" / file
        functions: dict[str, list[range]] = {}
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef):
                lines = range(node.lineno, (node.end_lineno or 0) + 1)
                functions.setdefault(node.name, []).append(lines)
        name_at = {
            line: name
            for name in names.split()
            for lines in functions.get(name, ())
            for line in lines
        }
        source = path.read_text().splitlines()
        for place in find_all():
            if place.path == path and place.node.lineno in name_at:
                # Without a line number, so that `HARMLESS` survives other edits.
                mutation = mutation_at(ROOT, place)
                line = mutation.new.splitlines()[place.node.lineno - 1]
                line = line.partition("#")[0].strip()
                if line == "pass":
                    removed = source[place.node.lineno - 1].partition("#")[0]
                    line = f"without {removed.strip()}"
                breaks = f"{name_at[place.node.lineno]}: {line}"
                found.append(replace(mutation, breaks=breaks, tests=_TESTS))
    return found


def stale_names(found: list[Mutation]) -> list[str]:
    """List what `FUNCTIONS` and `HARMLESS` name in vain, given all `mutations`."""
    entries = [
        f"{place_of(file)}: FUNCTIONS: miniet/{file} has no function {name}"
        for file, names in FUNCTIONS.items()
        for name in names.split()
        if f"def {name}(" not in (ROOT / "miniet" / file).read_text()
    ]
    known = {each.breaks for each in found}
    return entries + [
        f"{place_of(text)}: HARMLESS: no such mutation\n  listed:  {text!r}\n"
        f"  closest: {get_close_matches(text, known, 1, 0)[0]!r}"
        for text in HARMLESS
        if text not in known
    ]
