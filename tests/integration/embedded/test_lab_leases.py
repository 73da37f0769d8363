"""`leases` on miniet and on a real etcd."""

import pytest

from miniet.tools.lab.figures import counts_of
from miniet.tools.lab.scenarios import leases
from tests.support.lab_runs import MINIET, TARGETS, run

SCALE = 0.01
LEASES = 20


@pytest.mark.slow
@TARGETS
def test_leases_experiment_counts_leases_and_reports_their_cost(target: str) -> None:
    result = run(leases, target, SCALE)
    assert len(result.variants) == len(leases.KEYS_EACH)
    for variant, keys_each in zip(result.variants, leases.KEYS_EACH, strict=True):
        assert counts_of(variant, "granted").lease_count == LEASES
        attached = counts_of(variant, "attached")
        assert attached.attached_key_count == LEASES * keys_each
        assert attached.attached_key_bytes == LEASES * keys_each * 24
        assert attached.keyed_lease_count == LEASES
        revoked = counts_of(variant, "revoked")
        assert (revoked.lease_count, revoked.attached_key_count) == (0, 0)
        assert revoked.lease_count_max == LEASES
    (table,) = result.tables
    _, _, measured, predicted = table.rows[0]
    assert 250 < predicted < 450
    if target == MINIET:
        assert 200 < measured < 450
    else:
        assert measured == "too small to measure"
