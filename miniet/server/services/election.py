"""The service `v3electionpb.Election`.

Source: etcd v3.6.14 client/v3/concurrency/election.go.
"""

import asyncio
from contextlib import aclosing
from typing import Any

from miniet.pb import kv_pb2, rpc_pb2, v3election_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming, unary
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.services.contest import (
    Contest,
    contender_key,
    created_at,
    oldest,
    range_end,
)

LeaderKey = v3election_pb2.LeaderKey
Observer = Stream[v3election_pb2.LeaderRequest, v3election_pb2.LeaderResponse]


class ElectionService:
    """Elects a leader among clients, and reports the leader to observers."""

    def __init__(self, client: LocalClient) -> None:
        self._contest = Contest(client)

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        return [
            unary(
                "/v3electionpb.Election/Campaign",
                Unchecked.BY_REQUEST,
                self.campaign,
                is_endless=True,
            ),
            unary(
                "/v3electionpb.Election/Proclaim", Unchecked.BY_REQUEST, self.proclaim
            ),
            unary("/v3electionpb.Election/Leader", Unchecked.BY_REQUEST, self.leader),
            streaming(
                "/v3electionpb.Election/Observe", Unchecked.BY_REQUEST, self.observe
            ),
            unary("/v3electionpb.Election/Resign", Unchecked.BY_REQUEST, self.resign),
        ]

    async def campaign(
        self, call: Call, request: v3election_pb2.CampaignRequest
    ) -> v3election_pb2.CampaignResponse:
        """Wait until elected; resign if the client cancels the call."""
        prefix = request.name + b"/"
        lease = await self._contest.session(call, request.lease)
        key = contender_key(prefix, lease)
        put = rpc_pb2.PutRequest(key=key, value=request.value, lease=lease)
        own = rpc_pb2.RangeRequest(key=key)
        begun = await self._contest.txn(
            call,
            rpc_pb2.TxnRequest(
                compare=[created_at(key, 0)],
                success=[rpc_pb2.RequestOp(request_put=put)],
                failure=[rpc_pb2.RequestOp(request_range=own)],
            ),
        )
        leader = LeaderKey(
            name=request.name, key=key, rev=begun.header.revision, lease=lease
        )
        if not begun.succeeded:
            found = begun.responses[0].response_range.kvs[0]
            leader.rev = found.create_revision
            if found.value != request.value:
                await self._replace_value(call, leader, request.value)
        try:
            await self._contest.wait_turn(call, prefix, leader.rev)
        # Resign only on cancellation; after any other error, etcd keeps the key.
        except asyncio.CancelledError:
            await self._resign(call, leader)
            raise
        # As in etcd, the header is from before the wait.
        return v3election_pb2.CampaignResponse(header=begun.header, leader=leader)

    async def proclaim(
        self, call: Call, request: v3election_pb2.ProclaimRequest
    ) -> v3election_pb2.ProclaimResponse:
        """Replace the leader's value."""
        leader = await self._checked(call, request)
        header = await self._proclaim(call, leader, request.value)
        return v3election_pb2.ProclaimResponse(header=header)

    async def leader(
        self, call: Call, request: v3election_pb2.LeaderRequest
    ) -> v3election_pb2.LeaderResponse:
        """Return the key and value of the leader."""
        found = await self._contest.range(call, oldest(request.name + b"/"))
        if not found.kvs:
            raise CallError(Code.UNKNOWN, "election: no leader")
        return v3election_pb2.LeaderResponse(header=found.header, kv=found.kvs[0])

    async def resign(
        self, call: Call, request: v3election_pb2.ResignRequest
    ) -> v3election_pb2.ResignResponse:
        """Delete the leader's key; succeed even if it is no longer the leader."""
        leader = await self._checked(call, request)
        header = await self._resign(call, leader)
        return v3election_pb2.ResignResponse(header=header)

    async def observe(self, stream: Observer) -> None:
        """Send the current leader, then each change of the leader or its value.

        Values that change in quick succession may be skipped. As in etcd, if a read or
        a watch fails, the stream ends without an error.
        """
        request = await stream.receive()
        if request is None:
            return
        try:
            while True:
                await self._observe_one(stream, request.name + b"/")
        except CallError:
            return

    async def _observe_one(self, stream: Observer, prefix: bytes) -> None:
        """Wait for a leader, and send its values until its key is deleted."""
        found = await self._contest.range(stream, oldest(prefix))
        header = found.header
        kv = found.kvs[0] if found.kvs else None
        if kv is None:
            kv = await self._first_put(stream, prefix, header.revision)
            header.revision = kv.mod_revision
        await stream.send(v3election_pb2.LeaderResponse(header=header, kv=kv))
        changes = self._contest.changes(stream, kv.key, header.revision + 1)
        async with aclosing(changes) as responses:
            async for response in responses:
                for event in response.events:
                    if event.type == kv_pb2.Event.DELETE:
                        return
                    await stream.send(
                        v3election_pb2.LeaderResponse(
                            header=response.header, kv=event.kv
                        )
                    )

    async def _first_put(self, call: Call, prefix: bytes, revision: int) -> Any:
        """Wait for a put under `prefix`, and return its key-value pair."""
        changes = self._contest.changes(call, prefix, revision, range_end(prefix))
        async with aclosing(changes) as responses:
            async for response in responses:
                for event in response.events:
                    if event.type == kv_pb2.Event.PUT:
                        return event.kv
        raise CallError(Code.UNKNOWN, "lost watcher waiting for a leader")

    async def _checked(
        self,
        call: Call,
        request: v3election_pb2.ProclaimRequest | v3election_pb2.ResignRequest,
    ) -> LeaderKey:
        """Return a request's leader key, granting it a lease if it has none."""
        if not request.HasField("leader"):
            raise CallError(Code.UNKNOWN, '"leader" field must be provided')
        request.leader.lease = await self._contest.session(call, request.leader.lease)
        return request.leader

    async def _replace_value(self, call: Call, leader: LeaderKey, value: bytes) -> None:
        """Change the value of a contender; if that fails, resign."""
        try:
            await self._proclaim(call, leader, value)
        except CallError:
            await self._resign(call, leader)
            raise

    async def _proclaim(
        self, call: Call, leader: LeaderKey, value: bytes
    ) -> rpc_pb2.ResponseHeader:
        put = rpc_pb2.PutRequest(key=leader.key, value=value, lease=leader.lease)
        return await self._if_leading(
            call, leader, rpc_pb2.RequestOp(request_put=put), must_lead=True
        )

    async def _resign(self, call: Call, leader: LeaderKey) -> rpc_pb2.ResponseHeader:
        delete = rpc_pb2.DeleteRangeRequest(key=leader.key)
        operation = rpc_pb2.RequestOp(request_delete_range=delete)
        return await self._if_leading(call, leader, operation, must_lead=False)

    async def _if_leading(
        self,
        call: Call,
        leader: LeaderKey,
        operation: rpc_pb2.RequestOp,
        *,
        must_lead: bool,
    ) -> rpc_pb2.ResponseHeader:
        """Run `operation` only if the leader's key was not deleted or re-created."""
        done = await self._contest.txn(
            call,
            rpc_pb2.TxnRequest(
                compare=[created_at(leader.key, leader.rev)], success=[operation]
            ),
        )
        if must_lead and not done.succeeded:
            raise CallError(Code.UNKNOWN, "election: not leader")
        header: rpc_pb2.ResponseHeader = done.header
        return header
