"""`Contest`: the queue of clients that contend for a lock or an election.

Each contender has the key `NAME/LEASE`, with the lease of its session in hexadecimal.
The key with the lowest create revision wins. Every other contender watches the key just
before its own, so deleting a key wakes only one contender:

    jobs/694d7a1b   created at 12   owner
    jobs/694d7a02   created at 15   watches jobs/694d7a1b
    jobs/694d7a90   created at 19   watches jobs/694d7a02

`etcdctl lock` and Go clients write the same keys directly, so they share the queue with
clients of the Lock and Election services.

Source: etcd v3.6.14 client/v3/concurrency/key.go, session.go.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from miniet.mvcc import CompactedError
from miniet.pb import kv_pb2, rpc_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Call
from miniet.server.rpc.rpc_errors import STATUSES, CallError, Code

_SESSION_TTL_S = 60


class Contest:
    """Reads, writes and watches the keys of a lock's or an election's contenders."""

    def __init__(self, client: LocalClient) -> None:
        self._client = client

    async def session(self, call: Call, lease: int) -> int:
        """Return `lease`, or a new lease of 60 seconds if it is 0.

        As in etcd, the server does not renew the lease: the client must.
        """
        if lease:
            return lease
        request = rpc_pb2.LeaseGrantRequest(TTL=_SESSION_TTL_S)
        path = "/etcdserverpb.Lease/LeaseGrant"
        return int((await self._client.call(call, path, request)).ID)

    async def txn(self, call: Call, request: rpc_pb2.TxnRequest) -> Any:
        """Run a txn and return its TxnResponse."""
        return await self._client.call(call, "/etcdserverpb.KV/Txn", request)

    async def range(self, call: Call, request: rpc_pb2.RangeRequest) -> Any:
        """Read keys and return the RangeResponse."""
        return await self._client.call(call, "/etcdserverpb.KV/Range", request)

    async def changes(
        self, call: Call, key: bytes, start_revision: int, range_end: bytes = b""
    ) -> AsyncGenerator[Any]:
        """Watch a key or a range; yield each WatchResponse that has events.

        Raises:
            CallError: the watcher was canceled, for example by a compaction.
        """
        create = rpc_pb2.WatchCreateRequest(
            key=key, range_end=range_end, start_revision=start_revision
        )
        request = rpc_pb2.WatchRequest(create_request=create)
        path = "/etcdserverpb.Watch/Watch"
        async with aclosing(self._client.stream(call, path, request)) as responses:
            async for response in responses:
                if response.compact_revision:
                    text = STATUSES[CompactedError].message
                    raise CallError(Code.UNKNOWN, text)
                if response.canceled:
                    raise CallError(Code.UNKNOWN, response.cancel_reason)
                if response.events:
                    yield response

    async def wait_turn(self, call: Call, prefix: bytes, created: int) -> None:
        """Wait until no key under `prefix` has a create revision below `created`.

        Raises:
            CallError: a read or a watch failed.
        """
        previous = rpc_pb2.RangeRequest(
            key=prefix,
            range_end=range_end(prefix),
            limit=1,
            sort_target=rpc_pb2.RangeRequest.CREATE,
            sort_order=rpc_pb2.RangeRequest.DESCEND,
            max_create_revision=created - 1,
        )
        while (found := await self.range(call, previous)).kvs:
            await self._wait_deleted(call, found.kvs[0].key, found.header.revision)

    async def _wait_deleted(self, call: Call, key: bytes, revision: int) -> None:
        async with aclosing(self.changes(call, key, revision)) as responses:
            async for response in responses:
                if any(event.type == kv_pb2.Event.DELETE for event in response.events):
                    return
        raise CallError(Code.UNKNOWN, "lost watcher waiting for delete")


def contender_key(prefix: bytes, lease: int) -> bytes:
    """Return the key of the contender with this lease."""
    return prefix + f"{lease:x}".encode()


def range_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix that ends with `/`."""
    return prefix[:-1] + b"0"


def oldest(prefix: bytes) -> rpc_pb2.RangeRequest:
    """Build the range request for the oldest key: the lock's owner or the leader."""
    return rpc_pb2.RangeRequest(
        key=prefix,
        range_end=range_end(prefix),
        limit=1,
        sort_target=rpc_pb2.RangeRequest.CREATE,
        sort_order=rpc_pb2.RangeRequest.ASCEND,
    )


def created_at(key: bytes, revision: int) -> rpc_pb2.Compare:
    """Build the comparison "`key` was created at `revision`"; 0 means it is absent."""
    return rpc_pb2.Compare(
        key=key, target=rpc_pb2.Compare.CREATE, create_revision=revision
    )
