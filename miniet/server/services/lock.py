"""The service `v3lockpb.Lock`.

Source: etcd v3.6.14 client/v3/concurrency/mutex.go.
"""

from miniet.pb import rpc_pb2, v3lock_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Call, Method, Unchecked, unary
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.services.contest import (
    Contest,
    contender_key,
    created_at,
    oldest,
)


class LockService:
    """Locks and unlocks names; a lock is held as long as its key exists."""

    def __init__(self, client: LocalClient) -> None:
        self._client = client
        self._contest = Contest(client)

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        return [
            unary(
                "/v3lockpb.Lock/Lock", Unchecked.BY_REQUEST, self.lock, is_endless=True
            ),
            unary("/v3lockpb.Lock/Unlock", Unchecked.BY_REQUEST, self.unlock),
        ]

    async def lock(
        self, call: Call, request: v3lock_pb2.LockRequest
    ) -> v3lock_pb2.LockResponse:
        """Wait for the lock; if the client cancels, delete its key from the queue."""
        contest, prefix = self._contest, request.name + b"/"
        lease = await contest.session(call, request.lease)
        key = contender_key(prefix, lease)
        own, owner = rpc_pb2.RangeRequest(key=key), oldest(prefix)
        put = rpc_pb2.PutRequest(key=key, lease=lease)
        begun = await contest.txn(
            call,
            rpc_pb2.TxnRequest(
                compare=[created_at(key, 0)],
                success=[
                    rpc_pb2.RequestOp(request_put=put),
                    rpc_pb2.RequestOp(request_range=owner),
                ],
                failure=[
                    rpc_pb2.RequestOp(request_range=own),
                    rpc_pb2.RequestOp(request_range=owner),
                ],
            ),
        )
        created = begun.header.revision
        if not begun.succeeded:
            created = begun.responses[0].response_range.kvs[0].create_revision
        owners = begun.responses[1].response_range.kvs
        if not owners or owners[0].create_revision == created:
            return v3lock_pb2.LockResponse(header=begun.header, key=key)
        try:
            await contest.wait_turn(call, prefix, created)
            held = await contest.range(call, own)
        except BaseException:  # includes client disconnects and server shutdown
            await self._delete(call, key)
            raise
        if not held.kvs:
            raise CallError(Code.UNKNOWN, "mutex: session is expired")
        return v3lock_pb2.LockResponse(header=held.header, key=key)

    async def unlock(
        self, call: Call, request: v3lock_pb2.UnlockRequest
    ) -> v3lock_pb2.UnlockResponse:
        """Delete a lock's key; as in etcd, the caller need not be the owner."""
        header = await self._delete(call, request.key)
        return v3lock_pb2.UnlockResponse(header=header)

    async def _delete(self, call: Call, key: bytes) -> rpc_pb2.ResponseHeader:
        request = rpc_pb2.DeleteRangeRequest(key=key)
        path = "/etcdserverpb.KV/DeleteRange"
        header: rpc_pb2.ResponseHeader = (
            await self._client.call(call, path, request)
        ).header
        return header
