"""The service `etcdserverpb.Lease`.

A leader can be replaced without knowing it, for example while its disk hangs. So the
response to a renewal or a `LeaseTimeToLive`, including "not found", waits until a
quorum has confirmed the leader; see `engine.leader_checks`. A single voter needs no
confirmation.

Followers forward these two requests to the leader over up to 64 reused connections, and
retry them when the leader changes. A former leader also forwards them, even while its
disk still hangs.

If a lease is unknown or its revocation is committed, its renewal also waits until the
queued entries are applied. That delays later responses on the same stream.

As in etcd, `LeaseLeases` reads the local state of the member that receives the request.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from miniet.auth import Identity
from miniet.common.protowire import varint
from miniet.common.steps import Steps, drain, sort_steps
from miniet.engine.quota import LEASE_GRANT_COST_BYTES
from miniet.engine.requests import LeaseRevokeRequest, RequestKind
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming, unary
from miniet.server.rpc.pipelining import respond_concurrently
from miniet.server.rpc.recorders import Durations
from miniet.server.services.convert import FIELD_2
from miniet.server.services.large_responses import append_repeated_steps
from miniet.server.services.service import Service

_RENEWALS_MAX: Final = 256
"""The maximum number of concurrent renewals on one stream."""

# Tags of `LeaseStatus.ID` and `LeaseTimeToLiveResponse.keys`.
_ID: Final = b"\x08"
_KEYS: Final = b"\x2a"

_CheckKey = Callable[[Identity | None, bytes], None]


class LeaseService(Service):
    """Grants, revokes, renews and lists leases."""

    def __init__(
        self, driver: Driver, durations: Durations, leader_calls: LeaderCalls
    ) -> None:
        super().__init__(driver)
        self._leader_calls = leader_calls
        self._durations = durations

    def methods(self) -> list[Method]:
        """Return the gRPC methods of this service."""
        user = self._callers.only("user" if self._release.guards_leases else "anyone")
        return [
            unary("/etcdserverpb.Lease/LeaseGrant", Unchecked.BY_REQUEST, self.grant),
            unary("/etcdserverpb.Lease/LeaseRevoke", user, self.revoke),
            unary(
                "/etcdserverpb.Lease/LeaseTimeToLive",
                user,
                self.time_to_live,
                encode=bytes,
            ),
            unary("/etcdserverpb.Lease/LeaseLeases", user, self.leases, encode=bytes),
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
        if self._release.guards_leases:
            self._callers.check_user(call)
        else:
            self._callers.identity(call)  # a token is optional, but must be valid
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
        body, record = request.SerializeToString(), LeaseRevokeRequest(request.ID)
        identity = await self._check_write(call, RequestKind.LEASE_REVOKE, body, record)
        result = await self._driver.propose(
            RequestKind.LEASE_REVOKE, body, identity=identity
        )
        return rpc_pb2.LeaseRevokeResponse(header=self._header(result.revision))

    async def time_to_live(
        self, call: Call, request: rpc_pb2.LeaseTimeToLiveRequest
    ) -> bytes:
        """Return the remaining time of a lease; -1 if the lease does not exist."""
        is_guarded = request.keys and self._release.guards_lease_keys
        if is_guarded:
            self._callers.check_user(call)
        found = await self._leader_calls.time_to_live(request.ID, request.keys)
        answer = rpc_pb2.LeaseTimeToLiveResponse(
            header=self._header(), ID=request.ID, TTL=-1
        )
        keys: list[bytes] = []
        if found is not None:
            answer.TTL, answer.grantedTTL, keys = found
        head: bytes = answer.SerializeToString()
        if not keys:
            return head
        if is_guarded:
            # Check read permission on the keys that the leader returned. This member's
            # own list of the lease's keys may be out of date.
            access, identity = self._engine.access, self._callers.check_user(call)
            if not access.is_root(identity):
                await self._driver.run(_check_steps(access.check_read, identity, keys))
        keys = await self._driver.run(sort_steps(keys))
        return await self._driver.run(append_repeated_steps([head], _KEYS, keys))

    async def leases(self, call: Call, request: rpc_pb2.LeaseLeasesRequest) -> bytes:
        """List all leases, soonest to expire first; as in etcd, from local state."""
        return await self._driver.read(lambda _: self._leases_steps(call))

    def _leases_steps(self, call: Call) -> Steps[bytes]:
        access, is_guarded = self._engine.access, self._release.guards_leases
        identity = self._callers.check_user(call) if is_guarded else None
        checks_keys = is_guarded and not access.is_root(identity)
        head = rpc_pb2.LeaseLeasesResponse(header=self._header()).SerializeToString()
        statuses: list[bytes] = []
        leases = yield from self._engine.lessor.leases_steps()
        for batch in drain(leases):
            statuses += [_ID + varint(lease.id) for lease in batch]
            yield len(batch)
            if checks_keys:
                for lease in batch:
                    yield from _check_steps(
                        access.check_read, identity, lease.copy_keys()
                    )
        return (yield from append_repeated_steps([head], FIELD_2, statuses))

    async def keep_alive(
        self,
        stream: Stream[rpc_pb2.LeaseKeepAliveRequest, rpc_pb2.LeaseKeepAliveResponse],
    ) -> None:
        """Renew each requested lease, in order; respond with TTL 0 if it is gone."""
        if self._leader_calls.network is not None:
            # Each renewal waits for a round of heartbeats; concurrent ones share it.
            renew = partial(self._renew, stream)
            await respond_concurrently(stream, renew, _RENEWALS_MAX)
            return
        while (request := await stream.receive()) is not None:
            await stream.send(await self._renew(stream, request))

    async def _renew(
        self, call: Call, request: rpc_pb2.LeaseKeepAliveRequest
    ) -> rpc_pb2.LeaseKeepAliveResponse:
        # Make the header before the renewal: a success must not show a revision at
        # which the lease is already gone.
        header = self._header()
        if self._auth.is_enabled and self._release.guards_leases:
            access, identity = self._engine.access, self._callers.check_user(call)
            lease = self._engine.lessor.lookup(request.ID)
            if lease is not None and not access.is_root(identity):
                steps = _check_steps(access.check_write, identity, lease.copy_keys())
                await self._driver.run(steps)
        ttl_s = await self._leader_calls.renew(request.ID)
        return rpc_pb2.LeaseKeepAliveResponse(header=header, ID=request.ID, TTL=ttl_s)


def _check_steps(
    check: _CheckKey, identity: Identity | None, keys: list[bytes]
) -> Steps[None]:
    for key in keys:
        check(identity, key)
        yield 1
