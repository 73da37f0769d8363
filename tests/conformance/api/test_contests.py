"""Locks and elections by the server's own services, on miniet and on etcd 3.6.

All tests share a server, so each has a name of its own to contend for.
"""

from collections.abc import Callable, Iterator
from typing import Any

import grpc
import pytest

from miniet.pb import v3election_pb2 as election
from miniet.pb import v3lock_pb2 as lock
from tests.conformance.api.conftest import NEEDS_ETCD_3_6
from tests.conformance.api.targets import ETCD, MINIET, Target, running
from tests.support.binaries import find_binary
from tests.support.served import wait_until

LEASES = (0x30, 0x20, 0x10)
"""Ids that fall, so that the order of ids is not the order of arrival."""


class Contender:
    """Calls of the lock and election services."""

    def __init__(self, server: Target) -> None:
        self.server = server

    def begin(self, path: str, response_type: Any, request: Any) -> Any:
        """Start a call; return its future."""
        return self.server.unary(path, response_type).future(request, timeout=20)

    def lock(self, name: bytes, lease: int = 0) -> Any:
        """Ask for a lock; the future has the LockResponse."""
        request = lock.LockRequest(name=name, lease=lease)
        return self.begin("/v3lockpb.Lock/Lock", lock.LockResponse, request)

    def unlock(self, key: bytes) -> Any:
        """Delete the key of a lock."""
        request = lock.UnlockRequest(key=key)
        path = "/v3lockpb.Lock/Unlock"
        return self.begin(path, lock.UnlockResponse, request).result()

    def campaign(self, name: bytes, lease: int, value: bytes) -> Any:
        """Run for leader; the future has the CampaignResponse."""
        request = election.CampaignRequest(name=name, lease=lease, value=value)
        path = "/v3electionpb.Election/Campaign"
        return self.begin(path, election.CampaignResponse, request)

    def leader(self, name: bytes) -> Any:
        """Ask who leads."""
        request = election.LeaderRequest(name=name)
        path = "/v3electionpb.Election/Leader"
        return self.begin(path, election.LeaderResponse, request).result()

    def proclaim(self, leader: Any, value: bytes) -> Any:
        """Change the value of a leader."""
        request = election.ProclaimRequest(leader=leader, value=value)
        path = "/v3electionpb.Election/Proclaim"
        return self.begin(path, election.ProclaimResponse, request).result()

    def resign(self, leader: Any) -> Any:
        """Give up leading."""
        request = election.ResignRequest(leader=leader)
        path = "/v3electionpb.Election/Resign"
        return self.begin(path, election.ResignResponse, request).result()

    def observe(self, name: bytes) -> Any:
        """Follow an election; iterate the call for LeaderResponses."""
        call = self.server.channel.unary_stream(
            "/v3electionpb.Election/Observe",
            request_serializer=election.LeaderRequest.SerializeToString,
            response_deserializer=election.LeaderResponse.FromString,
        )
        return call(election.LeaderRequest(name=name), timeout=20)

    def keys(self, name: bytes) -> list[bytes]:
        """Return the keys of all contenders, oldest first."""
        pairs = self.server.range(name + b"/", name + b"0", sort_target="CREATE").kvs
        return [pair.key for pair in sorted(pairs, key=lambda kv: kv.create_revision)]

    def wait_keys(self, name: bytes, *keys: bytes) -> None:
        """Wait until exactly these contenders are in the queue."""
        wait_until(lambda: self.keys(name) == list(keys), "the queue has these keys")


def _refusal(call: Callable[[], Any]) -> tuple[str, str]:
    with pytest.raises(grpc.RpcError) as caught:
        call()
    error: Any = caught.value
    return error.code().name, error.details()


@pytest.fixture(
    scope="module", params=[MINIET, pytest.param(ETCD, marks=NEEDS_ETCD_3_6)]
)
def etcd(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Contender]:
    directory = tmp_path_factory.mktemp("contests")
    binary = find_binary("etcd", "3.6")
    with running(request.param, directory, binary=binary) as server:
        for lease in LEASES:
            server.grant(1000, lease)
        yield Contender(server)


def test_lock_is_granted_in_arrival_order(etcd: Contender) -> None:
    keys = [b"order/%x" % lease for lease in LEASES]
    calls = []
    for count, lease in enumerate(LEASES, 1):
        calls.append(etcd.lock(b"order", lease))
        etcd.wait_keys(b"order", *keys[:count])
    for number, call in enumerate(calls):
        answer = call.result()
        assert answer.key == keys[number]
        assert not any(later.done() for later in calls[number + 1 :])
        etcd.unlock(answer.key)


def test_relocking_with_the_same_lease_succeeds_immediately(etcd: Contender) -> None:
    first = etcd.lock(b"again", LEASES[0]).result()
    second = etcd.lock(b"again", LEASES[0]).result()
    assert first == second


def test_lock_without_a_lease_gets_a_60_second_lease(etcd: Contender) -> None:
    key = etcd.lock(b"").result().key
    assert key.startswith(b"/")
    lease = int(key[1:], 16)
    answer = etcd.server.call("LeaseTimeToLive", ID=lease, keys=True)
    assert (answer.grantedTTL, list(answer.keys)) == (60, [key])


def test_cancelled_lock_waiter_is_removed_from_the_queue(etcd: Contender) -> None:
    first, second, third = (b"leave/%x" % lease for lease in LEASES)
    etcd.lock(b"leave", LEASES[0]).result()
    leaving = etcd.lock(b"leave", LEASES[1])
    etcd.wait_keys(b"leave", first, second)
    waiting = etcd.lock(b"leave", LEASES[2])
    etcd.wait_keys(b"leave", first, second, third)
    leaving.cancel()
    etcd.wait_keys(b"leave", first, third)
    assert not waiting.done()
    etcd.unlock(first)
    assert waiting.result().key == third


def test_revoking_the_holders_lease_grants_the_lock_to_a_waiter(
    etcd: Contender,
) -> None:
    etcd.server.grant(1000, 0x99)
    etcd.lock(b"lease", 0x99).result()
    waiting = etcd.lock(b"lease", LEASES[0])
    etcd.wait_keys(b"lease", b"lease/99", b"lease/30")
    revision = etcd.server.call("LeaseRevoke", ID=0x99).header.revision
    assert waiting.result().header.revision == revision


def test_lock_fails_when_the_waiters_lease_is_revoked(etcd: Contender) -> None:
    etcd.lock(b"late", LEASES[0]).result()
    etcd.server.grant(1000, 0x98)
    waiting = etcd.lock(b"late", 0x98)
    etcd.wait_keys(b"late", b"late/30", b"late/98")
    etcd.server.call("LeaseRevoke", ID=0x98)
    etcd.unlock(b"late/30")
    assert _refusal(waiting.result) == ("UNKNOWN", "mutex: session is expired")


def test_lock_and_election_errors_match_etcd(etcd: Contender) -> None:
    assert _refusal(etcd.lock(b"x", 12345).result) == (
        "UNKNOWN",
        "etcdserver: requested lease not found",
    )
    key = "etcdserver: key is not provided"
    assert _refusal(lambda: etcd.unlock(b"")) == ("UNKNOWN", key)
    missing = '"leader" field must be provided'
    assert _refusal(lambda: etcd.proclaim(None, b"")) == ("UNKNOWN", missing)
    assert _refusal(lambda: etcd.resign(None)) == ("UNKNOWN", missing)
    no_leader = "election: no leader"
    assert _refusal(lambda: etcd.leader(b"nobody")) == ("UNKNOWN", no_leader)


def test_unlock_of_a_free_lock_changes_nothing(etcd: Contender) -> None:
    revision = etcd.server.revision()
    assert etcd.unlock(b"free/1").header.revision == revision


def test_elected_leader_can_proclaim_a_value_and_then_resign(etcd: Contender) -> None:
    won = etcd.campaign(b"vote", LEASES[0], b"one").result()
    leader = won.leader
    assert (leader.name, leader.key, leader.lease) == (b"vote", b"vote/30", LEASES[0])
    assert leader.rev == won.header.revision
    waiting = etcd.campaign(b"vote", LEASES[1], b"two")
    etcd.wait_keys(b"vote", b"vote/30", b"vote/20")
    etcd.proclaim(leader, b"changed")
    found = etcd.leader(b"vote").kv
    assert (found.key, found.value, found.version) == (b"vote/30", b"changed", 2)
    etcd.resign(leader)
    next_leader = waiting.result()
    # The header is that of the put, not that of the end of the wait.
    assert next_leader.header.revision == next_leader.leader.rev
    assert _refusal(lambda: etcd.proclaim(leader, b"")) == (
        "UNKNOWN",
        "election: not leader",
    )
    etcd.resign(leader)  # succeeds again
    assert etcd.leader(b"vote").kv.value == b"two"


def test_campaign_of_the_leader_replaces_its_value(etcd: Contender) -> None:
    first = etcd.campaign(b"twice", LEASES[0], b"one").result()
    second = etcd.campaign(b"twice", LEASES[0], b"two").result()
    assert second.leader == first.leader
    assert etcd.leader(b"twice").kv.value == b"two"


def test_cancelled_campaign_deletes_the_candidate_key(etcd: Contender) -> None:
    etcd.campaign(b"quit", LEASES[0], b"").result()
    leaving = etcd.campaign(b"quit", LEASES[1], b"")
    etcd.wait_keys(b"quit", b"quit/30", b"quit/20")
    leaving.cancel()
    etcd.wait_keys(b"quit", b"quit/30")


def test_observer_sees_each_leader_and_its_last_value(etcd: Contender) -> None:
    observer = etcd.observe(b"seen")
    first = etcd.campaign(b"seen", LEASES[0], b"one").result()
    answer = next(observer)
    assert (answer.kv.value, answer.header.revision) == (b"one", first.leader.rev)
    changed = etcd.proclaim(first.leader, b"two").header.revision
    answer = next(observer)
    assert (answer.kv.value, answer.header.revision) == (b"two", changed)
    etcd.resign(first.leader)
    etcd.campaign(b"seen", LEASES[1], b"three").result()
    assert next(observer).kv.value == b"three"
    observer.cancel()
