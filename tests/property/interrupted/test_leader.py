"""A leader completes its work despite a fault in any round of raft messages.

Only the first leader does periodic work, and it regains leadership after the fault.
Otherwise a new leader would do the work, and hide any bad state in the first leader.

Each work function sets up its work and returns a callback, which the test calls after
each tick. The callback describes what is still unfinished, and retries as a client
would.
"""

from itertools import count

import pytest

from miniet.engine.compactor import PeriodicCompactor, RevisionCompactor
from miniet.engine.conf_changes import update_of_member
from miniet.engine.lease_expiry import REVOKES_IN_FLIGHT_MAX
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.raft import MessageType
from miniet.releases import release_of
from tests.property.reports import describe_error
from tests.support.engine_cluster import EngineCluster
from tests.support.stores import pairs

pytestmark = pytest.mark.extended

TICKS_MAX = 100
TIMEOUT_S = 10
"""Longer than the request timeout."""


class Cluster(EngineCluster):
    """Three engines. `rig` is the member under test.

    Messages whose type is in `lost` are dropped.
    """

    def __init__(self, compactor):
        self._compactor, self.lost = compactor, ()
        super().__init__(release=release_of("3.6"))
        self.own_id = self.serve().leader_id
        self.other_id = self.own_id % 3 + 1

    def add(self, new):
        self._config["compactor"] = self._compactor and self._compactor(self.clock)
        return super().add(new)

    def _deliver(self, message, database):
        if message.type not in self.lost:
            super()._deliver(message, database)

    @property
    def rig(self):
        return self.rigs[self.own_id]

    @property
    def engine(self):
        return self.rig.engine

    def propose(self, kind, request):
        return self.ask(lambda: self.rig.ask(kind, request))

    def run_timers(self, after_s):
        self.clock.advance(after_s)
        self.engine.step_leases()
        self.engine.step_auto_compaction()

    def time_out(self):
        self.tick()
        self.clock.advance(TIMEOUT_S)
        self.tick()

    def elect(self, member_id):
        for _ in range(TICKS_MAX):
            if (leader_id := self.leader_id) == member_id:
                return
            if leader_id:
                self.rigs[leader_id].engine.peers.transfer_leader(member_id)
            self.tick()
        raise AssertionError(f"Leadership cannot be transferred to member {member_id}.")


# ---- kinds of work


def lease_expiry(cluster):
    total = 2 * REVOKES_IN_FLIGHT_MAX + 1
    for n in range(1, total + 1):
        cluster.rig.ask(RequestKind.LEASE_GRANT, rpc_pb2.LeaseGrantRequest(ID=n, TTL=5))
        cluster.rig.ask(RequestKind.PUT, rpc_pb2.PutRequest(key=b"%d" % n, lease=n))
    cluster.tick()

    def undone():
        cluster.run_timers(TIMEOUT_S)
        if left := sorted(lease.id for lease in cluster.engine.lessor.leases()):
            return f"{len(left)} of {total} expired leases are not revoked: IDs {left}"
        keys = pairs(cluster.engine.store)
        return keys and f"{len(keys)} keys of revoked leases still exist"

    return undone


def periodic_compaction(cluster):
    for _ in range(3):
        last = cluster.propose(RequestKind.PUT, rpc_pb2.PutRequest(key=b"k")).revision
    cluster.engine.compactor.record(last)

    def undone():
        cluster.run_timers(301)
        found = cluster.engine.store.compact_revision
        return found < last - 1 and (
            f"automatic compaction has not reached revision {last - 1}; "
            f"the compaction revision is {found}"
        )

    return undone


def revision_compaction(cluster):
    return periodic_compaction(cluster)


def member_update(cluster):
    urls = (f"http://moved:{cluster.engine.applied_index}",)  # never dialed

    def send():
        engine, responses = cluster.engine, []
        change = update_of_member(engine.request_ids.next(), cluster.other_id, urls)
        engine.propose_conf_change(change, responses.append)
        return responses

    retry = _client(cluster, send)

    def undone():
        found = cluster.engine.membership.get(cluster.other_id).peer_urls
        return retry() or (found != urls and f"the peer URLs are still {found}")

    return undone


def linearizable_read(cluster):
    return _client(cluster, lambda: cluster.rig.read())


def leadership_check(cluster):
    def send():
        responses = []
        cluster.engine.confirm_leadership(responses.append)
        return responses

    return _client(cluster, send)


def _client(cluster, send):
    """Send a request, and send it again after an error or a restart."""
    rig, responses = cluster.rig, send()

    def undone():
        nonlocal rig, responses
        cluster.clock.advance(1)
        if not responses and rig is cluster.rig:
            return "the request has neither a response nor a timeout"
        if responses and not isinstance(responses[0], RequestError):
            return None
        problem = f"each retry of the request fails: {responses}"
        rig, responses = cluster.rig, send()
        return problem

    return undone


COMPACTORS = {
    periodic_compaction: lambda clock: PeriodicCompactor(clock, 300),
    revision_compaction: lambda clock: RevisionCompactor(clock, 1),
}


# ---- faults; the report quotes their docstrings


def alarm(cluster):
    """A CORRUPT alarm makes the leader's proposals fail, and is then disarmed."""
    for action in (AlarmAction.ACTIVATE, AlarmAction.DEACTIVATE):
        request = rpc_pb2.AlarmRequest(
            action=action, memberID=cluster.own_id, alarm=AlarmType.CORRUPT
        )
        cluster.propose(RequestKind.ALARM, request)


def timeout(cluster):
    """Messages are lost until the leader's requests time out."""
    cluster.cut_off = {cluster.own_id}
    cluster.time_out()
    cluster.cut_off = set()


def failed_transfer(cluster):
    """Raft drops proposals during a leadership transfer, which then times out."""
    cluster.lost = (MessageType.TIMEOUT_NOW,)
    cluster.engine.peers.transfer_leader(cluster.other_id)
    cluster.run_until(lambda: not cluster.engine.raft_status().transferee)
    cluster.lost = ()


def partition(cluster):
    """The leader is partitioned and replaced; it then regains leadership."""
    cluster.cut_off = {cluster.own_id}
    cluster.run_until(lambda: cluster.leader_id not in (0, cluster.own_id))
    cluster.cut_off = set()


def power_failure(cluster):
    """The leader loses power, restarts and regains leadership."""
    cluster.stop(cluster.own_id)
    cluster.restart(cluster.own_id)


FAULTS = (alarm, timeout, failed_transfer, partition, power_failure)


# ---- the law


def _finish(cluster, undone):
    began_s = cluster.clock.monotonic_s()
    for _ in range(TICKS_MAX):
        cluster.tick()
        pending = cluster.engine.statistics().proposals_pending
        if not (
            problem := undone() or (pending and f"{pending} proposals are pending")
        ):
            return
    waited_s = cluster.clock.monotonic_s() - began_s
    raise AssertionError(f"After {waited_s:.0f} s of simulated time, {problem}.")


@pytest.mark.parametrize(
    "work",
    [lease_expiry, *COMPACTORS, member_update, linearizable_read, leadership_check],
)
def test_leader_finishes_interrupted_operation_and_can_repeat_it(work):
    for fault in FAULTS:
        for rounds in count():
            cluster = Cluster(COMPACTORS.get(work))
            undone = work(cluster)
            assert undone(), "the work ends before it can be interrupted"
            if not all(cluster._turn() for _ in range(rounds)):
                break
            if report := _interrupt(cluster, work, undone, fault):
                name = work.__name__.replace("_", " ")
                title = f"The leader does not recover if a {name} is interrupted."
                when = f"After {rounds} rounds of raft messages:"
                pytest.fail(f"{title}\n{when}\n{report}", pytrace=False)


def _interrupt(cluster, work, undone, fault):
    """Inject the fault. Return a failure report, or None if the leader recovers."""
    story = [fault.__doc__]
    try:
        fault(cluster)
        cluster.elect(cluster.own_id)
        story.append("The cluster is healthy again. Wait for the work to finish.")
        _finish(cluster, undone)
        story.append("Do the same work again.")
        _finish(cluster, work(cluster))
        story.append("Check that all members have the same state.")
        cluster.settle()
    except AssertionError as error:
        actions = [f"  {number}. {line}" for number, line in enumerate(story, 1)]
        return "\n".join([*actions, "", str(error) or describe_error(error)])
    return None
