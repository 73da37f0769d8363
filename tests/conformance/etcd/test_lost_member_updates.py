"""etcd 3.5.1 to 3.5.19 keep each member in the backend as it was added."""

from contextlib import closing
from random import Random

import pytest

import miniet
from miniet.backend import Backend, BoltSnapshot, import_bolt_file
from miniet.clock import SystemClock
from miniet.common.schema import MEMBERS_BUCKET
from miniet.engine.membership import Member
from miniet.server.member.bootstrap import build_member
from miniet.server.rpc.recorders import Durations
from tests.conformance.etcd.test_takeover import SOON, program
from tests.support.api_client import ApiClient
from tests.support.real_etcd import RealEtcd

pytestmark = pytest.mark.etcd


def store_member(database, member):
    """Overwrite a member's record in a bbolt file."""
    import_bolt_file(database, {}, sync=False).unlink()
    with closing(Backend(database, quota_bytes=0, durable=False)) as backend:
        backend.open()
        backend.batch_tx.put(MEMBERS_BUCKET, b"%x" % member.member_id, member.to_json())
        backend.commit()
        with backend.read_tx() as read_tx:
            content = b"".join(BoltSnapshot(read_tx))
    database.write_bytes(content)


@pytest.mark.parametrize("snapshot_count", [5, 1000], ids=["in_snapshot", "in_log"])
def test_miniet_recovers_current_member_names_and_urls_from_etcd_3_5_data(
    tmp_path, snapshot_count
):
    flags = (*SOON, f"--snapshot-count={snapshot_count}")
    etcd = RealEtcd(tmp_path / "data", *flags, binary=program("etcd", "3.5"))
    with etcd, ApiClient(etcd.client_url.removeprefix("http://")) as client:
        added_urls = ("http://127.0.0.1:1",)
        other_id = client.call(
            "MemberAdd", peerURLs=added_urls, isLearner=True
        ).member.ID
        client.call("MemberUpdate", ID=other_id, peerURLs=["http://127.0.0.1:2"])
        client.refusal("MemberUpdate", ID=other_id, peerURLs=[etcd.peer_url])
        for _ in range(20):
            client.put(b"k")
        own_id = client.status().header.member_id
        expected = client.call("MemberList").members
    database = etcd.data_dir / "member/snap/db"
    store_member(database, Member(other_id, added_urls, is_learner=True))
    store_member(database, Member(own_id, (etcd.peer_url,)))

    config = miniet.Config(emulate="3.5")
    parts = (SystemClock(), Random(1), Durations())
    with closing(build_member(config, etcd.data_dir, (), *parts)) as built:
        found = built.engine.membership.members

    assert [(each.name, each.peer_urls, each.client_urls) for each in found] == [
        (each.name, tuple(each.peerURLs), tuple(each.clientURLs)) for each in expected
    ]
