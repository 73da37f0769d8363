"""`LeaderCalls`: requests that any member accepts but only the leader can serve.

Lease renewals and learner promotions need the leader's state, so a follower cannot just
propose them. It forwards them to the leader's peer port, and retries until the request
times out.

A leader may have been replaced without knowing it, for example while its disk hangs. So
every response about a lease, including "not found", waits until a quorum has confirmed
the leader.

Source: etcd v3.6.14 server/etcdserver/v3_server.go (LeaseRenew, LeaseTimeToLive),
server/etcdserver/server.go (PromoteMember).
"""

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from miniet.engine import Engine
from miniet.engine.conf_changes import promotion_of_member
from miniet.engine.errors import (
    LearnerNotReadyError,
    MemberNotFoundError,
    MemberNotLearnerError,
    NoLeaderError,
    NotLeaderError,
    RequestTimeoutError,
)
from miniet.lease import NotPrimaryError
from miniet.pb import lease_pb2, rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.member.ports import NO_HEADERS, Answer, Network
from miniet.server.rpc.pipelining import abandon

_PAUSE_S: Final = 0.05

# Plain numbers, so that a single member need not import `http.HTTPStatus`.
_OK, _NOT_FOUND, _REFUSED = 200, 404, 412

PROMOTION_ERRORS: Final = {
    MemberNotFoundError: (_NOT_FOUND, "membership: ID not found"),
    MemberNotLearnerError: (
        _REFUSED,
        "membership: can only promote a learner member",
    ),
    LearnerNotReadyError: (
        _REFUSED,
        "etcdserver: can only promote a learner member which is in sync with leader",
    ),
}
"""The HTTP status and text with which the leader reports each promotion error to a
peer."""


class _AskAgain(Exception):
    """Retry the request: there is no leader, or its response was not final."""


class LeaderCalls:
    """Serves a request locally on the leader, or forwards it to the leader.

    network: None for a member without peers, which is always the leader once it serves.
    """

    def __init__(self, driver: Driver) -> None:
        self.network: Network | None = None
        self._driver = driver
        self._engine: Engine = driver.engine

    async def renew(self, lease_id: int) -> int:
        """Renew a lease; return its TTL in seconds, 0 if the lease does not exist."""
        if self.network is None:
            return await self._renew_locally(lease_id)

        async def ask() -> int:
            if self._engine.serves_leases:
                return await self.renew_here(lease_id)
            body = rpc_pb2.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()
            status, answer = await self._ask_leader("/leases", body)
            if status == _NOT_FOUND:
                return 0
            return rpc_pb2.LeaseKeepAliveResponse.FromString(answer).TTL

        return await self._until_answered(ask)

    async def renew_here(self, lease_id: int) -> int:
        """Renew a lease as the leader of a cluster.

        A leader change cannot lose the renewal. This method waits until a quorum
        confirms the leadership, so any successor is elected after the request arrived.
        A successor resets every lease to its full TTL.

        Raises:
            NotPrimaryError: this member is not, or is no longer, the leader.
        """
        engine = self._engine
        lease = engine.lessor.lookup(lease_id)
        # Renew first, so that the lease does not expire during a slow confirmation.
        ttl_s = await self._renew_locally(lease_id)
        await self._driver.call(engine.confirm_leadership)
        if (
            lease is None
            or lease is not engine.lessor.lookup(lease_id)
            or engine.is_revoke_queued(lease_id)
        ):
            # This lease is unknown, was replaced, or is being revoked. A faster
            # follower may already have acknowledged its grant or revocation, so apply
            # the committed entries and renew again. Other leases skip this wait,
            # because they could expire during it.
            await self._driver.wait_applied()
            return await self._renew_locally(lease_id)
        return ttl_s

    def _renew_locally(self, lease_id: int) -> Awaitable[int]:
        return self._driver.call(partial(self._engine.renew, lease_id))

    async def time_to_live(
        self, lease_id: int, with_keys: bool
    ) -> tuple[int, int, list[bytes]] | None:
        """Return a lease's remaining TTL, granted TTL and unsorted keys, or None."""
        if self.network is None:
            return await self.time_to_live_here(lease_id, with_keys)

        async def ask() -> tuple[int, int, list[bytes]] | None:
            if self._engine.serves_leases:
                return await self.time_to_live_here(lease_id, with_keys)
            wanted = rpc_pb2.LeaseTimeToLiveRequest(ID=lease_id, keys=with_keys)
            request = lease_pb2.LeaseInternalRequest(LeaseTimeToLiveRequest=wanted)
            body = request.SerializeToString()
            status, answer = await self._ask_leader("/leases/internal", body)
            if status == _NOT_FOUND:
                return None
            found = lease_pb2.LeaseInternalResponse.FromString(answer)
            lease = found.LeaseTimeToLiveResponse
            return lease.TTL, lease.grantedTTL, list(lease.keys)

        return await self._until_answered(ask)

    async def time_to_live_here(
        self, lease_id: int, with_keys: bool
    ) -> tuple[int, int, list[bytes]] | None:
        """Return the result of `time_to_live` as leader.

        Raises:
            NotPrimaryError: this member is not, or is no longer, the leader.
        """
        await self._driver.call(self._engine.confirm_leadership)
        await self._driver.wait_applied()
        lessor = self._engine.lessor
        if not lessor.is_primary:
            raise NotPrimaryError
        lease, found = lessor.lookup(lease_id), lessor.time_to_live(lease_id, False)
        if lease is None or found is None or not with_keys:
            return found
        return found[0], found[1], lease.copy_keys()

    async def promote(self, member_id: int, token: str) -> None:
        """Make a learner a voter.

        Args:
            token: the user's auth token, forwarded to the leader; empty if auth is
                disabled.
        Raises:
            MemberNotFoundError, MemberNotLearnerError, LearnerNotReadyError,
            NotEnoughStartedMembersError
        """

        async def ask() -> None:
            try:
                await self.promote_here(member_id)
            except NotLeaderError:
                headers = {"Authorization": token} if token else NO_HEADERS
                path = f"/members/promote/{member_id}"
                finals = (_NOT_FOUND, _REFUSED)
                _, answer = await self._ask_leader(path, b"", headers, finals)
                for error, (_, text) in PROMOTION_ERRORS.items():
                    if answer.startswith(text.encode()):
                        raise error(member_id) from None

        await self._until_answered(ask)

    async def promote_here(self, member_id: int) -> None:
        """Promote a learner as leader; see `promote`.

        Raises:
            NotLeaderError: this member is not the leader.
        """
        engine = self._engine
        if engine.leader_id != engine.config.member.member_id:
            raise NotLeaderError
        member = engine.membership.get(member_id)
        if member is None:
            raise MemberNotFoundError(member_id)
        if not member.is_learner:
            raise MemberNotLearnerError(member_id)
        engine.peers.check_learner(member_id)
        if engine.config.strict_reconfig_check:
            engine.quorum_checks.check_promotion()
        change = promotion_of_member(engine.request_ids.next(), member_id)
        await self._driver.call(partial(engine.propose_conf_change, change))

    async def _ask_leader(
        self,
        path: str,
        body: bytes,
        headers: Mapping[str, str] = NO_HEADERS,
        finals: tuple[int, ...] = (_NOT_FOUND,),
    ) -> Answer:
        """POST to the leader; return the status (OK or in `finals`) and the body."""
        leader_id = self._engine.latest_leader_id
        if self.network is None or leader_id in (
            0,
            self._engine.config.member.member_id,
        ):
            raise _AskAgain
        fetching = self.network.fetch(leader_id, "POST", path, body, headers)
        # Run the request in its own task. `asyncio.timeout` works only inside a task,
        # and gRPC handlers do not run in one.
        task = asyncio.get_running_loop().create_task(fetching)
        try:
            # Poll for a leader change. Waiting on a hung leader would leave no time to
            # try its successor.
            while not (await asyncio.wait([task], timeout=_PAUSE_S))[0]:
                if self._engine.latest_leader_id not in (0, leader_id):
                    raise _AskAgain
            answer = task.result()
        except OSError:
            raise _AskAgain from None
        finally:
            abandon(task)
        if answer[0] not in (_OK, *finals):
            raise _AskAgain
        return answer

    async def _until_answered[Result](
        self, ask: Callable[[], Awaitable[Result]]
    ) -> Result:
        """Retry `ask` until it returns a result.

        Raises:
            NoLeaderError: the request timed out while there was no leader.
            RequestTimeoutError: the leader did not respond in time.
        """
        loop = asyncio.get_running_loop()
        until_s = loop.time() + self._engine.config.request_timeout_s
        while True:
            try:
                return await ask()
            except _AskAgain, NotPrimaryError:
                if loop.time() < until_s:
                    await sleep(_PAUSE_S)
                elif self._engine.latest_leader_id:
                    raise RequestTimeoutError from None
                else:
                    raise NoLeaderError from None
