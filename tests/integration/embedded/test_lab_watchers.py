"""`watchers` on miniet and on a real etcd."""

import pytest

from miniet.tools.lab.figures import counts_of
from miniet.tools.lab.scenarios import watchers
from miniet.tools.lab.scenarios.watchers import BACKLOG, IDLE, TRACED
from tests.support.lab_runs import MINIET, TARGETS, run

SCALE = 0.05


@pytest.mark.slow
@TARGETS
def test_watchers_experiment_estimates_memory_costs_and_shows_a_bounded_backlog(
    target: str,
) -> None:
    result = run(watchers, target, SCALE)
    variants = {variant.name: variant for variant in result.variants}
    assert (TRACED in variants) == (target == MINIET)
    last = variants[IDLE].stages[-1].capture.counts
    assert (last.stream_count, last.watcher_count) == (10 + 2 + 10 + 5 + 1, 327)
    (table,) = result.tables
    _, measured, predicted, _ = zip(*table.rows, strict=True)
    assert predicted == pytest.approx((118_750, 29_000, 465), rel=0.1)
    if target == MINIET:  # its first connections also allocate what later ones reuse
        assert measured[0] == "too small to measure"
    else:
        assert measured[0] > 1_000
    assert measured[2] == "too small to measure"
    backlog = variants[BACKLOG]
    lagging, caught_up = (counts_of(backlog, n) for n in ("lagging", "caught up"))
    assert lagging.slow_watcher_count == watchers.SLOW
    assert lagging.pending_event_count <= watchers.SLOW * 128
    assert lagging.held_event_count < 2 * 128
    assert caught_up.pending_event_count == 0
