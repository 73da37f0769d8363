"""Compaction as a Hypothesis state machine. Copy this file, and add your own rules.

Two toy nodes get the same writes, but only one is compacted and defragmented.
"""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from miniet import ToyNode
from miniet.client import CompactedError

KEYS = st.sampled_from(["a", "ab", "b"])


def revision_of(node):
    return node.range("any").header.revision


def events_from(node, revision):
    with node.watch("", prefix=True, start_revision=revision) as events:
        return list(events)


class Compaction(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.node, self.twin = ToyNode(), ToyNode()
        self.oldest = 1  # the oldest readable revision

    def teardown(self):
        self.node.close()
        self.twin.close()

    @rule(key=KEYS, times=st.sampled_from([2, 1, 3, 35]), is_deleted=st.booleans())
    def put(self, key, times, is_deleted):
        for number in range(times):
            assert self.node.put(key, str(number)) == self.twin.put(key, str(number))
        if is_deleted:
            self.delete(key, prefix=False)

    @rule(key=KEYS, prefix=st.booleans())
    def delete(self, key, prefix):
        deleted = self.twin.delete(key, prefix=prefix)
        assert self.node.delete(key, prefix=prefix) == deleted

    @rule(writes=st.dictionaries(KEYS, st.none() | st.just("v"), min_size=2))
    def txn(self, writes):
        assert self.node.txn(success=writes) == self.twin.txn(success=writes)

    @precondition(lambda self: revision_of(self.node) > self.oldest)
    @rule(behind=st.sampled_from([1, 0, 2, 3]), defragment=st.booleans())
    def compact(self, behind, defragment):
        entries = list(self.node.raft_log)
        self.oldest = max(revision_of(self.node) - behind, self.oldest + 1)
        self.node.compact(self.oldest)
        if defragment:
            self.node.defragment()
        assert self.node.raft_log[:-1] == entries  # the compaction only adds an entry
        with pytest.raises(CompactedError):
            self.node.get("a", revision=self.oldest - 1)
        with pytest.raises(CompactedError):
            events_from(self.node, self.oldest - 1)

    @invariant()
    def reads_and_watches_are_unchanged(self):
        node, twin, oldest = self.node, self.twin, self.oldest
        for revision in oldest, min(oldest + 1, revision_of(node)), revision_of(node):
            query = {"prefix": True, "revision": revision}
            assert node.range("", **query) == twin.range("", **query)
        assert events_from(node, oldest) == events_from(twin, oldest)
        for key in twin.key_index:  # also compare versions and create revisions
            assert node.key_index.get(key, oldest) == twin.key_index.get(key, oldest)

    @invariant()
    def only_needed_revisions_remain(self):
        visible = self.twin.range("", prefix=True, revision=self.oldest).kvs
        needed = {(kv.key, kv.mod_revision) for kv in visible}
        needed |= {(e.key, e.revision) for e in events_from(self.twin, self.oldest)}
        index, backend = self.node.key_index, self.node.backend
        assert set(index) == {key for key, _ in needed}
        assert {(key, main) for key in index for main, _ in index[key]} == needed
        assert {(backend[main, sub].key, main) for main, sub in backend} == needed
        assert sum(map(len, index.values())) == index.revision_count == len(needed)


TestCompaction = Compaction.TestCase
TestCompaction.settings = settings(
    max_examples=settings().max_examples // 4, stateful_step_count=20, deadline=None
)
