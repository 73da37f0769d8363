"""What one member's reading shows about another."""

from dataclasses import replace

from miniet.diagnosis.evidence.model import Identity
from tests.unit.diagnosis.view.watched import Watched, member


def behind_port_forward(name):
    """Return a member of `abc` that does not reach c at its advertised URL."""
    evidence = member(name, "abc", unverified="c")
    *others, last = evidence.capture.health.members
    listed = [*others, replace(last, applied_index=1 if name == "c" else None)]
    health = replace(evidence.capture.health, members=listed)
    return replace(evidence, capture=replace(evidence.capture, health=health))


def test_port_forwarded_member_is_unresponsive_only_when_its_endpoint_is_down():
    members = {name: behind_port_forward(name) for name in "abc"}
    watched = Watched(**members)
    watched.read(**members)
    assert watched.page.headline.startswith("No findings")
    del members["c"]
    watched.read(**members)
    watched.read(**members)
    assert watched.page.headline == "Member c did not respond."


def test_learner_name_comes_from_the_member_list_of_a_voter():
    learner = member("b", "")
    learner = replace(learner, identity=Identity(member_id=ord("b"), cluster_id=7))
    watched = Watched(a=member("a", "ab"), b=learner)
    assert [each.name for each in watched.monitor.latest.members] == ["a", "b"]
