"""A leader that stops gracefully hands over, if another member can take over."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest

import miniet
from tests.support.served import wait_until

FINISHED, FAILED = "leadership transfer finished", "leadership transfer failed"


@pytest.fixture(scope="module")
def started():
    # A busy machine must neither cause an election nor outlast a transfer.
    with miniet.Cluster(3, clock="frozen", election_timeout_ms=2000) as cluster:
        yield cluster


@pytest.fixture
def cluster(started):
    started.reset()
    return started


def roles(cluster):
    leader = cluster.leader
    return leader, [each for each in cluster.members if each is not leader]


def stop(member):
    """Stop a member; return its log from the signal on."""
    member.stop()
    log = member.log_path.read_text().partition('"stopping"')[2]
    assert log
    assert "Traceback" not in log
    return log


@pytest.mark.parametrize("stage", [None, "wal", "apply"])
def test_leader_transfers_leadership_on_shutdown_even_while_a_write_is_paused(
    cluster, stage
):
    leader, _ = roles(cluster)
    cluster.load({"leased": "1"}, lease=cluster.client().lease(60))
    with leader.hold(stage) if stage else nullcontext() as held:
        if held:
            held.put("held")
        assert FINISHED in stop(leader)
    assert cluster.dump("leased")
    cluster.advance(70)
    assert not cluster.dump("leased")


def test_leadership_is_transferred_to_the_voter_that_has_been_connected_longest(
    cluster,
):
    leader, (recent, longest) = roles(cluster)
    assert "transfer" not in stop(recent)
    recent.start()
    leader.stop()
    assert cluster.leader is longest


def test_no_put_on_a_follower_fails_during_the_transfer(cluster):
    leader, followers = roles(cluster)

    def write(client):
        count = 0
        while leader.is_running:
            client.put("key")
            count += 1
        return count

    with ThreadPoolExecutor(16) as threads:
        counts = threads.map(write, [each.client() for each in followers] * 8)
        try:
            wait_until(lambda: leader.dump("key"), "the writes have begun")
        finally:
            leader.stop()
    assert cluster.client().range("key").kvs[0].version == sum(counts)


def test_partitioned_leader_stops_without_a_successor(cluster):
    leader, _ = roles(cluster)
    cluster.partition(leader)
    assert FINISHED not in stop(leader)


def test_leadership_transfer_fails_when_all_followers_are_paused(cluster):
    leader, followers = roles(cluster)
    for follower in followers:
        follower.pause()
    assert FAILED in stop(leader)
