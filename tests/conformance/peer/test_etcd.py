"""A raft node of miniet in the cluster of a real etcd, over etcd's peer protocol."""

import asyncio
from base64 import b64encode
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from miniet.backend.bolt import MAGIC
from miniet.raft import MessageType, StateType
from miniet.server.peers.joining import ask_members, ask_versions
from miniet.server.peers.tls import PeerTls
from miniet.server.transport.tls import Tls
from tests.support import served
from tests.support.binaries import etcd_version, find_binary
from tests.support.raft_member import RaftMember, wait_until
from tests.support.real_etcd import RealEtcd
from tests.support.tls_files import Files

pytestmark = pytest.mark.etcd


@pytest.fixture(params=["3.4", "3.5", "3.6", "3.7"])
def etcd(request: pytest.FixtureRequest, tmp_path: Path) -> RealEtcd:
    binary = find_binary("etcd", request.param)
    if binary is None:
        pytest.skip(f"no etcd {request.param}")
    flags = ["--logger=zap"] if request.param == "3.4" else []
    return RealEtcd(tmp_path / "etcd", *flags, binary=binary)


def put(key: bytes) -> dict[str, Any]:
    return {"key": b64encode(key).decode(), "value": b64encode(b"value").decode()}


def promotes(etcd: RealEtcd, member_id: int) -> bool:
    """Try to promote a learner; etcd refuses until its acknowledgement has arrived."""
    try:
        etcd.post("/v3/cluster/member/promote", {"ID": str(member_id)})
    except HTTPError as error:
        with error:
            if b"in sync with leader" not in error.read():
                raise
        return False
    return True


async def add_learner(
    etcd: RealEtcd, member: RaftMember, tls: PeerTls | None = None
) -> int:
    """Add a member to the cluster of an etcd and start it; return its id."""
    context = None if tls is None else tls.client_context()
    cluster = await ask_members([etcd.peer_url], context)
    assert cluster is not None
    versions = await ask_versions([etcd.peer_url], context)
    assert versions is not None
    assert versions.server == etcd_version(str(etcd._binary))
    added = {"peerURLs": [member.url], "isLearner": True}
    answer = await asyncio.to_thread(etcd.post, "/v3/cluster/member/add", added)
    member_id = int(answer["member"]["ID"])
    peers = {each.member_id: each.peer_urls for each in cluster.members}
    member.join(member_id, cluster.cluster_id, peers, versions.server, tls)
    return member_id


def test_a_member_follows_an_etcd_and_votes_with_it(
    etcd: RealEtcd, tmp_path: Path
) -> None:
    async def follow() -> None:
        async with RaftMember(tmp_path) as member:
            member_id = await add_learner(etcd, member)
            await asyncio.to_thread(etcd.post, "/v3/kv/put", put(b"learner"))
            await member.wait_applied(b"learner")
            await asyncio.to_thread(
                served.wait_until, lambda: promotes(etcd, member_id), "the promotion"
            )
            # From now on, nothing is committed without this member's acknowledgement.
            await asyncio.to_thread(etcd.post, "/v3/kv/put", put(b"voter"))
            await member.wait_applied(b"voter")
            expected = {MessageType.APP, MessageType.HEARTBEAT}
            await wait_until(lambda: expected <= member.received)
            assert member.node.status().soft_state.state == StateType.FOLLOWER

    with etcd:
        asyncio.run(follow())


def test_member_receives_an_etcd_snapshot_and_detects_its_removal(
    etcd: RealEtcd, tmp_path: Path
) -> None:
    async def follow() -> None:
        for number in range(20):  # with its first snapshot, etcd drops entry 1
            await asyncio.to_thread(etcd.post, "/v3/kv/put", put(b"%d" % number))
        async with RaftMember(tmp_path) as member:
            member_id = await add_learner(etcd, member)
            await wait_until(lambda: bool(member.snapshots))
            message, database = member.snapshots[0]
            assert message.snapshot is not None
            assert database.read_bytes()[16:20] == MAGIC.to_bytes(4, "little")
            await asyncio.to_thread(etcd.post, "/v3/kv/put", put(b"later"))
            await member.wait_applied(b"later")
            removed = {"ID": str(member_id)}
            await asyncio.to_thread(etcd.post, "/v3/cluster/member/remove", removed)
            await wait_until(lambda: member.is_removed_here)

    etcd.flags = [*etcd.flags, "--snapshot-count=10"]
    with etcd:
        asyncio.run(follow())


def test_members_trust_each_other_by_their_certificates(tmp_path: Path) -> None:
    binary = find_binary("etcd", "3.6")
    if binary is None:
        pytest.skip("no etcd 3.6")
    files = Files(tmp_path / "tls")
    tls = PeerTls(
        Tls(cert_file=files.cert, key_file=files.key, trusted_ca_file=files.ca)
    )
    etcd = RealEtcd(
        tmp_path / "etcd",
        "--peer-client-cert-auth",
        f"--peer-cert-file={files.cert}",
        f"--peer-key-file={files.key}",
        f"--peer-trusted-ca-file={files.ca}",
        binary=binary,
    )
    etcd.peer_url = etcd.peer_url.replace("http:", "https:")

    async def follow() -> None:
        async with RaftMember(tmp_path, "https") as member:
            await add_learner(etcd, member, tls)
            await asyncio.to_thread(etcd.post, "/v3/kv/put", put(b"secret"))
            await member.wait_applied(b"secret")

    with etcd:
        asyncio.run(follow())
