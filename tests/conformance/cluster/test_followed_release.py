"""Without `--emulate`, miniet applies entries as the etcds in its cluster do."""

import shutil
from contextlib import contextmanager, suppress

import pytest

import miniet
from miniet.errors import DataError
from tests.conformance.cluster.cluster import Cluster, retried
from tests.conformance.cluster.node import ETCD, MINIET, Kind, Node
from tests.conformance.cluster.test_older_members import has_version
from tests.conformance.etcd.test_takeover import LATE, SOON
from tests.support.alarm_histories import alarm_fields
from tests.support.api_client import ApiClient, CallRefused
from tests.support.binaries import find_binary
from tests.support.fingerprint import fingerprint
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

OLD, NEWER, NEW = (Kind(ETCD, release) for release in ("3.4", "3.5", "3.6"))
DEFAULT = Kind(MINIET, "")

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(
        not all(kind.is_here for kind in (OLD, NEWER, NEW)),
        reason="etcd 3.4, 3.5 or 3.6 is not installed",
    ),
]


@contextmanager
def client_of(endpoint, user):
    with ApiClient(endpoint) as client:
        client.log_in(user, "pw")
        yield client


def enable_auth(endpoint):
    """Add `root`, and `writer`, who may write all keys but read none."""
    with ApiClient(endpoint) as client:
        for name in ("root", "writer"):
            client.call("UserAdd", name=name, password="pw")
            client.call("RoleAdd", name=name)
            client.call("UserGrantRole", user=name, role=name)
        write = {"permType": "WRITE", "key": b"\0", "range_end": b"\0"}
        client.call("RoleGrantPermission", name="writer", perm=write)
        client.call("AuthEnable")


def put_disputed(endpoint, key):
    """Propose a txn that etcd 3.4.23 applies, and that 3.5.33 and 3.6.14 deny."""
    with client_of(endpoint, "writer") as client, suppress(CallRefused):
        client.call("Txn", success=[{"request_put": {"key": key, "prev_kv": True}}])


def assert_keys(nodes, *keys):
    for node in nodes:
        with client_of(node.endpoint, "root") as client:
            found = tuple(each.key for each in client.everything().kvs)
            assert found == keys, str(node)


def wait_until_started(node):
    """Like `Node.wait_answering`, but works with authentication."""

    def has_logged_in():
        assert not node.has_ended, node.log_end
        with suppress(CallRefused), client_of(node.endpoint, "root") as client:
            return bool(client.everything())

    wait_until(has_logged_in, f"{node} serves", 60, 0.05)


def restart(*nodes):
    for node in nodes:
        node.server.kill()
    for node in nodes:
        node.server.spawn()
    for node in nodes:
        wait_until_started(node)


@contextmanager
def running(node):
    node.server.spawn()
    try:
        yield
    finally:
        node.server.kill()


@pytest.mark.parametrize("kind", [OLD, NEW], ids=str)
def test_founder_applies_disputed_entries_as_etcd_does(tmp_path, kind):
    with Cluster(tmp_path, [kind, DEFAULT]) as cluster:
        etcd, own = (node.endpoint for node in cluster.nodes)
        with ApiClient(etcd) as client, ApiClient(own) as other:
            client.call("RoleAdd", name="backwards")
            with suppress(CallRefused):
                backwards = {"key": b"b", "range_end": b"a"}
                client.call("RoleGrantPermission", name="backwards", perm=backwards)
            roles = [each.call("RoleGet", role="backwards") for each in (client, other)]
            assert [len(role.perm) for role in roles] == [kind is OLD] * 2

            client.call("Alarm", action="ACTIVATE", alarm="NOSPACE", memberID=1)
            nested = {"request_txn": {"success": [{"request_put": {"key": b"a"}}]}}
            with suppress(CallRefused):
                client.call("Txn", success=[nested])
            client.call("Alarm", action="DEACTIVATE", alarm="NOSPACE", memberID=1)
        enable_auth(etcd)
        put_disputed(etcd, b"b")
        assert_keys(cluster.nodes, *((b"a", b"b") if kind is OLD else ()))


def test_new_member_applies_the_history_as_etcd_did(tmp_path):
    with Cluster(tmp_path, [OLD]) as cluster:
        [etcd] = cluster.nodes
        enable_auth(etcd.endpoint)
        put_disputed(etcd.endpoint, b"a")
        with client_of(etcd.endpoint, "root") as client:
            client.call("AuthDisable")
        with ApiClient(cluster.add(DEFAULT).endpoint) as client:
            assert retried(client, "Range", key=b"a").count == 1
        assert not cluster.snapshots[MINIET]


def test_wal_is_replayed_by_the_same_rules_while_etcd_is_down(tmp_path):
    cluster = Cluster(tmp_path, [OLD, DEFAULT, DEFAULT])
    etcd, *others = cluster.nodes
    for node in others:
        node.server.flags += (*LATE, "--snapshot-count=1000")
    with cluster:
        enable_auth(etcd.endpoint)
        put_disputed(etcd.endpoint, b"a")
        assert_keys(cluster.nodes, b"a")
        etcd.server.kill()
        restart(*others)
        assert_keys(others, b"a")


def test_member_that_never_reaches_etcd_learns_the_rules_from_another_miniet(tmp_path):
    cluster = Cluster(tmp_path, [OLD, DEFAULT, DEFAULT])
    etcd, first, late = cluster.nodes
    cluster.nodes.remove(late)
    with cluster:
        enable_auth(etcd.endpoint)
        put_disputed(etcd.endpoint, b"a")
        assert_keys(cluster.nodes, b"a")
        etcd.server.kill()
        with running(late):
            wait_until_started(late)
            assert_keys([first, late], b"a")
            assert not late.snapshot_count


def test_etcd_3_4_may_start_after_the_other_founders(tmp_path):
    cluster = Cluster(tmp_path, [DEFAULT, DEFAULT, OLD])
    etcd = cluster.nodes.pop()
    with cluster, running(etcd):
        etcd.wait_answering()
        enable_auth(etcd.endpoint)
        put_disputed(etcd.endpoint, b"a")
        assert_keys([*cluster.nodes, etcd], b"a")


def test_rules_follow_a_rolling_upgrade(tmp_path):
    with Cluster(tmp_path, [OLD, OLD, DEFAULT]) as cluster:
        first, second, own = cluster.nodes
        enable_auth(first.endpoint)
        put_disputed(first.endpoint, b"a")
        for node in (first, second):
            assert_keys(cluster.nodes, b"a")
            assert "rules of etcd 3.5" not in own.log
            node.server.stop()
            node.server._binary = find_binary(ETCD, NEWER.release)
            node.server.environment = {}  # 3.5 cannot verify the files of 3.4
            restart(node)
        wait_until(lambda: "rules of etcd 3.5" in own.log, "miniet hears the last etcd")
        put_disputed(first.endpoint, b"b")
        assert_keys(cluster.nodes, b"a")


def test_explicit_release_replaces_the_followed_one(tmp_path):
    with Cluster(tmp_path, [OLD, DEFAULT]) as cluster:
        etcd, own = cluster.nodes
        enable_auth(etcd.endpoint)
        own.server.flags += ("--emulate=3.6",)
        restart(own)
        put_disputed(etcd.endpoint, b"a")
        assert_keys([own])
        assert not (own.server.data_dir / "member/followed-release").exists()


def test_member_refuses_to_join_etcds_whose_rules_differ(tmp_path):
    with Cluster(tmp_path, [OLD, NEWER]) as cluster:
        node = Node("late", DEFAULT, tmp_path)
        with ApiClient(cluster.nodes[0].endpoint) as client:
            wait_until(lambda: has_version(cluster.nodes, "3.4"), "a version", 30)
            retried(client, "MemberAdd", peerURLs=[node.peer_url], isLearner=True)
            version = client.status().version
        cluster.check_equal()
        node.configure([*cluster.nodes, node], "existing")
        with running(node):
            node.wait_end()
        assert f"start with --emulate={version}" in node.log
        assert not node.server.data_dir.exists()


def test_conversion_needs_the_release_only_to_replay_a_disputed_entry(tmp_path):
    etcd = RealEtcd(tmp_path / "data", *SOON, *LATE)
    endpoint = etcd.client_url.removeprefix("http://")
    with etcd:
        enable_auth(endpoint)
        put_disputed(endpoint, b"a")
        etcd.kill()
    killed = shutil.copytree(etcd.data_dir, tmp_path / "killed")
    before = fingerprint(killed)
    with pytest.raises(DataError, match=r"--emulate.*cluster version: 3\.4"):
        miniet.Server(killed, convert_etcd_data=True).start()
    assert fingerprint(killed) == before
    with miniet.Server(killed, convert_etcd_data=True, emulate="3.4.23") as server:
        assert server.dump() == {"a": ""}

    with etcd:  # applies the entry
        pass
    with miniet.Server(etcd.data_dir, convert_etcd_data=True) as server:
        assert server.dump() == {"a": ""}


@pytest.mark.parametrize("has_alarm", [False, True])
def test_nested_txn_without_auth_is_disputed_only_under_an_alarm(tmp_path, has_alarm):
    put = {"request_put": {"key": b"a"}}
    with RealEtcd(tmp_path / "data", *SOON, *LATE) as etcd:
        with ApiClient(etcd.client_url.removeprefix("http://")) as client:
            if has_alarm:
                client.call("Alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
            client.call("Txn", success=[{"request_txn": {"success": [put]}}])
        etcd.kill()
    server = miniet.Server(etcd.data_dir, convert_etcd_data=True)
    if has_alarm:
        with pytest.raises(DataError, match="depends on etcd's release"):
            server.start()
    else:
        with server:
            assert server.dump() == {"a": ""}


def test_unapplied_alarm_is_disputed_if_auth_is_enabled(tmp_path):
    with RealEtcd(tmp_path / "data", *SOON, *LATE) as etcd:
        endpoint = etcd.client_url.removeprefix("http://")
        enable_auth(endpoint)
        with client_of(endpoint, "root") as client:
            client.call("Put", key=b"a")
            client.call("Alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
        with ApiClient(endpoint) as client:
            client.call("DeleteRange", key=b"a")
        etcd.kill()
    with pytest.raises(DataError, match="depends on etcd's release"):
        miniet.Server(etcd.data_dir, convert_etcd_data=True).start()
    with miniet.Server(etcd.data_dir, convert_etcd_data=True, emulate="3.4") as server:
        assert server.dump() == {}


@pytest.mark.parametrize(
    ("history", "is_disputed"),
    [
        ("-NOSPACE1 +NOSPACE1", True),
        ("+NOSPACE1", False),
        ("-NOSPACE2 +NOSPACE1", False),
        ("-NOSPACE1 +NOSPACE1 -NOSPACE1", False),
    ],
)
def test_stored_alarm_is_disputed_only_if_it_is_raised_anew(
    tmp_path, history, is_disputed
):
    with RealEtcd(tmp_path / "data", *SOON, *LATE) as etcd:
        enable_auth(etcd.endpoint)
        with client_of(etcd.endpoint, "root") as client:
            client.call("Put", key=b"a")
            client.call("Alarm", **alarm_fields("+NOSPACE1"))
            client.call("Hash")  # commits the backend
            for step in history.split():
                client.call("Alarm", **alarm_fields(step))
            client.call("DeleteRange", key=b"a")
        etcd.kill()
    server = miniet.Server(etcd.data_dir, convert_etcd_data=True)
    if is_disputed:
        with pytest.raises(DataError, match="depends on etcd's release"), server:
            pass
    else:
        with server:
            assert server.dump() == {}


def test_conversion_does_not_apply_a_delete_that_was_denied_before_an_alarm(tmp_path):
    with RealEtcd(tmp_path / "data") as etcd:
        enable_auth(etcd.endpoint)
        with client_of(etcd.endpoint, "root") as client:
            client.call("Put", key=b"a")
            with ApiClient(etcd.endpoint) as anonymous:
                assert anonymous.refusal("DeleteRange", key=b"a")
            client.call("Alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
    with miniet.Server(etcd.data_dir, convert_etcd_data=True, emulate="3.4") as server:
        assert server.dump() == {"a": ""}
