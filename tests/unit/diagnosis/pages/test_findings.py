"""What the doctor says of members that have one thing to change, and of others."""

import re
from dataclasses import replace

import pytest

from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.doctor.finding import Finding
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.health import Alarm
from tests.support.report_records import START_S, traced
from tests.unit.diagnosis.pages.ill_members import (
    AT_QUOTA,
    COMPACT,
    CTL,
    FLAGS,
    FREE_PAGES,
    FULL,
    GIB,
    HISTORY,
    IDLE,
    LOG_OF_LARGE_VALUES,
    MEASURE,
    MIB,
    ROWS,
    SHORTEST,
    Row,
    capture,
    health,
)

WITHOUT_HOST = {
    "the memory limit": "--memory-limit",
    "the page cache": "the member's own cgroup",
}


def found(reading: Capture) -> list[Finding]:
    """What there is to change."""
    access = "--endpoints=db:2379"
    return list(diagnose(reading, endpoint="db:2379", access=access).findings)


def only(counts: Counts, **fields: object) -> Finding:
    """The one finding of such a server."""
    [finding] = found(capture(counts, **fields))
    return finding


def steps_of(finding: Finding) -> str:
    """The steps, a line each, without timestamps and timeouts."""
    text = "\n".join(step.text for step in finding.steps)
    return re.sub(r"\d+T\d+Z", "STAMP", re.sub(r" --command-timeout=\w+", "", text))


@pytest.mark.parametrize("row", ROWS, ids=str)
def test_finding_has_the_expected_kind_reclaimable_bytes_and_steps(row: Row) -> None:
    [finding] = found(row.capture)
    assert (finding.kind, finding.at_stake_bytes, steps_of(finding)) == (
        row.kind,
        row.stake_bytes,
        row.steps,
    )


def test_idle_fresh_server_has_no_finding():
    assert found(capture(IDLE)) == []


def test_keys_written_once_produce_no_history_finding() -> None:
    once = Counts(
        key_count=1000,
        index_revision_count=1000,
        current_revision=1001,
        backend_in_use_bytes=GIB,
    )
    assert found(capture(once)) == []


def test_findings_are_ranked_by_reclaimable_bytes() -> None:
    both = replace(LOG_OF_LARGE_VALUES, backend_size_bytes=1500 * MIB)
    kinds = [finding.kind for finding in found(capture(both))]
    assert kinds == ["free-pages", "raft-log"]


def test_nospace_alarm_ranks_above_memory_findings() -> None:
    ill = health(alarms=[Alarm(kind="NOSPACE", member_id=1)])
    kinds = [
        finding.kind for finding in found(capture(LOG_OF_LARGE_VALUES, health=ill))
    ]
    assert kinds == ["no-space", "raft-log"]


def test_finding_is_omitted_if_the_advice_of_an_earlier_finding_fixes_it() -> None:
    ill = health(alarms=[Alarm(kind="NOSPACE", member_id=1)])
    finding = only(HISTORY, health=ill, flags=AT_QUOTA)
    assert (
        steps_of(finding)
        == f"{COMPACT}\n{CTL} defrag\n{MEASURE}\n{CTL} alarm disarm\n{SHORTEST}"
    )


def test_compaction_is_not_advised_for_an_already_compacted_store() -> None:
    ill = health(alarms=[Alarm(kind="NOSPACE", member_id=1)])
    assert "compact" not in steps_of(only(FULL, health=ill))


def test_advised_command_requires_a_shell_variable_if_the_endpoint_is_unknown() -> None:
    [finding] = diagnose(capture(FREE_PAGES)).findings
    assert (
        steps_of(finding)
        == 'etcdctl --endpoints="${EXAMINED_ENDPOINT:?}" --discovery-srv= defrag'
    )


@pytest.mark.parametrize(
    ("count", "most"), [("100000", "about 100 GiB"), ("500", "about 5.4 GiB")]
)
def test_raft_log_finding_states_the_maximum_log_size(count: str, most: str) -> None:
    flags = FLAGS | {"snapshot-count": count}
    assert most in " ".join(only(LOG_OF_LARGE_VALUES, flags=flags).evidence)


def test_raft_log_finding_omits_the_maximum_size_if_flags_are_unknown() -> None:
    text = " ".join(only(LOG_OF_LARGE_VALUES, flags={}).evidence)
    assert "would take" not in text


def test_finding_prefers_tracemalloc_sizes_to_sizes_estimated_from_counts() -> None:
    log = found(capture(LOG_OF_LARGE_VALUES, traced=traced()))[0]
    assert "tracemalloc" in log.basis
    assert log.resident_bytes == 1002 * MIB


def test_raft_log_finding_is_still_reported_if_tracing_started_late():
    finding, _ = found(capture(LOG_OF_LARGE_VALUES, traced=traced(log_mib=1)))
    assert (finding.kind, finding.resident_bytes) == ("raft-log", 1000 * (MIB + 137))


def test_tracemalloc_sizes_replace_estimates_if_tracing_was_on_from_startup():
    leases, flags = Counts(lease_count=400_000), {**FLAGS, "memory-trace": "true"}
    assert only(leases).kind == "leases-without-keys"
    assert only(leases, traced=traced(log_mib=1), flags=flags).kind == "tracing"


def test_tracing_left_enabled_is_reported_even_if_it_uses_little_memory() -> None:
    finding = only(IDLE, traced=traced(log_mib=1), time_s=START_S + 600)
    assert steps_of(finding) == "miniet memory db:2379 --trace off"
    assert "for 10 min" in finding.evidence[0]


def test_disabled_quota_produces_no_finding() -> None:
    assert found(capture(FULL, flags=FLAGS | {"quota-backend-bytes": "-1"})) == []


def test_unknown_quota_is_listed_as_not_checked() -> None:
    diagnosis = diagnose(capture(FULL, flags={}))
    assert not diagnosis.findings
    assert dict(diagnosis.not_judged) == WITHOUT_HOST | {
        "the quota": "--quota-backend-bytes"
    }


def test_doctor_lists_a_check_as_skipped_if_its_input_is_unavailable() -> None:
    reading = capture(IDLE, unseen=("range_response_bytes_max", "wal_pending_bytes"))
    assert diagnose(reading).not_judged == [
        *WITHOUT_HOST.items(),
        ("large ranges", "range_response_bytes_max"),
    ]


def test_finding_states_the_basis_of_its_estimated_values() -> None:
    estimated = {"raft_entry_count": "the applied index", "lease_count": "a guess"}
    finding = only(LOG_OF_LARGE_VALUES, estimated=estimated)
    assert finding.estimated == ["the applied index"]


@pytest.mark.parametrize(
    ("counts", "access", "is_noted"),
    [
        (FREE_PAGES, "--user=reader", True),
        (FREE_PAGES, "--user=root", False),
        (FREE_PAGES, "", False),
        (IDLE, "--user=reader", False),
    ],
)
def test_advice_for_a_non_root_user_mentions_the_root_role(counts, access, is_noted):
    notes = diagnose(capture(counts), endpoint="db:2379", access=access).notes
    assert any("root role" in note for note in notes) == is_noted
