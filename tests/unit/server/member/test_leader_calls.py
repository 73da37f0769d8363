"""Lease requests at a leader that is busy applying, and without a leader."""

import asyncio
from types import SimpleNamespace

import pytest

from miniet import AsyncServer
from miniet.common.steps import step_items
from miniet.engine.errors import NoLeaderError, RequestTimeoutError
from miniet.engine.requests import RequestKind
from miniet.pb import rpc_pb2
from miniet.server.member.leader_calls import LeaderCalls
from tests.support.engine_cluster import EngineCluster


@pytest.mark.parametrize("is_granted_again", [False, True])
def test_renewal_on_a_busy_leader_waits_only_if_the_lease_is_being_revoked(
    is_granted_again,
):
    async def main(driver, resume):
        def grant(lease_id, ttl_s):
            request = rpc_pb2.LeaseGrantRequest(ID=lease_id, TTL=ttl_s)
            return driver.propose(RequestKind.LEASE_GRANT, request.SerializeToString())

        def maintenance():
            while not resume.is_set():
                yield step_items()

        calls = LeaderCalls(driver)
        calls.network = object()
        await asyncio.gather(grant(1, 600), grant(2, 600))
        busy = asyncio.create_task(driver.run_exclusive(maintenance()))
        await asyncio.sleep(0)
        revoke = rpc_pb2.LeaseRevokeRequest(ID=1).SerializeToString()
        queued = [driver.propose(RequestKind.LEASE_REVOKE, revoke)]
        if is_granted_again:
            queued.append(grant(1, 900))
        index = driver.engine.applied_index + len(queued)
        while driver.engine.committed_index < index:  # noqa: ASYNC110
            await asyncio.sleep(0)
        renewal = asyncio.create_task(calls.renew_here(1))
        await asyncio.sleep(0)
        assert await calls.renew_here(2) == 600
        resume.set()
        await asyncio.gather(busy, *queued)
        assert await renewal == (900 if is_granted_again else 0)

    async def serve():
        resume = asyncio.Event()
        async with AsyncServer() as server:
            try:
                await asyncio.wait_for(main(server._driver, resume), 30)
            finally:
                resume.set()

    asyncio.run(serve())


@pytest.mark.parametrize("error", [NoLeaderError, RequestTimeoutError])
def test_the_error_at_the_deadline_depends_on_whether_a_leader_is_known(error):
    async def unreachable(*request):
        raise ConnectionRefusedError

    cluster = EngineCluster(request_timeout_s=0.2).serve()
    follower = next(r.engine for r in cluster.rigs.values() if not r.engine.is_leader)
    if error is NoLeaderError:
        cluster.cut_off = set(cluster.rigs)
        cluster.run_until(lambda: not follower.leader_id)
    calls = LeaderCalls(SimpleNamespace(engine=follower))
    calls.network = SimpleNamespace(fetch=unreachable)

    async def main():
        requests = calls.renew(1), calls.time_to_live(1, False)
        return await asyncio.gather(*requests, return_exceptions=True)

    assert list(map(type, asyncio.run(main()))) == [error, error]
