"""A `Cluster` of real etcds waits for each member's startup, and harms no member."""

import shutil
import socket
from functools import partial
from itertools import product

import pytest

import miniet
from miniet.embedded.cluster.layout import Address
from miniet.embedded.cluster.ports import free_ports
from miniet.embedded.cluster.status import read_release
from miniet.pb import rpc_pb2
from miniet.releases import CURRENT
from tests.support.binaries import find_binary
from tests.support.served import wait_until

pytestmark = pytest.mark.etcd
MUTUAL_TLS = {"tls": True, "flags": ["--client-cert-auth"]}
SETUPS = {
    "auth": {"users": {"app": "secret"}},
    "tls": MUTUAL_TLS,
    "tls-auth": MUTUAL_TLS | {"users": {"app": "secret"}},
    "NOSPACE": {},
    "CORRUPT": {},
    "no-gateway": {"flags": ["--enable-grpc-gateway=false"]},
    "learner": {"flags": ["--strict-reconfig-check=false"]},
}
QUICK_SETUPS = {("3.4", "tls-auth"), ("3.4", "learner"), ("3.6", "CORRUPT")}


def binary_of(release):
    return find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")


def is_ready(member):
    return member._link().call("is_serving", 1.0)


def raise_alarm(member, name):
    member_id = member.raft_status().member_id
    alarm = rpc_pb2.AlarmRequest(action="ACTIVATE", alarm=name, memberID=member_id)
    member.client().call("Maintenance/Alarm", alarm, rpc_pb2.AlarmResponse)


def rejoin_as_learner(cluster, member):
    leader = cluster.leader
    removal = rpc_pb2.MemberRemoveRequest(ID=member.raft_status().member_id)
    leader.client().call("Cluster/MemberRemove", removal, rpc_pb2.MemberRemoveResponse)
    member.kill()
    url = cluster._addresses[cluster.members.index(member)].peer_url
    addition = rpc_pb2.MemberAddRequest(peerURLs=[url], isLearner=True)
    leader.client().call("Cluster/MemberAdd", addition, rpc_pb2.MemberAddResponse)
    shutil.rmtree(member.data_dir)
    member._command = [*member._command, "--initial-cluster-state=existing"]


def upgrade(cluster, program, release):
    program.unlink()
    program.symlink_to(binary_of(release))
    for member in cluster.members:
        member.restart()
    peers = [member._peer_endpoint for member in cluster.members]
    wait_until(
        lambda: all(read_release(p, of_cluster=True).line == release for p in peers),
        "the cluster version",
    )


@pytest.mark.parametrize(
    ("release", "setup"),
    [
        pytest.param(*pair, marks=() if pair in QUICK_SETUPS else pytest.mark.slow)
        for pair in product(CURRENT, SETUPS)
    ],
)
def test_readiness_probe_needs_a_quorum_and_commits_no_raft_entry(
    tmp_path, release, setup
):
    with miniet.Cluster(
        2, tmp_path, command=[binary_of(release)], **SETUPS[setup]
    ) as cluster:
        leader = cluster.leader
        (member,) = (each for each in cluster.members if each is not leader)
        read = partial(read_release, member._peer_endpoint, of_cluster=True)
        wait_until(read, "the cluster version")
        if setup in ("NOSPACE", "CORRUPT"):
            raise_alarm(leader, setup)
        if setup == "learner":
            rejoin_as_learner(cluster, member)
        member.restart()
        committed = leader.client().status().raftIndex
        assert all(is_ready(member) for _ in range(10))
        assert leader.client().status().raftIndex == committed

        leader.kill()
        if release == "3.4" and setup in ("no-gateway", "learner"):
            member.kill()  # the probe knows only whether it has had a leader
            member.spawn()
            wait_until(partial(read_release, member._peer_endpoint), "the startup")
        assert not is_ready(member)
        member.kill()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("releases", "flags", "panic"),
    [
        (("3.4", "3.5", "3.6"), [], ""),
        (("3.5", "3.6", "3.7"), [], "unmarshal should never fail"),
        (("3.5", "3.6", "3.7"), ["--snapshot-count=1"], ""),
    ],
)
def test_two_rolling_upgrades_succeed_or_panic_as_they_do_on_standalone_etcd(
    tmp_path, releases, flags, panic
):
    first, second, third = releases
    program = tmp_path / "etcd"
    program.symlink_to(binary_of(first))
    with miniet.Cluster(3, tmp_path, command=[str(program)], flags=flags) as cluster:
        cluster.load({"key": "value"})
        upgrade(cluster, program, second)
        if panic:
            with pytest.raises(miniet.StartError, match=panic):
                upgrade(cluster, program, third)
        else:
            upgrade(cluster, program, third)
            assert cluster.dump() == {"key": "value"}


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_rolling_upgrades_from_etcd_3_4_to_3_6_fail_if_no_key_was_written(tmp_path):
    """The members of 3.6 reject their peers as removed, also without miniet."""
    program = tmp_path / "etcd"
    program.symlink_to(binary_of("3.4"))
    with miniet.Cluster(3, tmp_path, command=[str(program)]) as cluster:
        upgrade(cluster, program, "3.5")
        with pytest.raises(miniet.StartError):
            upgrade(cluster, program, "3.6")
        logs = (each.log_path.read_text() for each in cluster.members)
        assert any("from removed member" in log or "was removed" in log for log in logs)


@pytest.mark.parametrize("release", CURRENT)
@pytest.mark.parametrize(
    ("flag", "reason"),
    [
        ("--no-such-flag", "flag provided but not defined: -no-such-flag"),
        ("--heartbeat-interval=900", "should be at least as 5 times"),
        ("--log-level=x", 'panic: .* "x"'),
        ("--listen-metrics-urls=http://127.0.0.1:{port}", "address already in use"),
    ],
)
def test_start_error_quotes_the_reason_for_the_exit(release, flag, reason):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        flags = [flag.format(port=taken.getsockname()[1])]
        command = [binary_of(release)]
        with pytest.raises(miniet.StartError, match=reason):
            miniet.Cluster(1, command=command, flags=flags, has_gates=False).start()


@pytest.mark.parametrize(
    ("release", "settings"),
    [
        pytest.param("3.4", {}, marks=pytest.mark.slow),
        pytest.param("3.5", {}, marks=pytest.mark.slow),
        ("3.6", {}),
        ("3.6", {"tls": True, "users": {"app": "secret"}}),
        pytest.param("3.7", {}, marks=pytest.mark.slow),
    ],
    ids=["3.4", "3.5", "3.6", "3.6-secured", "3.7"],
)
def test_follower_becomes_ready_even_if_it_gets_its_startup_entry_in_a_snapshot(
    release, settings
):
    binary = binary_of(release)
    flags = ["--snapshot-count=100"]
    with miniet.Cluster(3, command=[binary], flags=flags, **settings) as cluster:
        follower = next(each for each in cluster.members if each is not cluster.leader)
        follower.stop()
        client = cluster.client()
        revision = client.put_all([(b"key", b"")] * 5500)
        index = client.status().raftAppliedIndex

        # The follower can connect to its peers, but they cannot send it a snapshot.
        port = cluster._addresses[cluster.members.index(follower)].peer_port
        cluster._gates.shut_out({port: [each.peer_url for each in cluster._addresses]})
        follower.spawn()
        wait_until(lambda: client.status().raftAppliedIndex > index, "its proposal")
        cluster.heal()

        follower.wait_serving()
        assert follower.client().put("key") == revision + 1


@pytest.mark.parametrize(
    ("old", "new", "entry_count"),
    [
        ("3.4", "3.5", 0),
        pytest.param("3.5", "3.5", 0, marks=pytest.mark.slow),
        ("3.5", "3.6", 1),
    ],
)
def test_cluster_commits_a_raft_entry_to_unblock_a_starting_member_only_if_needed(
    tmp_path, monkeypatch, old, new, entry_count
):
    binaries = [find_binary("etcd", release) for release in (old, new)]
    if not all(binaries):
        pytest.skip(f"needs etcd {old} and {new}")
    monkeypatch.setattr("miniet.embedded.cluster.member.APPLY_LAG_MAX", 0)
    program = tmp_path / "etcd"
    program.symlink_to(binaries[0])
    with miniet.Cluster(3, command=[str(program)]) as cluster:
        for member in cluster.members:
            read = partial(read_release, member._peer_endpoint, of_cluster=True)
            wait_until(read, "the cluster version")
        program.unlink()
        program.symlink_to(binaries[1])
        first, second, _ = cluster.members
        first.restart()
        second.restart()
        client = cluster.client()
        client.put("before")
        index = client.status().raftIndex

        second._unblock_startup()

        client.put("after")
        assert client.status().raftIndex == index + entry_count + 1
        assert all(member.is_running for member in cluster.members)


def test_another_server_on_a_members_port_is_not_taken_for_that_member(etcd):
    address = Address("infra1", int(etcd.endpoint.rpartition(":")[2]), *free_ports(1))
    cluster = miniet.Cluster(
        1, command=[binary_of("3.6")], addresses=[address], has_gates=False
    )
    with pytest.raises(miniet.StartError, match="another server listens"), cluster:
        pass
