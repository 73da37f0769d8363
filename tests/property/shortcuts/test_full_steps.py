"""Repeats the shortcut tests with the real step size and limits, on more data."""

from dataclasses import replace

import pytest
from hypothesis import given

from miniet.watch.passes import PASS_BYTES_MAX
from tests.property.machines import effort
from tests.property.shortcuts import test_backend, test_lease, test_mvcc, test_watch
from tests.property.shortcuts.histories import FULL_STEP, SEEDS, History

pytestmark = pytest.mark.extended

# A step of a compaction visits twice as many keys as other steps.
MANY_KEYS = History(key_count=2 * FULL_STEP + 50, large_bytes=300)
LARGE_VALUES = History(key_count=40, large_bytes=PASS_BYTES_MAX // 16)

PROPERTIES = {
    "writes": (test_mvcc.test_writes_and_compactions_match_the_model,),
    "restore": (test_mvcc.test_restored_store_matches_the_model,),
    "ranges": (test_mvcc.test_ranges_match_the_model,),
    "counts": (test_mvcc.test_key_counts_of_range_requests_match_the_model,),
    "hashes": (test_mvcc.test_hashes_match_the_model,),
    "commits": (
        test_backend.test_store_matches_the_model_when_commits_run_in_the_background,
    ),
    "copies": (test_backend.test_snapshot_and_defragmentation_preserve_all_records,),
    "live": (test_watch.test_live_watchers_match_the_model, {}),
    "catch_up": (test_watch.test_watchers_that_catch_up_together_match_the_model, {}),
}
"""Each test, followed by the arguments that it takes after `history`."""


@pytest.mark.parametrize("history", [MANY_KEYS, LARGE_VALUES], ids=["keys", "values"])
@pytest.mark.parametrize("name", PROPERTIES)
@effort(1, shrink=False)
@given(seed=SEEDS)
def test_each_property_test_also_passes_with_the_production_batch_size(
    name, history, seed
):
    test, *arguments = PROPERTIES[name]
    test.hypothesis.inner_test(replace(history, seed=seed), *arguments)


def test_very_large_watch_batch_matches_the_model_with_production_limits():
    test = test_watch.test_very_large_batches_match_the_model
    test.hypothesis.inner_test(step_items=FULL_STEP, excess=1)


def test_lessor_role_changes_match_the_model_with_production_limits():
    test = test_lease.test_lessor_promotion_and_demotion_match_the_model
    test.hypothesis.inner_test(History(), count=2 * FULL_STEP + 10)
