"""What `miniet view` shows when members fail, leave and join."""

import threading
from dataclasses import replace

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import Identity
from miniet.diagnosis.view.monitor import GRACE_S
from miniet.report.html.writer import page_update
from tests.unit.diagnosis.doctor.members import scraped
from tests.unit.diagnosis.view.watched import Watched, member

LARGE_LOG = {"live": 520, "wal": 480 * MIB, "put_bytes": 480 * MIB}


def cluster(names, running=None, **options):
    return {name: member(name, names, **options) for name in running or names}


def followed():
    return Watched(named="a", cluster=True, **cluster("abc"))


def test_member_is_shown_as_stale_while_a_request_to_it_hangs():
    watched = Watched(a=scraped())
    assert watched.page.status.tone == "good"
    watched.read(10 + GRACE_S - 1, frozen="a")
    assert (watched.shown, watched.problem) == ("a", "")
    (age,) = watched.read(1, frozen="a").ages
    assert (age.age_s, age.is_stale) == (10 + GRACE_S, True)
    page = watched.page
    assert watched.problem == "No response from a; showing the last reading."
    assert (page.headline, page.status.tone) == ("No current reading of a.", "warning")
    watched.read(a=scraped())
    assert (watched.shown, watched.problem) == ("a", "")


def test_hanging_member_does_not_block_the_page_or_other_members():
    entered, thawed = threading.Event(), threading.Event()

    class Frozen(Watched):
        def evidence(self, url, keys):
            if threading.current_thread() is not threading.main_thread():
                entered.set()
                thawed.wait()
            return super().evidence(url, keys)

    watched = Frozen(a=scraped(), b=scraped())
    first = watched.monitor.targets()[:1]
    thread = threading.Thread(target=watched.monitor.refresh, args=first)
    thread.start()
    try:
        assert entered.wait(60)
        watched.read(60, frozen="a", b=scraped())
        assert watched.shown == "a? b"
    finally:
        thawed.set()
        thread.join()


@pytest.mark.parametrize(
    ("running", "shown"), [("bc", "a? b c"), ("ac", "a b? c"), ("c", "a? b? c")]
)
def test_surviving_members_are_still_read_after_a_failure(running, shown):
    watched = followed()
    for _ in range(3):
        watched.read(**cluster("abc", running))
    assert watched.shown == shown
    assert watched.page.status.tone != "good"


def test_view_reconnects_to_the_cluster_while_the_given_endpoint_stays_down():
    watched = followed()
    watched.read()
    assert watched.shown == "a? b? c?"
    watched.read(**cluster("abc", "bc", unverified="a"))
    assert watched.shown == "a? b c"


@pytest.mark.parametrize(
    ("after", "shown"), [("bcd", "b c d"), ("acd", "a c d")], ids=["named", "other"]
)
def test_removed_member_leaves_and_added_one_appears(after, shown):
    watched = followed()
    watched.read(**cluster(after, after[:2], unverified="d"))
    assert watched.shown == f"{shown}?"
    assert watched.problem == "Not read yet: d."
    assert "d" not in watched.asked
    for _ in range(2):
        watched.read(**cluster(after))
    assert (watched.shown, watched.problem) == (shown, "")


def test_only_the_given_endpoints_are_read_without_the_cluster_option():
    watched = Watched(named="a", **cluster("abc", "a"))
    watched.read(**cluster("abc"))
    assert (watched.shown, watched.asked) == ("a", {"a"})


def test_member_stays_listed_when_a_lagging_peer_omits_it():
    watched = followed()
    watched.read(a=member("a", "ab"), b=member("b", "abc"))
    assert watched.shown == "a b c?"


@pytest.mark.parametrize("name", "ax", ids=["same member ID", "other member ID"])
def test_view_switches_to_a_new_cluster_that_takes_over_the_given_url(name):
    watched = followed()
    for _ in range(2):
        (new,) = watched.read(a=member(name, name, cluster_id=8)).members[-1:]
    assert watched.shown == name
    assert len(new.diagnosis.timeline.points) == 2
    assert [target.urls for target in watched.monitor.targets()] == [("a",)]


def test_server_of_another_cluster_at_a_members_url_is_not_shown():
    watched = followed()
    stranger = member("x", "xy", cluster_id=8)
    for _ in range(2):
        reading = watched.read(**cluster("abc", "ab", unverified="c"), c=stranger)
    assert watched.shown == "a b c?"
    assert reading.ages[2].reason == "another server responds at c"
    assert "y" not in watched.asked


def test_member_behind_a_broken_tunnel_is_read_at_its_own_url():
    watched = Watched(named="t", cluster=True, t=member("a", "ab"), b=member("b", "ab"))
    watched.read(t=member("a", "ab"), **cluster("ab"))
    assert "a" not in watched.asked
    for _ in range(2):
        watched.read(**cluster("ab"))
    assert watched.shown == "a b"


@pytest.mark.parametrize("follows", [False, True])
def test_given_endpoint_that_was_down_at_startup_is_listed_only_once(follows):
    watched = Watched(named="ab", cluster=follows, **cluster("ab", "a", unverified="b"))
    assert (watched.shown, watched.problem) == ("a b?", "Not read yet: b.")
    watched.read(**cluster("ab"))
    assert watched.shown == "a b"


def test_member_whose_api_fails_keeps_its_name_and_is_not_healthy():
    watched = Watched(**cluster("a"))
    whole = member("a", "a")
    partial = replace(
        whole,
        identity=Identity(member_id=ord("a")),
        capture=replace(whole.capture, health=None),
    )
    reading = watched.read(a=partial)
    assert reading.members[0].name == "a (stale)"
    assert reading.ages[0].reason == "only its metrics respond"


def test_earlier_finding_is_labelled_stale_once_its_member_is_unreachable():
    watched = Watched(a=scraped(**LARGE_LOG), b=scraped())
    title = watched.page.cards[0].title
    assert title in watched.page.headline
    watched.read(b=scraped())
    page = watched.page
    assert page.headline == "No current reading of a. No findings on b."
    assert (page.cards[0].title, page.cards[0].badges[0].text) == (title, "Stale")
    assert [track.name for track in page.tracks] == ["a (stale)", "b"]


@pytest.mark.parametrize("frozen", ["", "a"], ids=["dead", "read before the change"])
def test_stale_leader_is_shown_as_a_non_leader_of_the_same_cluster(frozen):
    watched = Watched(a=member("a", "ab", leads=True), b=member("b", "ab"))
    reading = watched.read(frozen=frozen, b=member("b", "ab", leads=True))
    assert [each.role == "leader" for each in reading.members] == [False, True]
    text = str(page_update(watched.page)["regions"])
    assert text.count("needs a container memory limit") == 1
    assert "different clusters" not in text
