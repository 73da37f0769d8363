"""The service `etcdserverpb.Lease`."""

from miniet.engine.quota import LEASE_GRANT_COST_BYTES
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming, unary
from miniet.server.rpc.recorders import Durations
from miniet.server.services.service import Service


class LeaseService(Service):
    """Grants, revokes, renews and lists leases."""

    def __init__(
        self, driver: Driver, durations: Durations, leader_calls: LeaderCalls
    ) -> None:
        super().__init__(driver)
        self._leader_calls = leader_calls
        self._durations = durations

    def methods(self) -> list[Method]:
        """Return the rows of this service."""
        user = self._callers.check_user
        return [
            unary("/etcdserverpb.Lease/LeaseGrant", Unchecked.BY_REQUEST, self.grant),
            unary("/etcdserverpb.Lease/LeaseRevoke", user, self.revoke),
            unary("/etcdserverpb.Lease/LeaseTimeToLive", user, self.time_to_live),
            unary("/etcdserverpb.Lease/LeaseLeases", user, self.leases),
            streaming(
                "/etcdserverpb.Lease/LeaseKeepAlive",
                Unchecked.BY_REQUEST,
                self.keep_alive,
            ),
        ]

    async def grant(
        self, call: Call, request: rpc_pb2.LeaseGrantRequest
    ) -> rpc_pb2.LeaseGrantResponse:
        """Create a lease; the server chooses the id if the client did not."""
        self._engine.check_quota(LEASE_GRANT_COST_BYTES)
        self._callers.check_user(call)
        if request.ID == 0:
            engine = self._engine
            request.ID = engine.request_ids.next_lease_id(engine.lessor.lookup)
        result = await self._driver.propose(
            RequestKind.LEASE_GRANT, request.SerializeToString()
        )
        self._durations.lease_ttl_s.observe(result.ttl_s)
        return rpc_pb2.LeaseGrantResponse(
            header=self._header(result.revision), ID=result.lease_id, TTL=result.ttl_s
        )

    async def revoke(
        self, call: Call, request: rpc_pb2.LeaseRevokeRequest
    ) -> rpc_pb2.LeaseRevokeResponse:
        """End a lease and delete its keys."""
        identity = self._callers.identity(call)
        result = await self._driver.propose(
            RequestKind.LEASE_REVOKE, request.SerializeToString(), identity=identity
        )
        return rpc_pb2.LeaseRevokeResponse(header=self._header(result.revision))

    async def time_to_live(
        self, call: Call, request: rpc_pb2.LeaseTimeToLiveRequest
    ) -> rpc_pb2.LeaseTimeToLiveResponse:
        """Return the remaining time of a lease; -1 if the lease does not exist."""
        await self._driver.wait_applied()
        identity = self._callers.identity(call)
        if request.keys:
            self._engine.authorization.check_lease_reads(identity, request.ID)
        answer = rpc_pb2.LeaseTimeToLiveResponse(
            header=self._header(), ID=request.ID, TTL=-1
        )
        found = await self._leader_calls.time_to_live(request.ID, request.keys)
        if found is not None:
            remaining_s, granted_s, keys = found
            answer.TTL, answer.grantedTTL = remaining_s, granted_s
            answer.keys.extend(keys)
        return answer

    async def leases(
        self, call: Call, request: rpc_pb2.LeaseLeasesRequest
    ) -> rpc_pb2.LeaseLeasesResponse:
        """List all leases, soonest to expire first."""
        identity = self._callers.identity(call)
        leases = []
        for lease in self._engine.lessor.leases():
            self._engine.authorization.check_lease_reads(identity, lease.id)
            leases.append(rpc_pb2.LeaseStatus(ID=lease.id))
        return rpc_pb2.LeaseLeasesResponse(header=self._header(), leases=leases)

    async def keep_alive(
        self,
        stream: Stream[rpc_pb2.LeaseKeepAliveRequest, rpc_pb2.LeaseKeepAliveResponse],
    ) -> None:
        """Renew the lease of each request, in order; TTL 0: the lease is gone."""
        while (request := await stream.receive()) is not None:
            # Make the header before the renewal: a success must not show a revision at
            # which the lease is already gone.
            header = self._header()
            lease_id = request.ID
            if self._auth.is_enabled:
                identity = self._callers.check_user(stream)
                self._engine.authorization.check_lease_writes(identity, lease_id)
            ttl_s = await self._leader_calls.renew(lease_id)
            await stream.send(
                rpc_pb2.LeaseKeepAliveResponse(header=header, ID=lease_id, TTL=ttl_s)
            )
