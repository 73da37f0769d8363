"""A finding names only causes that the member's counters support."""

import pytest

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence.series import kept_name
from miniet.memory.open_calls import call_remedy
from miniet.memory.parts import Part
from tests.unit.diagnosis.doctor.members import causes, page, scraped

LEADERS = "etcd_server_leader_changes_seen_total"
FULL = {"db": 1900, "keys": 400_000, "puts": 400_000, "live": 100, "uptime_s": 600}
QUOTA = {"etcd_server_quota_backend_bytes": 2048 * MIB}


def ended(method, code, count):
    labels = f'grpc_code="{code}",grpc_method="{method}"'
    return {f"grpc_server_handled_total{{{labels}}}": count}


@pytest.mark.parametrize(
    ("leaders", "leases", "is_named"), [(13, 50, True), (1, 50, False), (13, 0, False)]
)
def test_elections_are_ruled_out_before_live_keys_are_called_a_leak(
    leaders, leases, is_named
):
    text = page(scraped(**FULL, granted=leases, series=QUOTA | {LEADERS: leaders}))
    before, _ = text.split("Are the live keys a leak?")
    assert ("12 leader changes in the 10 min since startup" in before) == is_named
    assert ("renews every lease" in text) == is_named


@pytest.mark.parametrize("leaders", [1, 13])
def test_elections_are_named_for_many_leases(leaders):
    evidence = scraped(granted=300_000, live=220, series={LEADERS: leaders})
    assert "leases" in dict(causes(evidence))
    assert ("renews every lease" in page(evidence)) == (leaders > 1)


@pytest.mark.parametrize(
    ("code", "has_tokens"),
    [("OK", True), ("InvalidArgument", False), ("FailedPrecondition", False)],
)
def test_rejected_logins_hold_no_tokens(code, has_tokens):
    series = ended("Authenticate", code, 10**6)
    evidence = scraped(logins=10**6, live=180, series=series)
    assert ("auth-tokens" in dict(causes(evidence))) == has_tokens
    assert bool(miniet.diagnose(evidence).ledger.size(Part.AUTH_TOKENS)) == has_tokens


@pytest.mark.parametrize(
    ("code", "is_blamed"), [("OK", True), ("PermissionDenied", False)]
)
def test_rejected_deletes_are_not_blamed_for_large_responses(code, is_blamed):
    series = ended("DeleteRange", code, 5)
    evidence = scraped(ranges=0, deletes=5, sent=900 * MIB, freed=600, series=series)
    assert ("large-deletes" in dict(causes(evidence))) == is_blamed


def test_response_bytes_are_attributed_to_all_accepted_calls_that_can_read():
    series = ended("Range", "OutOfRange", 97)
    evidence = scraped(handled=3, txns=20, sent=2000 * MIB, freed=600, series=series)
    assert "3 Range calls and 20 Txn calls returned about" in page(evidence)


def test_rejected_backups_sent_no_data():
    series = ended("Snapshot", "PermissionDenied", 9)
    evidence = scraped(backups=9, db=100, sent=900 * MIB, series=series)
    assert Facts(evidence).range_bytes > 890 * MIB


def test_client_is_not_blamed_for_calls_that_wait_for_the_server():
    assert "server has not finished" in call_remedy("LeaseGrant")
    assert "Restart the client" in call_remedy("Observe")


def test_time_series_keeps_leader_changes_and_error_codes():
    assert kept_name(LEADERS, {}) == LEADERS
    labels = {"grpc_code": "InvalidArgument", "grpc_method": "Authenticate"}
    assert "InvalidArgument" in kept_name("grpc_server_handled_total", labels)
