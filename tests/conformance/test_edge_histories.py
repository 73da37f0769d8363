"""`check_history` never blames a correct server; see `edge_histories.py`."""

import pytest

from miniet.errors import MinietError
from miniet.releases import CURRENT
from miniet.testing import check_history
from miniet.testing.api import (
    Compact,
    DeleteRange,
    HashKV,
    Put,
    Range,
    Restart,
    Txn,
    Watch,
)
from tests.conformance.edge_histories import is_fault, new_server, verdicts
from tests.support.binaries import find_binary
from tests.unit.testing.test_handwritten import ACCEPTED

on_etcds = pytest.mark.parametrize(
    "release", [pytest.param(each, marks=pytest.mark.etcd) for each in CURRENT]
)


def require_no_fault(name, seeds):
    found = dict(verdicts(name, seeds))
    assert {seed: text for seed, text in found.items() if is_fault(text)} == {}
    # Rejecting every history would raise no false alarm either.
    assert [*found.values()].count("passed") > len(found) / 2


def require_etcd(release):
    if not find_binary("etcd", release):
        pytest.skip(f"needs etcd {release}")


def test_history_checker_reports_no_false_violation_on_an_in_process_node():
    require_no_fault("node", range(40))


@pytest.mark.extended
def test_history_checker_reports_no_false_violation_on_a_server():
    require_no_fault("server", range(40, 80))


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", ["node", "server", *CURRENT])
def test_check_history_has_no_false_positives_in_300_histories(name):
    if name in CURRENT:
        require_etcd(name)
    require_no_fault(name, range(1000, 1300))


@on_etcds
def test_etcd_accepts_the_same_boundary_values_as_the_history_checkers_model(release):
    require_etcd(release)
    with new_server(release, 0) as etcd:
        for history in ACCEPTED.values():
            check_history(history, etcd)
            etcd.reset()


@on_etcds
def test_history_checker_cites_the_known_issue_when_ignore_value_crashes_etcd(release):
    require_etcd(release)
    txn = Txn(success=(DeleteRange("a", "\0"), Put("a", ignore_value=True)))
    with (
        new_server(release, 0) as etcd,
        pytest.raises(AssertionError, match=r"(?s)has stopped.*issues/22445"),
    ):
        check_history([Put("a"), txn], etcd)


@pytest.mark.etcd
def test_hash_mismatch_after_replaying_a_failed_txn_cites_the_known_etcd_issue():
    require_etcd("3.4")
    failing = Txn(success=(Put("a"), Range("a", revision=9)))
    with (
        new_server("3.4", 0) as etcd,
        pytest.raises(AssertionError, match="issues/18667"),
    ):
        check_history([failing, Restart(), HashKV()], etcd)


@pytest.mark.etcd
def test_history_checker_cites_the_known_issue_when_etcd_3_6_loses_a_watched_value():
    require_etcd("3.6")
    txn = Txn(success=(DeleteRange("a", "\0"), Put("a")))
    history = [Put("a"), txn, Compact(3, True), Watch("a", "", 3, no_delete=True)]
    with (
        new_server("3.6", 0) as etcd,
        pytest.raises(MinietError, match=r"(?s)history\[3\]: Watch.*issues/22376"),
    ):
        check_history(history, etcd)
