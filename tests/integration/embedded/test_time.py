"""`advance` and the frozen clock."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta

import grpc
import pytest

import miniet
from miniet.client import ClientError
from miniet.clock import ADVANCED_S_MAX
from miniet.pb import rpc_pb2
from tests.integration.embedded.modes import MINIET, started


@pytest.mark.extended
def test_lease_expires_exactly_at_its_ttl_on_a_frozen_clock(frozen):
    client = frozen.client()
    lease = client.lease(60)
    client.put("a", lease=lease)
    frozen.advance(59)
    assert client.ttl(lease) == 1
    assert client.keep_alive(lease) == 60
    frozen.advance(59.5)
    assert client.get("a") == b""
    frozen.advance(timedelta(milliseconds=500))
    assert (client.get("a"), client.ttl(lease)) == (None, -1)


@pytest.mark.extended
def test_advancing_the_clock_expires_all_due_leases_despite_the_revoke_rate_limit(
    etcd_factory, tmp_path
):
    etcd = etcd_factory(tmp_path)
    etcd.client().grant_all(600, range(1, 701))
    etcd.advance(600)
    assert etcd.statistics().lease.lease_count == 0


def test_periodic_compaction_keeps_the_revisions_within_its_retention_period(frozen):
    client = frozen.client()
    client.put("a", "1")
    old = client.put("a", "2")
    frozen.advance(1800)
    new = client.put("a", "3")
    frozen.advance(1800)
    assert frozen.statistics().store.compact_revision == old
    frozen.advance(10**9)
    assert frozen.statistics().store.index_revision_count == 1
    with pytest.raises(ClientError, match="compacted"):
        client.get("a", revision=new - 1)


def test_reset_restarts_the_auto_compaction_retention_period(frozen):
    frozen.load({"a": "", "b": ""})
    frozen.advance(3599)
    frozen.reset()
    frozen.load({"a": "", "b": "", "c": ""})
    frozen.advance(3599)
    assert frozen.client().get("a", revision=2) == b""


def test_advancing_the_clock_sends_watch_progress_notifications(frozen):
    request = rpc_pb2.WatchCreateRequest(key=b"a", progress_notify=True)
    with frozen.client().watch([request]) as stream:
        stream.wait_created()
        frozen.advance(700)
        assert stream.receive().header.revision == 1


def test_advancing_the_clock_does_not_time_out_requests(frozen):
    with ThreadPoolExecutor() as threads:
        writing = threads.submit(frozen.client().put_all, [(b"a", b"")] * 300)
        while not writing.done():
            frozen.advance(100)
    assert writing.result() == 301


@pytest.mark.parametrize("seconds", [-1, float("nan"), float("inf")])
def test_advance_method_rejects_invalid_durations(frozen, seconds):
    with pytest.raises(ValueError, match="at least 0"):
        frozen.advance(seconds)


def test_async_server_compacts_by_revision():
    async def main():
        async with miniet.AsyncServer(
            auto_compaction_mode="revision", auto_compaction_retention="1"
        ) as etcd:
            await etcd.load({"a": "", "b": "", "c": ""})
            async with etcd.no_space():
                await etcd.advance(300)
            assert etcd.statistics().store.compact_revision == 3

    asyncio.run(main())


def test_advancing_the_clock_by_fractions_of_a_second_has_no_rounding_error(frozen):
    client = frozen.client()
    for _ in range(30):
        frozen.advance(0.37)
        assert client.ttl(client.lease(60)) == 60
    client.put("a", lease=client.lease(10))
    for _ in range(99):
        frozen.advance(0.1)
    assert client.get("a") == b""
    frozen.advance(0.1)
    assert client.get("a") is None


def test_auth_tokens_expire_after_their_ttl(etcd_factory):
    etcd = etcd_factory(users={"app": "secret"}, clock="frozen", auth_token_ttl_s=20)
    with grpc.insecure_channel(etcd.endpoint) as channel:
        user = rpc_pb2.AuthenticateRequest(name="app", password="secret")
        authenticate = channel.unary_unary("/etcdserverpb.Auth/Authenticate")
        login = authenticate(user.SerializeToString())
        token = [("token", rpc_pb2.AuthenticateResponse.FromString(login).token)]
        get = channel.unary_unary("/etcdserverpb.KV/Range")
        request = rpc_pb2.RangeRequest(key=b"a").SerializeToString()
        etcd.advance(19)
        get(request, metadata=token)
        etcd.advance(21)
        with pytest.raises(grpc.RpcError, match="invalid auth token"):
            get(request, metadata=token)


@pytest.mark.parametrize("is_durable", [False, True])
def test_advancing_the_clock_commits_the_backend_only_if_due_and_not_paused(
    etcd_factory, tmp_path, is_durable
):
    etcd = etcd_factory(
        tmp_path if is_durable else None, clock="frozen", backend_batch_interval_s=30
    )
    client = etcd.client()
    client.put("first")  # starts the batch interval
    client.put("a", bytes(100_000))
    etcd.advance(1)
    assert client.status().dbSizeInUse < 100_000
    etcd.advance(60)
    assert (size := client.status().dbSizeInUse) > 100_000
    with etcd.hold("commit"):
        client.put("b", bytes(100_000))
        etcd.advance(60)
        assert client.status().dbSizeInUse == size


@pytest.mark.extended
def test_advancing_the_clock_commits_the_backend_of_every_member():
    with miniet.Cluster(
        3, clock="frozen", flags=["--backend-batch-interval=30s"]
    ) as cluster:
        for count in range(1, 4):
            cluster.load({f"/{count}/{n}": bytes(10_000) for n in range(10)})
            cluster.advance(60)
            for member in cluster.members:
                assert member.client().status().dbSizeInUse > count * 100_000


@pytest.mark.parametrize(
    "mode",
    [
        "node",
        "thread",
        *(pytest.param(m, marks=pytest.mark.extended) for m in MINIET[1:]),
    ],
)
def test_jump_past_the_limit_is_rejected_before_the_clock_moves(mode):
    def check_lease():
        client.put("key", "value", lease=client.lease(60))
        for seconds in 1e18, 1e300, ADVANCED_S_MAX / 2:
            with pytest.raises(
                ValueError, match=r"the limit is 1e\+11 s between resets"
            ):
                etcd.advance(seconds)
        etcd.advance(59.5)
        assert client.get("key") == b"value"
        etcd.advance(0.5)
        assert client.get("key") is None

    with ExitStack() as stack:
        if mode == "node":
            etcd = client = stack.enter_context(miniet.ToyNode())
        else:
            etcd, reset = stack.enter_context(started(mode, clock="frozen"))
            client = etcd.client()
            etcd.advance(ADVANCED_S_MAX)
            reset()  # the limit is not shared with earlier tests
        etcd.advance(ADVANCED_S_MAX - 100)
        check_lease()
