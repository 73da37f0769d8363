"""Client and operator workloads for the leak tests, including ones that fail.

Each activity takes a `Rig`, and a `count` that scales the workload. It uses new keys,
leases and names on every call, and leaves no operation running.
"""

import asyncio
import base64
import errno
import os
import socket
from contextlib import closing, contextmanager, suppress
from ipaddress import IPv4Address
from pathlib import Path
from unittest.mock import patch

import grpc

from miniet.backend import Backend, BoltSnapshot, defragment
from miniet.client import ClientError, EtcdClient, watcher_of
from miniet.client.slow import SlowClient
from miniet.pb import rpc_pb2, v3election_pb2
from miniet.raft import MessageType
from miniet.server.member import received
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.peers import snapshots
from tests.property import server_views as views
from tests.support.api_client import ApiClient
from tests.support.kill_points import KillPoints
from tests.support.served import wait_until
from tests.support.settling import rounds
from tests.support.small_steps import small_steps

ALL = {"key": b"k", "range_end": b"l"}
LARGE = bytes(150_000)
"""A value too large to send in full to a client that is not reading."""


@contextmanager
def failing_once(owner, name, *, after=0, when=lambda *_: True):
    """Make one call of `owner.name` fail with ENOSPC, as on a full disk.

    The test fails if the `with` block does not trigger that call.
    """
    original, calls = getattr(owner, name), []

    def fail(*arguments, **options):
        if when(*arguments):
            calls.append(None)
            if len(calls) == after + 1:
                raise OSError(errno.ENOSPC, "No space left on device")
        return original(*arguments, **options)

    with patch.object(owner, name, fail):
        yield
        wait_until(lambda: len(calls) > after, f"{name} has failed", 15)


# ---- on one member


def writes_and_reads(rig, count):
    keys = rig.write(count)
    rig.api.put(keys[0], LARGE)
    rig.client.put_together((key, b"again") for key in keys[:100])
    rig.client.delete(keys[-1])
    revision = rig.client.put(keys[-1])
    rig.api.range(rig.new_key())
    rig.api.range(keys[0], revision=revision - 2)
    for options in ({}, {"limit": 1}, {"count_only": True}, {"sort_target": "VALUE"}):
        rig.api.range(**ALL, **options)
    rig.api.range_stream(**ALL)
    rig.api.call("Txn", compare=[ALL], failure=[{"request_range": ALL}])
    rig.api.call("DeleteRange", **ALL, prev_kv=True)


def rejected_requests(rig, count):
    key, refusal = rig.new_key(), rig.api.refusal
    refusal("Put", key=key, value=LARGE, lease=rig.new_number())
    refusal("Put", key=key, value=LARGE * 11)
    refusal("Txn", success=[{"request_put": {"key": key}}] * 2)
    refusal("LeaseRevoke", ID=rig.new_number())
    refusal("LeaseGrant", ID=rig.lease, TTL=60)
    for revision in (1, 10**9 + rig.new_number()):
        refusal("Range", **ALL, revision=revision)
        refusal("Compact", revision=revision, physical=True)
        refusal("HashKV", revision=revision)
    rig.api.attempt(f"/unknown/{rig.new_number()}", LARGE)
    with rig.etcd.no_space():
        refusal("Put", key=key, value=LARGE)


def compactions(rig, count):
    """Run two overlapping compactions while live keys exist."""
    revision = rig.client.put_all((key, b"") for key in rig.write(count))
    rig.client.compact(revision - 1, physical=False)
    rig.client.compact(revision)
    rig.api.call("HashKV")
    rig.api.call("Hash")


def leases(rig, count):
    """Grant leases, revoke half of them, and leave the others to expire.

    Before that, some keys are detached from their lease or moved to another lease.
    """
    ids = rig.client.grant_all(600, [rig.new_number() for _ in range(count)])
    rig.client.attach_all((each, [(rig.new_key(), b"")]) for each in ids)
    for new_lease in (0, ids[0], ids[-1], rig.lease):
        rig.client.put(key := rig.new_key(), lease=rig.lease)
        rig.client.put(key, lease=new_lease)
    # Each renewal after a checkpoint schedules another checkpoint, and these pile up
    # until the lease ends. So with checkpoints, skip the long-lived lease.
    lasting = [] if rig.etcd.config.enable_lease_checkpoint else [rig.lease]
    for lease in (ids[0], ids[-1], *lasting, rig.new_number()):
        rig.renewals.send(rpc_pb2.LeaseKeepAliveRequest(ID=lease))
        rig.renewals.receive()
        rig.api.call("LeaseTimeToLive", ID=lease, keys=True)
    rig.client.keep_alive(ids[0])
    rig.client.revoke_all(ids[::2])
    rig.leader.advance(301)  # triggers a lease checkpoint


def watchers(rig, count):
    """Create synced, unsynced, future, compacted and invalid watchers.

    Their stream stays open after the activity.
    """
    stream = rig.watches

    def receive(field):
        while not getattr(response := stream.receive(), field):
            pass
        return response

    for is_range in (False, True):
        revision = rig.client.put(key := rig.new_key())
        options = {"key": key, "range_end": (key + b"z") * is_range, "prev_kv": True}
        for start in (0, revision, 10**9, 1):
            stream.create(**options, start_revision=start, progress_notify=True)
            watch_id = receive("created").watch_id
            rig.client.put(key, b"changed")
            if start < 10**9:
                receive("compact_revision" if start == 1 else "events")
            stream.request_progress()
            stream.cancel_watcher(watch_id)
    stream.create(key=rig.new_key(), range_end=b"a")
    receive("cancel_reason")
    keys = [rig.new_key() for _ in range(count)]
    creates = [watcher_of(key, end) for key in keys for end in (b"", key + b"z")]
    with rig.client.watch(creates) as many:
        many.wait_created()


def slow_watchers(rig, count):
    """Stop reading two watch streams until their watchers become victims (blocked).

    The client then resumes reading one stream, and disconnects with the other unread.
    """
    key = rig.new_key()
    creates = [watcher_of(key), *[watcher_of(key + b"2")] * 45]
    for create in creates:
        create.prev_kv = True
    with SlowClient(rig.etcd.endpoint) as client:
        streams = [client.watch(creates) for _ in range(2)]
        for stream in streams:
            stream.wait_created()
        rig.client.put(key, LARGE)
        for _ in rounds(
            lambda: rig.etcd.statistics().watch.victim_count <= len(creates),
            "the number of victims",
        ):
            rig.client.put(key + b"2")
        last = rig.client.put(key)
        while streams[0].receive().events[-1].kv.mod_revision < last:
            pass


def abandoned_calls(rig, count):
    rig.client.put(rig.write(count + 10)[0], LARGE)
    with SlowClient(rig.etcd.endpoint) as client:
        client.send_range(rpc_pb2.RangeRequest(**ALL))
        client.wait_for_range()
    calls = {
        "KV/Range": rpc_pb2.RangeRequest(**ALL),
        "KV/RangeStream": rpc_pb2.RangeRequest(**ALL),
        "Maintenance/HashKV": rpc_pb2.HashKVRequest(),
        "Maintenance/Hash": rpc_pb2.HashRequest(),
        "Maintenance/Defragment": rpc_pb2.DefragmentRequest(),
        "KV/DeleteRange": rpc_pb2.DeleteRangeRequest(**ALL),
    }
    for method, request in calls.items():
        call = rig.api.channel.unary_stream(f"/etcdserverpb.{method}")
        with small_steps(1, pause_s=0.002), suppress(grpc.RpcError):
            [*call(request.SerializeToString(), timeout=0.015)]
    with (
        rig.etcd.hold("apply"),
        EtcdClient(rig.etcd.endpoint, timeout_s=0.05) as client,
    ):
        with suppress(ClientError):
            client.put(rig.new_key(), LARGE)
        with suppress(ClientError):
            client.get(rig.new_key())


def backups(rig, count):
    """Download one backup completely, and abandon a second one.

    The second backup blocks a defragmentation until its client disconnects.
    """
    rig.client.put(rig.write(count)[0], LARGE * 8)
    rig.api.snapshot()
    with SlowClient(rig.etcd.endpoint) as client:
        next(parts := client.snapshot())
        waiting = rig.api.begin("Defragment")
        rig.write(2)
        parts.close()
    waiting.result()


def full_disk(rig, count):
    rig.write(count)
    for place in ((defragment, "_batches"), (Path, "rename")):
        with failing_once(*place, when=lambda first, *_: ".snap" not in str(first)):
            rig.api.refusal("Defragment")
    with failing_once(os, "replace", when=lambda path, _: ".snap" in path.name):
        rig.truncate()


def locks_and_elections(rig, count):
    name, api = rig.new_key(), rig.api
    held = api.call("Lock", name=name, lease=rig.lease)
    waiting = [api.begin("Lock", name=name, lease=api.grant(60)) for _ in range(2)]
    wait_until(lambda: len(rig.etcd.dump(name)) == 3, "both contenders wait")
    waiting[0].cancel()
    api.call("Unlock", key=held.key)
    waiting[1].result()
    won = api.call("Campaign", name=rig.new_key(), lease=rig.lease)
    request = v3election_pb2.LeaderRequest(name=won.leader.name).SerializeToString()
    next(observer := api.stream("/v3electionpb.Election/Observe", [request]))
    observer.cancel()
    api.call("Resign", leader=won.leader)


def http_requests(rig, count):
    revision = rig.client.put(key := rig.new_key(), LARGE)
    request = {"key": base64.b64encode(key).decode()}
    views.post(rig.etcd, "kv/range", request)
    create = request | {"start_revision": revision}
    views.post(rig.etcd, "watch", {"create_request": create})
    for lease in ("not a number", rig.new_number()):
        assert views.post(rig.etcd, "kv/put", request | {"lease": lease})["code"]
    for page in ("/metrics", "/health"):
        with views.open_page(rig.etcd, page) as response:
            response.read()


def broken_connections(rig, count):
    """Disconnect before a complete request has been sent."""
    post = b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 999999\r\n\r\n"
    for begun in (b"", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", post + LARGE):
        with socket.create_connection((rig.etcd.host, rig.etcd.port)) as connection:
            connection.sendall(begun)


def logins(rig, count):
    """Log in as two users. Leave one token to expire, and delete the other's user."""
    name = f"user{rig.new_number()}"
    rig.api.call("UserAdd", name=name, password="secret")
    rig.api.call("RoleAdd", name=name)
    rig.api.call("RoleGrantPermission", name=name, perm=ALL)
    rig.api.call("UserGrantRole", user=name, role=name)
    with ApiClient(rig.etcd.endpoint) as client:
        client.refusal("Authenticate", name=name, password="wrong")
        for user in ("root", name):
            client.log_in(user, "secret")
            client.range(rig.new_key())
        client.refusal("Put", key=rig.new_key())
    rig.api.call("UserDelete", name=name)
    rig.api.call("RoleDelete", role=name)


def restart(rig, count):
    """Stop the server during a compaction, add crash leftovers, and start it again.

    The leftovers are the files of a received snapshot and of a killed defragmentation.
    """
    rig.client.compact(rig.client.put(rig.write(count)[0]), physical=False)
    rig.etcd.stop()
    database = next(rig.directory.rglob("db"))
    with closing(Backend(database, quota_bytes=0, durable=False)) as backend:
        backend.open()
        asyncio.run(_receive_unused_snapshot(backend, rig.new_number()))
        with KillPoints(database.parent).recording() as points:
            backend.defragment()
    points.fullest().restore(database.parent)
    rig.etcd.start()
    rig.connect()


async def _receive_unused_snapshot(backend, index):
    async def body():
        with backend.read_tx() as read_tx:
            for chunk in BoltSnapshot(read_tx):
                yield chunk

    path = await snapshots.save_database(backend.path.parent, b"", body())
    await received.ReceivedDatabases(backend, is_durable=False).add(index, path)


# ---- on a cluster, whose clients use a follower


def catch_up_from_the_log(rig, count):
    """Partition the follower, let its requests time out, and then let it catch up."""
    engine = rig.etcd._server._member.engine
    with rig.partition():
        rig.leader.load({rig.new_key(): LARGE})
        with patch.object(engine._proposals._waiters, "_timeout_s", 0):
            rig.api.refusal("Put", key=rig.new_key(), value=LARGE)
        with patch.object(engine._read_points, "_timeout_s", 0):
            rig.api.refusal("Range", key=rig.new_key())


def catch_up_from_a_snapshot(rig, count):
    def received_count():
        peers = rig.etcd.statistics().network.peers
        return sum(peer.snapshots_received_total for peer in peers)

    before, lease = received_count(), rig.client.lease(60)
    rig.client.put(rig.write(count)[0], LARGE * 2, lease=lease)
    # The leader does not truncate its log for 30 s after it has sent a snapshot.
    rig.leader.advance(31)
    with SlowClient(rig.etcd.endpoint) as client:
        next(backup := client.snapshot())  # keeps the old database file open
        with rig.partition():
            rig.leader.client().revoke(lease)
            rig.truncate()
        backup.close()
    assert received_count() > before


def failed_snapshots(rig, count):
    """Make a snapshot transfer fail once at each stage.

    Also drop the first snapshot that arrives, as if raft had ignored it.
    """
    step, ignored = ClusterMember._step, []

    def ignore_once(member, message):
        if message.type == MessageType.SNAP and not ignored:
            ignored.append(message.snapshot.index)
            rig.leader.load({"a": ""})  # the next snapshot has another index
        else:
            step(member, message)

    with (
        patch.object(ClusterMember, "_step", ignore_once),
        failing_once(snapshots, "connect"),
        failing_once(snapshots, "_next_piece", after=1),
        failing_once(snapshots, "_next_data", after=1),
        failing_once(received, "import_bolt_file"),
        failing_once(received, "open_tree_file"),
    ):
        catch_up_from_a_snapshot(rig, count)
    assert ignored


def leader_changes(rig, count):
    rig.client.lease(60)
    for old, new in ((rig.leader, rig.etcd), (rig.etcd, rig.leader)):
        with ApiClient(old.endpoint) as client:
            client.call("MoveLeader", targetID=new.client().status().header.member_id)
        new.load({rig.new_key(): LARGE})


def member_that_never_starts(rig, count):
    # As in etcd, the same URL within one second would get the removed member's ID.
    host = IPv4Address("127.0.0.0") + rig.new_number()
    members = rig.client.add_learner(f"http://{host}:{rig.unused_port}")
    rig.write(count)
    rig.client.remove_member(next(each.ID for each in members if each.isLearner))
