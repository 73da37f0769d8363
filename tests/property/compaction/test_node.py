"""Random histories on the toy node, whose data structures a test can inspect.

This file uses only miniet's public API, so you can copy it.
"""

import pytest
from hypothesis import given, settings

from miniet import ToyNode
from miniet.testing import check_history, histories

law = settings(deadline=None)


@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
@law
@given(histories(min_steps=5, all_fields=True))
def test_key_index_and_backend_always_have_the_same_revisions(release, history):
    with ToyNode(emulate=release) as node:

        def compare(position):
            indexed = [each for key in node.key_index for each in node.key_index[key]]
            assert sorted(indexed) == list(node.backend)

        check_history(history, node, after=compare)


@law
@given(histories())
def test_compaction_leaves_one_revision_per_live_key_and_the_whole_raft_log(history):
    with ToyNode() as node:
        check_history(history, node)
        entries = list(node.raft_log)

        node.compact(node.put("last"))  # a tombstone at the compact revision would stay

        live = node.range("", prefix=True).kvs
        assert list(node.key_index) == [kv.key for kv in live]
        assert node.key_index.revision_count == len(node.backend) == len(live)
        assert node.raft_log[: len(entries)] == entries
