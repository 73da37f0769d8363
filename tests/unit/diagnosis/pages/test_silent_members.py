"""A voter that does not respond is down, or its state is unknown. It is never fine."""

from dataclasses import replace

import pytest
from click.testing import CliRunner

from miniet.cli import doctor
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence.model import Evidence, Identity
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.memory.health import Alarm, Member
from miniet.report import text
from tests.unit.diagnosis.pages.ill_members import HISTORY, IDLE, capture, health

STATES = {
    "up": {"applied_index": 9},
    "down": {"is_connected": False},
    "connected": {"is_connected": True},
    "unchecked": {},
    "learner": {"is_connected": True, "is_learner": True},
}


def evidence(states, examined=1):
    members = [
        Member(member_id=n, name=f"m{n}", **STATES[state])
        for n, state in enumerate(states.split(), 1)
    ]
    return Evidence(
        capture=capture(IDLE, health=replace(health(*members), member_id=examined)),
        identity=Identity(member_id=examined, name=f"m{examined}"),
        endpoint=f"http://m{examined}:2379",
    )


@pytest.mark.parametrize(
    ("states", "title", "outlook"),
    [
        ("up up down", "Member m3 is down or cut off", "failure loses quorum"),
        ("up up connected", "Member m3 did not respond", "may lose quorum"),
        ("up up unchecked", "Member m3 did not respond", "may lose quorum"),
        ("up up up up connected", "Member m5 did not respond", "tolerates 1 more"),
        ("up up up down down", "Members m4, m5 are down or cut off", "loses quorum"),
        ("up connected down", "Member m3 is down or cut off", "m2 is unknown"),
    ],
)
def test_unresponsive_voter_produces_a_finding(states, title, outlook):
    [finding] = diagnose(evidence(states)).findings
    assert (finding.kind, finding.title) == ("members-away", title)
    assert outlook in " ".join(finding.evidence)
    starts = [step for step in finding.steps if step.text.startswith("Start")]
    assert len(starts) == states.count("down")


def test_connected_members_that_do_not_respond_are_listed_as_not_checked():
    """The member has a leader, so some of those that do not respond are running."""
    found = diagnose(evidence("up connected connected"))
    assert not found.findings
    assert dict(found.not_judged)["the other members"] == "the status of m2, m3"


@pytest.mark.parametrize(
    ("states", "read_count", "status"),
    [("up up up learner", 3, 0), ("up up connected", 2, 1), ("up connected", 1, 2)],
)
def test_doctor_succeeds_on_a_cluster_only_if_every_voter_was_read(
    monkeypatch, states, read_count, status
):
    read = [evidence(states, number + 1) for number in range(read_count)]
    monkeypatch.setattr(doctor, "read_members", lambda *_, **__: read)
    result = CliRunner().invoke(doctor.command, ["m1:2379", "--cluster"])
    assert result.exit_code == status, result.output


def test_headline_names_the_member_that_is_down_and_no_other():
    members = [evidence("up up down", number) for number in (1, 2)]
    page = text.write(cluster_page([MemberReport(e, diagnose(e)) for e in members]))
    assert page.split("\n\n")[1] == "Member m3 is down or cut off."
    assert "Reported by m1, m2." in page


def full(states, **changes):
    found = evidence(states).capture.health
    found = replace(found, alarms=[Alarm(kind="NOSPACE", member_id=1)], **changes)
    return diagnose(capture(HISTORY, health=found), endpoint="m1:2379").findings


def test_rolling_restart_begins_with_the_member_that_is_down():
    steps = (step for finding in full("up up down") for step in finding.steps)
    orders = [s.side_effect for s in steps if "Restart one member" in s.side_effect]
    assert orders
    assert all(each.startswith("Start m3 first") for each in orders)


def test_lost_quorum_is_reported_before_a_nospace_alarm():
    first, second, *_ = full("up down down", has_leader=False)
    assert (first.kind, second.kind) == ("no-leader", "no-space")
