"""Which release a member follows, given what its peers name."""

import pytest

from miniet.errors import DataError
from miniet.peer import rules_in
from miniet.server.member.followed import FollowedRelease


def etcd(version):
    return rules_in({"x-server-version": version})


def follower(name):
    return rules_in({"x-server-version": "3.6.14", "x-miniet-follows": name})


@pytest.mark.parametrize(
    ("saved", "peers", "chosen"),
    [
        (None, [follower("none"), etcd("unknown")], "none"),
        (None, [etcd("3.5.10"), etcd("3.5.9"), etcd("3.6.0")], "3.5.9"),
        (None, [etcd("3.7.0"), follower("none")], "3.7.0"),
        (None, [follower("3.4.23"), follower("none")], "3.4.23"),
        ("3.4.23", [follower("3.5.33")], "3.4.23"),
        ("3.4.23", [etcd("3.5.33"), follower("3.4.23")], "3.5.33"),
    ],
)
def test_oldest_etcd_decides_and_is_saved(tmp_path, saved, peers, chosen):
    path = tmp_path / "followed"
    if saved:
        path.write_text(saved)
    followed = FollowedRelease(path, is_durable=True)
    followed.peers = dict(enumerate(peers))
    followed.choose(followed.peers)
    assert followed.name == FollowedRelease(path, is_durable=True).name == chosen
    assert path.exists() == (chosen != "none")


def test_removed_member_counts_only_if_it_was_the_last_etcd(tmp_path):
    followed = FollowedRelease(tmp_path / "followed", is_durable=False)
    followed.peers = {1: etcd("3.4.23"), 2: etcd("3.5.33")}
    for members, name in [({1, 2}, "3.4.23"), ({2}, "3.5.33"), ((), "3.5.33")]:
        followed.choose(members)
        assert followed.name == name


def test_damaged_file_is_reported(tmp_path):
    (path := tmp_path / "followed").write_bytes(b"\xff")
    with pytest.raises(DataError, match=r"followed: .*--emulate"):
        FollowedRelease(path, is_durable=False)
