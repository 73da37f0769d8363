"""A read is checked against the state that it reads, also after a leader's snapshot."""

import asyncio
from types import SimpleNamespace

import pytest

from miniet import AsyncServer
from miniet.auth.errors import PermissionDeniedError
from miniet.pb import rpc_pb2
from miniet.server.rpc.local_calls import LocalStream
from miniet.server.rpc.method import Kind
from tests.support.small_steps import small_steps

ALL = {"key": b"\0", "range_end": b"\0", "serializable": True}
RESTARTED = {
    "KV/Range": rpc_pb2.RangeRequest(**ALL),
    "KV/Txn": rpc_pb2.TxnRequest(success=[{"request_range": ALL}]),
    "KV/RangeStream": rpc_pb2.RangeRequest(**ALL),
    "Maintenance/HashKV": rpc_pb2.HashKVRequest(),
}
DELAYED = RESTARTED | {
    "KV/Range": rpc_pb2.RangeRequest(key=b"1", serializable=True),
    "Maintenance/Hash": rpc_pb2.HashRequest(),
    "Maintenance/Snapshot": rpc_pb2.SnapshotRequest(),
}


async def call(server, path, request, token=""):
    """Run a handler up to its first response."""
    method = server._calls[f"/etcdserverpb.{path}"].method
    caller = SimpleNamespace(metadata={"token": token}, certificate_name="")
    if method.kind is Kind.UNARY:
        return await method.handler(caller, request)

    async def receive():
        return request

    stream = LocalStream(method, caller, receive, lambda results: [b""])
    return await anext(stream.responses())


async def prepare(server):
    """Put keys, enable authentication and return the token of the admin `ann`."""
    puts = [{"request_put": {"key": b"%d" % number}} for number in range(100)]
    await call(server, "KV/Txn", rpc_pb2.TxnRequest(success=puts))
    auth = server._driver.engine.auth
    for name in ("root", "ann"):
        auth.add_user(name, b"hash", False)
        auth.grant_role(name, "root")
    auth.enable()
    return auth.log_in("ann", "prefix", 1)


@pytest.mark.parametrize("path", RESTARTED)
def test_restarted_read_rechecks_permissions(path):
    async def main():
        async with AsyncServer(emulate="3.7") as server:
            engine, token = server._driver.engine, await prepare(server)
            reading = asyncio.create_task(call(server, path, RESTARTED[path], token))
            while not engine.store._pins:
                assert not reading.done()
                await asyncio.sleep(0)

            engine.auth.revoke_role("ann", "root")
            engine.store.restore()

            with pytest.raises(PermissionDeniedError):
                await reading

    with small_steps(2):
        asyncio.run(main())


@pytest.mark.parametrize("path", DELAYED)
def test_read_checks_permissions_after_waiting_for_the_store(path):
    async def main():
        async with AsyncServer(emulate="3.7") as server:
            engine, token = server._driver.engine, await prepare(server)

            def load():
                yield from engine.store.restore_steps()
                engine.auth.revoke_role("ann", "root")

            engine.begin_exclusive(load())
            server._driver.wake()
            assert engine.store.is_loading

            with pytest.raises(PermissionDeniedError):
                await call(server, path, DELAYED[path], token)

    with small_steps(2):
        asyncio.run(main())
