"""What `miniet cluster` tells of a cluster's life."""

from miniet.embedded.cluster.events import Events, Sight
from miniet.embedded.cluster.status import MemberStatus

IDS = {"one": 1, "two": 2, "three": 3}


def sight(
    name: str, leader: int = 1, term: int = 2, applied: int = 10, state: str = "running"
) -> Sight:
    """Make the sight of a member; one that is not running does not answer."""
    status = MemberStatus(
        member_id=IDS[name], leader_id=leader, term=term, applied_index=applied
    )
    return Sight(name=name, state=state, status=status if state == "running" else None)


def told(events: Events, *sights: Sight) -> list[str]:
    return list(events.since_last(sights))


def test_first_poll_reports_only_the_leader() -> None:
    events = Events()
    assert told(events, sight("one"), sight("two")) == ["one is the leader in term 2"]
    assert told(events, sight("one"), sight("two")) == []


def test_events_are_reported_in_order_when_the_leader_stops_and_restarts() -> None:
    events = Events()
    told(events, sight("one"), sight("two"), sight("three"))
    stopped = sight("one", state="stopped")
    assert told(events, stopped, sight("two"), sight("three")) == [
        "one is stopped",
        "the cluster has no leader",
    ]
    assert told(events, stopped, sight("two", leader=2, term=3)) == [
        "two is the leader in term 3"
    ]
    assert told(events, sight("one", leader=2, term=3), sight("two", 2, 3)) == [
        "one is running"
    ]


def test_leader_of_an_older_term_is_ignored() -> None:
    events = Events()
    assert told(events, sight("one", 1, 2), sight("two", 2, 3)) == [
        "two is the leader in term 3"
    ]


def test_member_lag_is_reported_at_each_tenfold_increase() -> None:
    events = Events()
    told(events, sight("one"), sight("two"))
    away = sight("two", state="paused")
    lines = []
    for applied in (500, 1_500, 2_000, 9_000, 12_345, 50_000):
        lines += told(events, sight("one", applied=applied), away)
    assert lines == [
        "two is paused",
        "two is 1,490 entries behind",
        "two is 12,335 entries behind",
    ]
    back = told(events, sight("one", applied=50_000), sight("two", applied=49_999))
    assert back == ["two is running", "two has caught up"]
