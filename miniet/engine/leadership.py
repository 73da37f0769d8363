"""`Leadership`: tracks the current leader, and chooses the error for a timeout."""

from miniet.clock import Clock
from miniet.engine.config import EngineConfig
from miniet.engine.errors import (
    ConnectionLostTimeoutError,
    LeaderFailedTimeoutError,
    RequestTimeoutError,
)
from miniet.engine.quorum_checks import QuorumChecks
from miniet.errors import RequestError
from miniet.raft import NO_NODE, SoftState, StateType


class Leadership:
    """Tracks raft's soft state.

    leader_id: the leader's member ID, or 0 if it is unknown.
    is_leader: whether this member is the leader.
    changes_total: the number of leader changes that this member has seen.
    """

    def __init__(
        self, config: EngineConfig, clock: Clock, checks: QuorumChecks
    ) -> None:
        self.leader_id = NO_NODE
        self.is_leader = False
        self.changes_total = 0
        self._election_timeout_s = config.election_timeout_s
        self._clock = clock
        self._checks = checks
        # When this member last became leader, by the monotonic clock.
        self._elected_s: float | None = None

    def update(self, state: SoftState) -> bool:
        """Record a new soft state, and return whether the leader is a new one."""
        is_new = state.lead not in (NO_NODE, self.leader_id)
        self.leader_id = state.lead
        leads = state.state == StateType.LEADER
        if leads and not self.is_leader:
            self._elected_s = self._clock.monotonic_s()
        self.is_leader = leads
        self.changes_total += is_new
        return is_new

    def timeout_error(self, begun_s: float) -> RequestError:
        """Return the most specific timeout error for a request sent at `begun_s`.

        Source: etcd v3.6.14 server/etcdserver/server.go, parseProposeCtxErr.
        """
        elected_s = self._elected_s
        if elected_s is not None:
            lost_s = elected_s - 2 * self._election_timeout_s
            if lost_s < begun_s < elected_s:
                return LeaderFailedTimeoutError()
        if self.is_leader:
            is_connected = self._checks.has_quorum_since(begun_s)
        elif self.leader_id:
            is_connected = self._checks.is_connected_since(self.leader_id, begun_s)
        else:
            is_connected = True
        return RequestTimeoutError() if is_connected else ConnectionLostTimeoutError()
