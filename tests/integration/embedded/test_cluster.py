"""`miniet.Cluster`: members that stop, pause, and lose each other."""

import os
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.status import is_serving
from miniet.probe.metrics import MetricSample
from tests.support.served import wait_until

CATCH_UP = 100


@pytest.fixture(scope="module")
def started() -> Iterator[miniet.Cluster]:
    # With a shorter election timeout, a busy machine causes unexpected elections.
    with miniet.Cluster(3, flags=[f"--snapshot-catchup-entries={CATCH_UP}"]) as cluster:
        yield cluster


@pytest.fixture
def cluster(started: miniet.Cluster) -> miniet.Cluster:
    """Three members that run and hear each other, without keys."""
    started.reset()
    return started


def put(member: Member, key: bytes) -> None:
    with EtcdClient(member.endpoint, timeout_s=10) as client:
        client.put(key)


def metrics(member: Member) -> MetricSample:
    with urllib.request.urlopen(f"http://{member.endpoint}/metrics") as page:
        return MetricSample.parse(page.read().decode())


def keys(member: Member, *, serializable: bool = False) -> list[bytes]:
    with EtcdClient(member.endpoint, timeout_s=10) as client:
        found = client.range(b"\0", b"\0", serializable=serializable).kvs
        return [each.key for each in found]


def test_writes_to_one_member_are_readable_on_another(
    cluster: miniet.Cluster,
) -> None:
    first, second, third = cluster.members
    put(first, b"a")
    put(second, b"b")
    assert keys(third) == [b"a", b"b"]


def test_new_leader_is_elected_when_the_leader_stops(cluster: miniet.Cluster) -> None:
    old = cluster.leader
    old.stop()
    new = cluster.leader
    assert new is not old
    put(new, b"meanwhile")
    old.start()
    assert keys(old) == [b"meanwhile"]


def test_paused_leader_is_replaced_and_catches_up_after_resume(
    cluster: miniet.Cluster,
) -> None:
    old = cluster.leader
    old.pause()
    assert old.state == "paused"
    put(cluster.leader, b"meanwhile")
    old.resume()
    assert keys(old) == [b"meanwhile"]


def test_partitioned_member_stops_serving_until_the_partition_heals(
    cluster: miniet.Cluster,
) -> None:
    alone = cluster.leader
    cluster.partition(alone)
    put(cluster.leader, b"meanwhile")
    assert not is_serving(alone.endpoint)
    assert keys(alone, serializable=True) == []
    cluster.heal()
    alone.wait_serving()
    assert keys(alone) == [b"meanwhile"]


def test_cluster_has_no_leader_when_all_members_are_down_until_two_restart(
    cluster: miniet.Cluster,
) -> None:
    first, second, third = cluster.members
    first.kill()
    second.kill()
    third.kill()
    with pytest.raises(miniet.NotRunningError, match="its members is down"):
        _ = cluster.leader
    first.start()
    second.start()
    assert cluster.leader in (first, second)


def test_crashed_member_reports_its_signal(cluster: miniet.Cluster) -> None:
    member = cluster.members[0]
    assert member.pid is not None
    os.kill(member.pid, signal.SIGKILL)
    assert member.has_crashed(5)
    assert member.state.startswith("ended by SIGKILL")
    assert member.pid is None


@pytest.mark.parametrize(
    ("reason", "rest"),
    [
        ("panic: detected disallowed v2 WAL [recovered]", "\ngoroutine 144 [running]:"),
        ("fatal error: out of memory", "\nruntime stack:"),
        ('{"level":"panic","msg":"failed"', ',"stacktrace":"main"}\npanic: failed'),
        ("2027-01-03T11:19:25Z\tfatal\tetcd.go:183\tdiscovery failed", "\nmain.main"),
        ("2027-01-03 11:18:59 C | mvcc/backend: cannot open database", "\npanic: x"),
        ('invalid value "x" for flag -snapshot-count: parse error', "\nUsage:"),
        ("the member has been permanently removed from the cluster", "\nstopped"),
        ("miniet: open /nope: no such file or directory", ""),
        ("MemoryError", ""),
    ],
)
def test_last_words_method_returns_a_members_exit_reason_from_its_log(
    tmp_path, reason, rest
):
    member = Member("infra1", ["etcd"], "127.0.0.1:0", tmp_path, {}, 0, bool)
    member.log_path.write_text(
        '{"level":"info","msg":"failed to detect default host","error":"no route"}\n'
        '{"level":"error","msg":"dial failed","error":"connection refused"}\n'
        f"{reason}{rest}\n"
    )
    assert member.last_words() == reason


def test_raft_status_returns_none_if_the_member_is_killed_during_the_call(monkeypatch):
    with miniet.Cluster(1, has_gates=False) as cluster:
        member = cluster.members[0]
        pipe = member._process.pipe
        send = pipe.send
        monkeypatch.setattr(pipe, "send", lambda *sent: (send(*sent), member.kill()))
        assert member.raft_status() is None


def test_reset_removes_keys_and_leases(cluster: miniet.Cluster) -> None:
    with EtcdClient(cluster.endpoints[0]) as client:
        client.put(b"key", lease=client.grant(60))
        cluster.reset()
        assert not client.leases()
        assert not client.range(b"\0", b"\0").kvs


def test_starting_a_member_of_a_stopped_cluster_raises() -> None:
    with miniet.Cluster(1, has_gates=False) as cluster:
        member = cluster.members[0]
    with pytest.raises(miniet.StartError, match="stopped or replaced"):
        member.start()


FORGETFUL = """
import os
import sys
import miniet
from miniet.client import EtcdClient
cluster = miniet.Cluster(1, sys.argv[1])
cluster.start()
with EtcdClient(cluster.endpoints[0]) as client:
    client.put(b"key")
print(cluster.endpoints[0], flush=True)
if sys.argv[2] != "0":
    os.kill(os.getpid(), int(sys.argv[2]))
"""


@pytest.mark.parametrize("ended_by", [0, signal.SIGKILL])
def test_members_exit_with_their_parent_and_keep_their_data_and_ports(
    tmp_path: Path, ended_by: int
) -> None:
    done = subprocess.run(
        [sys.executable, "-c", FORGETFUL, str(tmp_path / "data"), str(int(ended_by))],
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    assert done.returncode == -ended_by
    endpoint = done.stdout.strip()
    wait_until(lambda: not is_serving(endpoint), "the member has ended")
    with miniet.Cluster(1, tmp_path / "data") as again:
        assert again.endpoints == (endpoint,)
        assert keys(again.members[0]) == [b"key"]


def test_user_cannot_pass_a_flag_that_the_cluster_sets_for_each_member() -> None:
    with pytest.raises(miniet.ConfigError, match="the cluster sets --name"):
        miniet.Cluster(flags=["--name=me"])


def test_failed_member_startup_stops_all_members() -> None:
    cluster = miniet.Cluster(3, flags=["--no-such-flag"])
    with pytest.raises(miniet.StartError, match="no-such-flag"):
        cluster.start()
    assert not any(member.is_running for member in cluster.members)


def test_startup_timeout_quotes_the_end_of_the_log(monkeypatch):
    script = "echo a harmless error; echo cannot publish; exec sleep 600"
    with miniet.Cluster(1, has_gates=False) as cluster:
        [member] = cluster.members
        member.stop()
        member._command, member._has_pipe = ["sh", "-c", script], False
        member.spawn()
        wait_until(lambda: "publish" in member.log_path.read_text(), "its output")
        monkeypatch.setattr("miniet.embedded.cluster.member.START_S_MAX", 0)
        with pytest.raises(miniet.StartError, match="is not serving: cannot publish"):
            member.wait_serving()


@pytest.fixture
def new_cluster():
    """A cluster whose counters start at zero."""
    with miniet.Cluster(3, flags=[f"--snapshot-catchup-entries={CATCH_UP}"]) as cluster:
        yield cluster


def test_lagging_follower_gets_a_snapshot_that_shows_in_the_metrics(
    new_cluster: miniet.Cluster,
) -> None:
    cluster = new_cluster
    leader = cluster.leader
    follower = next(each for each in cluster.members if each is not leader)
    follower.stop()
    with EtcdClient(leader.endpoint) as client:
        client.put_all((b"key", b"") for _ in range(CATCH_UP + 300))
    follower.start()
    sent = "etcd_network_snapshot_send_success"
    wait_until(lambda: metrics(leader).get(sent) == 1, "the leader counts the snapshot")
    received = metrics(follower)
    assert received.get("etcd_network_snapshot_receive_success") == 1
    bytes_received = received.get("etcd_network_peer_received_bytes_total") or 0
    assert bytes_received > 20_000  # more than the last entries: an empty file's pages
    assert follower.capture().counts.peer_received_bytes_total >= bytes_received
    active = "etcd_network_active_peers"
    wait_until(lambda: metrics(follower).get(active) == 2, "both peers are connected")
    assert received.get("etcd_network_known_peers") == 3


def test_each_member_returns_a_memory_capture(cluster: miniet.Cluster) -> None:
    put(cluster.members[0], b"key")
    for member in cluster.members:
        assert keys(member) == [b"key"]
        capture = member.capture("loaded")
        assert capture.label == "loaded"
        assert capture.counts.key_count == 1
        assert capture.process is not None


def test_leader_reports_inflight_bytes_for_a_paused_follower(
    cluster: miniet.Cluster,
) -> None:
    leader = cluster.leader
    paused = next(each for each in cluster.members if each is not leader)
    paused.pause()
    value = bytes(1 << 20)
    with EtcdClient(leader.endpoint) as client:
        client.put(b"key", value)
        client.put(b"key", value)
    counts = leader.capture().counts
    assert counts.raft_inflight_bytes > 2 << 20
    assert counts.raft_inflight_count >= 2
    paused.resume()
    paused.wait_serving()
    assert keys(paused) == [b"key"]


@pytest.mark.extended
def test_reopening_a_cluster_does_not_import_protobuf(tmp_path):
    """Programs configure protobuf through variables that it reads on import."""
    program = """
import sys, miniet
for options in {}, {}, {"command": [sys.executable, "-m", "miniet", "serve"]}:
    with miniet.Cluster(1, sys.argv[1], has_gates=False, **options):
        assert "google.protobuf" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True)
