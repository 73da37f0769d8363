"""`tree-index` on miniet and on a real etcd."""

import pytest

from miniet.memory.components import Component
from miniet.tools.lab.costs import cost_of
from miniet.tools.lab.figures import counts_of
from miniet.tools.lab.runner import Options, run_scenario
from miniet.tools.lab.scenarios import tree_index
from miniet.tools.lab.scenarios.tree_index import HISTORY, MORE, ONE_MORE
from tests.support.lab_runs import ETCD, TARGETS, run

SCALE = 0.01
KEYS = 100


@pytest.mark.slow
@TARGETS
def test_compaction_frees_deleted_keys_but_does_not_shrink_etcds_revision_slices(
    target: str,
) -> None:
    result = run(tree_index, target, SCALE)
    *shapes, history = result.variants
    for shape in shapes:
        assert counts_of(shape, "loaded").index_key_count == KEYS
        assert counts_of(shape, "deleted").index_key_count == KEYS
        assert counts_of(shape, "compacted").index_key_count == 0
        live, deleted = (counts_of(shape, name) for name in ("loaded", "deleted"))
        assert deleted.index_key_bytes == live.index_key_bytes > 0
    assert history.name == HISTORY
    predicted = [
        cost_of(history, name, [Component.MVCC]).per(KEYS).predicted or 0
        for name in ("loaded", "compacted", MORE, ONE_MORE, "restarted")
    ]
    loaded, compacted, more, grown, restarted = predicted
    assert loaded == compacted
    assert grown < 0.6 * more
    assert restarted < 0.2 * grown
    assert ("measured on miniet" in result.verdict[0]) == (target != ETCD)


@pytest.mark.slow
def test_compaction_on_3_6_frees_deleted_keys_except_the_last_tombstone():
    result = run_scenario(tree_index, Options(scale=SCALE, emulate="3.6"))
    assert counts_of(result.variants[0], "compacted").index_key_count == 1
