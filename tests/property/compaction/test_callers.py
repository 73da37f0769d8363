"""Permission to compact, and a compaction's effect on waiting locks and elections."""

import asyncio
import threading
from contextlib import aclosing

import pytest

from miniet.client import ClientError
from miniet.pb import v3election_pb2
from miniet.server.services.contest import Contest
from tests.property import server_views as views
from tests.property.compaction.rigs import PATIENCE_S
from tests.property.reports import TRACE
from tests.support.api_client import ApiClient
from tests.support.served import eventually


def test_only_root_may_compact_and_compaction_preserves_users_and_roles(etcd_factory):
    etcd = etcd_factory(
        users={"user": "secret"},
        clock="frozen",
        auto_compaction_mode="revision",
        auto_compaction_retention="1",
    )
    TRACE.begin("a server with authentication, and six puts of one key")
    for _ in range(6):
        etcd.client("user").put("a")
    for user, error in [("user", "permission denied"), ("", "user name is empty")]:
        with pytest.raises(ClientError, match=error):
            etcd.client(user).compact(2)
        assert etcd.statistics().store.compact_revision == -1
    etcd.client("root").compact(2)
    assert etcd.compact(3) == etcd.statistics().store.compact_revision == 3
    with etcd.no_space():
        etcd.advance(300)
    assert etcd.statistics().store.finished_compact_revision == 6
    etcd.restart()
    assert etcd.client("user").get("a", revision=6) == b""
    for user, error in [("user", "compacted"), ("", "user name is empty")]:
        with pytest.raises(ClientError, match=error):
            etcd.client(user).get("a", revision=5)


@pytest.mark.patching
@pytest.mark.parametrize("is_too_late", [False, True])
@pytest.mark.parametrize("method", ["Lock", "Campaign"])
def test_waiting_lock_or_campaign_call_succeeds_or_fails_after_a_compaction(
    etcd, monkeypatch, method, is_too_late
):
    """With `is_too_late`, compact between the contender's read and its watch."""
    TRACE.begin(f"a server, and a {method} call that waits during a compaction")
    changes, has_read, may_watch = Contest.changes, threading.Event(), threading.Event()

    async def delayed(*arguments):
        has_read.set()
        await asyncio.to_thread(may_watch.wait, PATIENCE_S)
        async with aclosing(changes(*arguments)) as responses:
            async for response in responses:
                yield response

    monkeypatch.setattr(Contest, "changes", delayed)
    with ApiClient(etcd.endpoint) as client:
        first, second = client.grant(600), client.grant(600)
        client.call(method, name=b"job", lease=first)
        waiting = client.begin(method, name=b"job", lease=second)
        assert has_read.wait(PATIENCE_S)
        if not is_too_late:
            may_watch.set()
            assert eventually(lambda: etcd.statistics().watch.synced_count)
        client.put(b"a")
        client.compact(client.put(b"a"), physical=True)
        assert not waiting.done()
        may_watch.set()
        if is_too_late:
            assert views.COMPACTED in waiting.exception(PATIENCE_S).details()
        else:
            client.call("LeaseRevoke", ID=first)
            assert waiting.exception(PATIENCE_S) is None


def test_election_observer_follows_the_leader_across_compactions(etcd):
    TRACE.begin("a server, and an observer that comes after a compaction")
    with ApiClient(etcd.endpoint) as client:
        won = client.call("Campaign", name=b"job", lease=client.grant(600), value=b"0")
        client.compact(max(client.put(b"a") for _ in range(3)), physical=True)
        request = v3election_pb2.LeaderRequest(name=b"job").SerializeToString()
        observer = client.stream("/v3electionpb.Election/Observe", [request])
        for value in (b"0", b"1", b"2"):
            assert (
                v3election_pb2.LeaderResponse.FromString(next(observer)).kv.value
                == value
            )
            assert eventually(lambda: etcd.statistics().watch.synced_count)
            client.compact(max(client.put(b"a") for _ in range(2)), physical=True)
            client.call("Proclaim", leader=won.leader, value=b"%d" % (int(value) + 1))
