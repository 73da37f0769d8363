"""Lease lists and watch responses leave turns for other work."""

import asyncio
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from miniet import AsyncServer
from miniet.auth.errors import PermissionDeniedError
from miniet.pb import rpc_pb2
from miniet.server.member.leader_calls import LeaderCalls
from tests.support.small_steps import small_steps

STEP = 16


async def call(server, path, request, token=""):
    method = server._calls[f"/etcdserverpb.{path}"].method
    caller = SimpleNamespace(metadata={"token": token}, certificate_name="")
    parsed = method.parse(request.SerializeToString())
    encoded = method.encode(await method.handler(caller, parsed))
    return method.response_type.FromString(encoded)


async def put_keys(server, count, lease=0):
    keys = [b"k%03d" % number for number in range(count)]
    puts = [{"request_put": {"key": key, "lease": lease}} for key in keys]
    await call(server, "KV/Txn", rpc_pb2.TxnRequest(success=puts))
    return keys


async def with_turn_count(work):
    """Return the result of work, and how often other code could run meanwhile."""
    task, count = asyncio.ensure_future(work), 0
    while not task.done():
        await asyncio.sleep(0)
        count += 1
    return task.result(), count


def test_leases_and_their_keys_are_listed_in_steps():
    async def main():
        async with AsyncServer() as server:
            ids = [*range(-64, 0), *range(2**62, 2**62 + 64)]
            for number, lease_id in enumerate(ids):
                grant = rpc_pb2.LeaseGrantRequest(ID=lease_id, TTL=9000 - 10 * number)
                await call(server, "Lease/LeaseGrant", grant)
            keys = await put_keys(server, len(ids), lease=-1)
            with small_steps(STEP):
                listed, list_turns = await with_turn_count(
                    call(server, "Lease/LeaseLeases", rpc_pb2.LeaseLeasesRequest())
                )
                request = rpc_pb2.LeaseTimeToLiveRequest(ID=-1, keys=True)
                found, key_turns = await with_turn_count(
                    call(server, "Lease/LeaseTimeToLive", request)
                )
            assert [lease.ID for lease in listed.leases] == ids[::-1]
            assert (found.ID, found.keys) == (-1, keys)
            assert min(list_turns, key_turns) > len(ids) / STEP

    asyncio.run(main())


def test_lease_ttl_response_lists_the_keys_as_of_its_header_revision():
    async def main():
        async with AsyncServer() as server:
            grant = rpc_pb2.LeaseGrantRequest(ID=1, TTL=600)
            await call(server, "Lease/LeaseGrant", grant)
            keys = await put_keys(server, 128, lease=1)
            request = rpc_pb2.LeaseTimeToLiveRequest(ID=1, keys=True)
            with small_steps(1):
                asking = asyncio.create_task(
                    call(server, "Lease/LeaseTimeToLive", request)
                )
                await asyncio.sleep(0)
                await call(server, "KV/Put", rpc_pb2.PutRequest(key=b"later", lease=1))
                assert not asking.done()
                found = await asking
            assert (found.header.revision, found.keys) == (2, keys)

    asyncio.run(main())


def test_lease_ttl_request_checks_permission_for_the_keys_that_the_leader_returns():
    async def leader_is_ahead(self, lease_id, with_keys):
        return 5, 10, [b"secret"]

    async def main():
        async with AsyncServer() as server:
            auth = server._driver.engine.auth
            for name in ("root", "ann"):
                auth.add_user(name, b"hash", False)
            auth.grant_role("root", "root")
            auth.enable()
            request = rpc_pb2.LeaseTimeToLiveRequest(ID=1, keys=True)
            token = auth.log_in("ann", "prefix", 1)
            with pytest.raises(PermissionDeniedError):
                await call(server, "Lease/LeaseTimeToLive", request, token)

    with patch.object(LeaderCalls, "time_to_live", leader_is_ahead):
        asyncio.run(main())


class WatchCall:
    """A client that watches all keys, and reads whatever there is."""

    def __init__(self):
        create = {"key": b"k", "range_end": b"l"}
        self._requests = [rpc_pb2.WatchRequest(create_request=create)]
        self.response_count = 0

    async def receive(self):
        return self._requests.pop() if self._requests else None

    def send_from(self, source):
        self._source = source

    def wake(self):
        asyncio.get_running_loop().call_soon(self._read)

    def _read(self):
        while responses := self._source():
            self.response_count += sum(map(len, responses))


def test_many_watch_streams_are_served_over_many_loop_iterations():
    async def main():
        async with AsyncServer() as server:
            await put_keys(server, STEP)
            handler = server._calls["/etcdserverpb.Watch/Watch"].method.handler
            clients = [WatchCall() for _ in range(50)]
            watching = [asyncio.create_task(handler(client)) for client in clients]
            await asyncio.sleep(0)
            request = rpc_pb2.DeleteRangeRequest(key=b"k", range_end=b"l")
            with small_steps(STEP):
                deleting = asyncio.create_task(call(server, "KV/DeleteRange", request))
                served = [0]
                while served[-1] < len(clients):
                    await asyncio.sleep(0)
                    served.append(sum(each.response_count == 2 for each in clients))
            await deleting
            for task in watching:
                task.cancel()
            assert max(b - a for a, b in pairwise(served)) <= 6

    asyncio.run(asyncio.wait_for(main(), 30))
