"""On random histories, the page's RSS follows that of a real etcd.

The simulation was fitted to seeds 0 to 71 on etcd 3.6. After a change to it, fit on
those, and move `FIRST_SEED`: only a first score on new seeds is a blind one.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations
from statistics import mean, median

import pytest

from miniet.releases import CURRENT, DEFAULT_RELEASE
from miniet.tools.explore.actions import _ACTIONS
from tests.conformance.lessons.histories import history_of
from tests.conformance.lessons.playing import on_etcd, on_page, without_page_outs
from tests.conformance.lessons.scores import Score
from tests.support.binaries import find_binary

FIRST_SEED = 3_000
SEED_COUNT, RUN_COUNT = 36, 3
OTHER_SEED_COUNT, OTHER_RUN_COUNT = 12, 2


def test_random_histories_cover_every_action():
    histories = map(history_of, range(FIRST_SEED, FIRST_SEED + SEED_COUNT))
    drawn = {action["action"] for each in histories for action in each.actions}
    assert drawn == set(_ACTIONS)


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.timeout(3_600)
@pytest.mark.parametrize("release", CURRENT)
def test_displayed_rss_tracks_a_real_etcd(release):
    binary = find_binary("etcd", release) or pytest.skip(f"no etcd {release}")
    is_shown = release == DEFAULT_RELEASE
    count = SEED_COUNT if is_shown else OTHER_SEED_COUNT
    histories = [history_of(FIRST_SEED + number) for number in range(count)]
    page, itself = Score(), Score()
    # Most of a run is waiting, for etcd to settle or to rest.
    with ThreadPoolExecutor(2) as quick, ThreadPoolExecutor(9) as resting:
        started = [
            [
                (resting if each.has_rest else quick).submit(on_etcd, binary, each)
                for _ in range(RUN_COUNT if is_shown else OTHER_RUN_COUNT)
            ]
            for each in histories
        ]
    for history, futures in zip(histories, started, strict=True):
        runs = [without_page_outs(each.result(), history) for each in futures]
        shown = on_page(release, history)
        for run in runs:
            page.add(shown, run)
        for one, other in combinations(runs, 2):
            itself.add(one, other)
    sys.stdout.write(f"\n{release} page: {page}\n{release} etcd: {itself}")
    assert 1 / 1.5 <= median(page.collection_ratios) <= 1.5
    # The page shows only the default release, and the others were not fitted.
    assert page.median_error <= (0.07 if is_shown else 0.12)
    if is_shown:
        assert page.close_share >= 0.9
        assert mean(page.in_range) >= 0.9
        # The target is a fifth, but on a busy machine etcd misses that against itself.
        assert mean(page.wrong_moves) <= max(0.2, 1.15 * mean(itself.wrong_moves))
