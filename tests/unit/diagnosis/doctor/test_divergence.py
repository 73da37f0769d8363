"""Revisions that lag cannot explain are diverged data, and stop all other fixes."""

import json
from dataclasses import replace

import pytest

import miniet
from miniet.diagnosis.evidence import Evidence, collect_members
from miniet.diagnosis.evidence.model import Identity, MemberStatus
from miniet.diagnosis.evidence.peers import with_revisions
from miniet.diagnosis.pages.cluster_page import MemberReport, group_findings
from miniet.memory.health import Alarm, Member, RevisionSample
from tests.unit.diagnosis.pages.ill_members import (
    IDLE,
    ROWS,
    THREE_AWAY,
    capture,
    health,
)


def member(number, revision, first_index, last_index):
    sample = RevisionSample(
        member=f"m{number}",
        revision=revision,
        first_index=first_index,
        last_index=last_index,
    )
    return Member(
        member_id=number, name=sample.member, applied_index=1, revisions=[sample]
    )


DIVERGED = member(1, 100, 120, 120), member(2, 99, 120, 120)


def kinds(source):
    return [finding.kind for finding in miniet.diagnose(source).findings]


@pytest.mark.parametrize(
    ("other", "is_diverged"),
    [
        ((100, 120, 120), False),
        ((99, 120, 120), True),
        ((101, 120, 120), True),
        ((90, 110, 110), False),  # it lags
        ((89, 110, 110), True),  # 10 entries cannot make 11 revisions
        ((100, 110, 110), False),  # entries without a revision
        ((101, 110, 119), True),  # ahead with fewer entries
        ((101, 120, 121), False),  # it is applying an entry
        ((99, 119, 120), False),  # an entry was applied during its Status
        ((5000, 3, 5020), False),  # it is applying a snapshot
    ],
)
def test_only_revisions_that_lag_cannot_explain_are_diverged(other, is_diverged):
    members = health(member(1, 100, 120, 120), member(2, *other))
    assert kinds(capture(IDLE, health=members)) == ["corrupt"] * is_diverged


@pytest.mark.parametrize("alarms", [[], [Alarm(kind="CORRUPT", member_id=2)]])
@pytest.mark.parametrize(
    "row",
    [row for row in ROWS if row.kind in ("history", "free-pages", "quota", "no-space")],
    ids=str,
)
def test_corrupt_data_ranks_first_and_withholds_the_other_fixes(row, alarms):
    state = health(*DIVERGED, alarms=[*row.capture.health.alarms, *alarms])
    first, *others = miniet.diagnose(replace(row.capture, health=state)).findings
    assert first.kind == "corrupt"
    assert row.kind in [finding.kind for finding in others]
    for finding in others:
        [step] = finding.steps
        assert "withheld" in step.text
    assert alarms or "endpoint hashkv" in first.steps[0].text
    assert alarms or not any(word in first.command for word in ("snapshot", "defrag"))


def test_member_that_is_down_is_still_to_be_started():
    findings = miniet.diagnose(
        capture(IDLE, health=health(*DIVERGED, THREE_AWAY))
    ).findings
    assert findings[1].steps[0].text.startswith("Start three")


@pytest.mark.parametrize(("cluster_id", "found"), [(7, ["corrupt"]), (8, [])])
def test_learner_without_a_member_list_shares_only_its_own_clusters_verdict(
    cluster_id, found
):
    voter = Evidence(
        capture=capture(IDLE, health=health(*DIVERGED)),
        endpoint="http://a:2379",
        identity=Identity(member_id=1, cluster_id=7),
    )
    identity = Identity(member_id=2, cluster_id=cluster_id)
    learner = Evidence(capture=capture(IDLE), identity=identity)
    assert kinds(with_revisions(learner, [voter, learner])) == found


def status(member_id, revision, index, cluster_id=7):
    header = {"cluster_id": cluster_id, "member_id": member_id, "revision": revision}
    indexes = {"raftIndex": index, "raftAppliedIndex": index}
    fields = {"header": header, "version": "3.6.14", "dbSize": 20480, "leader": 1}
    return {"Endpoint": f"m{member_id}:2379", "Status": fields | indexes}


@pytest.mark.parametrize(
    ("other", "is_suspect"),
    [
        (status(2, 99, 120), True),
        (status(2, 100, 120), False),
        (status(2, 98, 119), False),  # its revision may be older than its index
        (status(2, 99, 120, cluster_id=8), False),
    ],
)
def test_saved_status_can_only_suggest_diverged_data(tmp_path, other, is_suspect):
    path = tmp_path / "status.json"
    path.write_text(json.dumps([status(1, 100, 120), other]))
    one, two = (miniet.diagnose(each).findings[0] for each in collect_members(path))
    for first in (one, two):
        assert (first.kind == "corrupt") == is_suspect
        assert not is_suspect or first.confidence == "possible"


def test_cluster_page_shows_the_steps_of_a_voter_rather_than_a_learner():
    def report(name, **role):
        evidence = Evidence(
            capture=capture(IDLE, health=health(*DIVERGED)),
            identity=Identity(name=name),
            status=MemberStatus(**role),
        )
        return MemberReport(evidence, miniet.diagnose(evidence))

    [[(shown, _), _]] = group_findings([report("a", is_learner=True), report("b")])
    assert shown.name == "b"
