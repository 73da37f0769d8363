"""`backend` on miniet and on a real etcd."""

from itertools import chain

import pytest

from miniet.tools.lab.figures import stage_of
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import backend
from tests.support.lab_runs import MINIET, TARGETS, run
from tests.support.preloading import can_preload

SCALE = 0.1
FILE_BYTES = 10_000_000


@pytest.mark.slow
@TARGETS
def test_backend_is_resident_after_a_read_and_after_a_restart(target: str) -> None:
    result = run(backend, target, SCALE)
    (variant,) = result.variants
    loaded = stage_of(variant, "loaded").capture.counts
    assert loaded.backend_size_bytes > FILE_BYTES
    assert mapped(variant, "read") > 0.9
    if target != MINIET or can_preload():
        for stage in ("restarted", "compacted", "defragmented"):
            assert mapped(variant, stage) > 0.9
    if target == MINIET:  # it holds one batch of the new file at a time
        assert 0 <= defragmentation_peak(result) < FILE_BYTES
    else:
        # Go or the kernel may release other pages meanwhile, which hides the new file.
        results = chain([result], (run(backend, target, SCALE) for _ in range(2)))
        assert any(defragmentation_peak(each) > 0.4 * FILE_BYTES for each in results)


def defragmentation_peak(result):
    (variant,) = result.variants
    before, after = (
        stage_of(variant, name).capture.process
        for name in ("compacted", "defragmented")
    )
    return after.peak_resident_bytes - before.resident_bytes


@pytest.mark.slow
@TARGETS
def test_compaction_frees_half_the_db_and_the_prediction_is_not_a_copied_measurement(
    target,
):
    (variant,) = run(backend, target, 0.02).variants
    counts = stage_of(variant, "compacted").capture.counts
    assert counts.backend_in_use_bytes < 0.6 * counts.backend_size_bytes
    read = stage_of(variant, "read")
    assert read.prediction.mapped.likely != read.capture.process.mapped_bytes


def mapped(variant: Variant, name: str) -> float:
    """Return how much of the file is resident."""
    capture = stage_of(variant, name).capture
    assert capture.process is not None
    return (capture.process.mapped_bytes or 0) / capture.counts.backend_size_bytes
