"""`miniet observe`: what it shows of a cluster, and that it always leaves."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main
from miniet.client import NO_CREDENTIALS, ClientError, EtcdClient
from miniet.pb import rpc_pb2
from miniet.tools.observer import ObserveError, Observer, plan_of, resources
from miniet.tools.observer import observer as observer_module
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.server_cluster import ServerCluster
from tests.support.tls_files import Files

ETCD = find_binary("etcd", "3.6")
STEADY = {
    # A slow disk or a pause of one member must not cause an election.
    "unsafe_no_fsync": True,
    "heartbeat_interval_ms": 100,
    "election_timeout_ms": 2000,
    # Otherwise the members must be connected for 5 s before another one may join.
    "strict_reconfig_check": False,
}


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdClient]:
    if ETCD is None:
        pytest.skip("there is no etcd 3.6 here")
    directory = tmp_path_factory.mktemp("etcd") / "data"
    with (
        RealEtcd(directory, binary=ETCD) as server,
        EtcdClient(server.client_url) as client,
    ):
        client.put_all((b"/jobs/%d" % number, bytes(10_000)) for number in range(100))
        yield client


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The place of the observers' files; nothing may be left there."""
    path = tmp_path / "observers"
    path.mkdir()
    monkeypatch.setenv("TMPDIR", str(path))
    yield path
    assert list(path.iterdir()) == []


@pytest.fixture
def closed_url():
    """A URL whose port is reserved and refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


@contextmanager
def joined(client, **changes):
    observer = Observer(client.endpoint.address, NO_CREDENTIALS)
    try:
        observer.join(replace(plan_of(client), **changes))
        yield observer
    finally:
        observer.leave()


def alarms(client):
    request = rpc_pb2.AlarmRequest()
    return list(client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse).alarms)


def listening_ports(pid):
    sockets = {
        os.path.realpath(fd).rpartition("/")[2]
        for fd in Path(f"/proc/{pid}/fd").iterdir()
    }
    tables = Path(f"/proc/{pid}/net").glob("tcp*")
    rows = [line.split() for table in tables for line in table.read_text().splitlines()]
    return [
        int(row[1][-4:], 16)
        for row in rows
        if row[3] == "0A" and f"socket:[{row[9]}]" in sockets
    ]


def observe(client: EtcdClient, *words: str, answer: str = "") -> Result:
    words = ("observe", client.endpoint.address, "--for=0", *words)
    return CliRunner().invoke(main, words, input=answer)


@contextmanager
def observing(client: EtcdClient) -> Iterator[subprocess.Popen[str]]:
    """Run the command until its first line is there."""
    command = [sys.executable, "-m", "miniet", "observe", client.endpoint.address]
    with subprocess.Popen(
        [*command, "--yes", "--json"],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        env=os.environ | {"PYTHONUNBUFFERED": "1"},
        # A background job ignores SIGQUIT, and a child would inherit that.
        preexec_fn=lambda: signal.signal(signal.SIGQUIT, signal.SIG_DFL),
    ) as process:
        assert process.stdout is not None
        try:
            assert json.loads(process.stdout.readline())["counts"]["key_count"] == 100
            yield process
        finally:
            process.kill()


def learners(client: EtcdClient) -> list[Any]:
    return [member for member in client.members() if member.isLearner]


def promote(client: EtcdClient) -> bool:
    """Give the learner a vote, if it is in sync."""
    (own,) = learners(client)
    request = rpc_pb2.MemberPromoteRequest(ID=own.ID)
    try:
        client.call("Cluster/MemberPromote", request, rpc_pb2.MemberPromoteResponse)
    except ClientError:
        return False
    return True


@pytest.mark.etcd
def test_report_shows_the_keys_stored_in_the_cluster(etcd: EtcdClient) -> None:
    seen = observe(etcd, answer="y\n")
    assert seen.exit_code == 0, seen.output
    assert "(1 member, etcd 3." in seen.stderr
    assert "100 keys, 100 revisions" in seen.stdout
    assert "/jobs/ holds 100 % of 977." in seen.stdout
    assert max(map(len, seen.stdout.splitlines())) <= 80
    assert len(etcd.members()) == 1


@pytest.mark.etcd
@pytest.mark.skipif(ETCD is None, reason="there is no etcd 3.6 here")
def test_observe_reports_the_leaders_large_raft_log_even_if_its_own_log_is_small(
    tmp_path,
):
    flags = "--snapshot-catchup-entries=100", "--unsafe-no-fsync"
    with (
        RealEtcd(tmp_path / "etcd", *flags, binary=ETCD) as server,
        EtcdClient(server.client_url) as client,
    ):
        client.compact(client.put_all([(b"/hot", bytes(200_000))] * 290, in_flight=4))
        client.defragment()
        _, headline, chart, *_ = observe(client, "--yes").stdout.split("\n\n")
    assert headline.startswith("Largest live component: raft log")
    assert chart.startswith("RSS ")


@pytest.mark.etcd
def test_declining_the_prompt_leaves_the_cluster_unchanged(etcd: EtcdClient) -> None:
    before = etcd.status().raftIndex
    assert observe(etcd, answer="n\n").exit_code == 1
    assert etcd.status().raftIndex == before


@pytest.mark.etcd
def test_observer_serves_no_client_api_and_leaves_the_cluster_on_sigterm(
    etcd: EtcdClient,
) -> None:
    with observing(etcd) as process:
        (own,) = learners(etcd)
        assert (own.name, list(own.clientURLs)) == ("miniet-observe", [])
        port = int(own.peerURLs[0].rpartition(":")[2])
        if sys.platform == "linux":
            assert listening_ports(process.pid) == [port]
        for path in ("/version", "/members", "/members/hashkv", "/leases/internal"):
            with closing(HTTPConnection("127.0.0.1", port)) as connection:
                connection.request("GET", path)
                status = connection.getresponse().status
            assert status == (200 if path == "/version" else 404)
        process.send_signal(signal.SIGTERM)
        assert process.wait(10) == 128 + signal.SIGTERM
    assert len(etcd.members()) == 1


@pytest.mark.etcd
@pytest.mark.parametrize("name", ["SIGQUIT", "SIGUSR1"])
def test_observer_leaves_the_cluster_on_fatal_signals_other_than_sigterm(etcd, name):
    with observing(etcd) as process:
        process.send_signal(signal.Signals[name])
        assert process.wait(10) == 128 + signal.Signals[name]
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_signal_does_not_interrupt_removal_of_the_learner(etcd, monkeypatch):
    leave = Observer.leave

    def signalled(observer):
        signal.raise_signal(signal.SIGTERM)
        return leave(observer)

    monkeypatch.setattr(Observer, "leave", signalled)
    assert observe(etcd, "--yes").exit_code == 0
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_next_run_removes_the_learner_of_a_killed_observer(etcd: EtcdClient) -> None:
    with observing(etcd) as process:
        process.kill()
    (left,) = learners(etcd)
    doctor = ["doctor", etcd.endpoint.address, "--json"]
    wait_until(
        lambda: "$TMPDIR/miniet-observe-*" in CliRunner().invoke(main, doctor).stdout,
        "the doctor names the abandoned copy",
    )
    seen = observe(etcd, "--yes")
    assert seen.exit_code == 0, seen.output
    assert f"an abandoned observer: {left.peerURLs[0]}." in seen.stderr
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_unrelated_learner_is_not_removed(etcd: EtcdClient, closed_url: str) -> None:
    etcd.add_learner(closed_url)
    (other,) = learners(etcd)
    try:
        seen = observe(etcd, "--yes")
        assert seen.exit_code == 2
        assert "etcdserver: too many learner members in cluster" in seen.stderr
        taken = observe(etcd, "--yes", f"--peer-url={closed_url}")
        assert "a member already uses" in taken.stderr
        assert taken.exit_code == 2
        assert [member.ID for member in learners(etcd)] == [other.ID]
    finally:
        etcd.remove_member(other.ID)


@pytest.mark.etcd
def test_unreachable_peer_url_is_reported(
    etcd: EtcdClient, monkeypatch: pytest.MonkeyPatch, closed_url: str
) -> None:
    monkeypatch.setattr(observer_module, "_REACHED_S_MAX", 0.5)
    expected = f"no member connected to {closed_url}"
    with pytest.raises(ObserveError, match=expected), joined(etcd, peer_url=closed_url):
        pass
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_tls_cluster_requires_a_peer_certificate(tmp_path: Path) -> None:
    if ETCD is None:
        pytest.skip("there is no etcd 3.6 here")
    files = Files(tmp_path / "tls")
    tls = {
        "peer-cert-file": files.cert,
        "peer-key-file": files.key,
        "peer-trusted-ca-file": files.ca,
    }
    flags = [f"--{name}={path}" for name, path in tls.items()]
    server = RealEtcd(tmp_path / "etcd", "--peer-client-cert-auth", *flags, binary=ETCD)
    server.peer_url = server.peer_url.replace("http:", "https:")
    with server, EtcdClient(server.client_url) as client:
        refused = observe(client, "--yes")
        assert refused.exit_code == 2
        assert "--peer-cert-file" in refused.stderr
        plain = f"--peer-url={server.peer_url.replace('https:', 'http:')}"
        assert "unencrypted" in observe(client, "--yes", plain, *flags).stderr
        seen = observe(client, "--yes", *flags)
        assert seen.exit_code == 0, seen.output
        assert len(client.members()) == 1


@pytest.mark.extended
def test_observer_leaves_the_cluster_even_if_the_member_it_contacted_has_stopped(
    tmp_path: Path,
) -> None:
    with ServerCluster(tmp_path, **STEADY) as cluster:
        asked, other = cluster.followers()
        observer = Observer(cluster.servers[asked].endpoint, NO_CREDENTIALS)
        with EtcdClient(cluster.servers[asked].endpoint) as client:
            client.put(b"a", bytes(1000))
            plan = plan_of(client)
        with EtcdClient(cluster.servers[other].endpoint) as client:
            try:
                observer.join(plan)
                assert observer.capture().counts.key_count == 1
                cluster.stop(asked)
                client.put(b"b")
            finally:
                observer.leave()
            assert len(client.members()) == 3


@pytest.mark.etcd
def test_an_observer_over_its_quota_raises_no_alarm(etcd, monkeypatch, caplog):
    config = observer_module._config
    monkeypatch.setattr(
        observer_module,
        "_config",
        lambda *args: replace(config(*args), quota_backend_bytes=1),
    )
    caplog.set_level("DEBUG", "miniet.server.member.observer_member")
    with joined(etcd):
        caplog.clear()
        lease = etcd.grant(60)
        wait_until(lambda: "type=PROP" in caplog.text, "the alarm is dropped")
        etcd.revoke(lease)
    assert alarms(etcd) == []


@pytest.mark.etcd
def test_the_command_printed_before_joining_removes_the_member(etcd, closed_url):
    seen = observe(etcd, f"--peer-url={closed_url}", answer="n\n")
    for fact in ("all data, including secrets", "Disk", "Memory"):
        assert fact in seen.stderr
    (line,) = [line for line in seen.stderr.splitlines() if "member remove" in line]
    etcd.add_learner(closed_url)
    path = f"{Path(find_binary('etcdctl', '3.6')).parent}:{os.defpath}"
    for _ in range(2):  # the second run finds no learner
        subprocess.run(["sh", "-c", line], env={"PATH": path}, check=True)
        assert len(etcd.members()) == 1


@pytest.mark.etcd
@pytest.mark.parametrize("resource", ["disk", "memory"])
def test_observer_refuses_to_join_or_continue_when_host_resources_are_low(
    etcd, monkeypatch, resource
):
    with joined(etcd) as observer:
        monkeypatch.setattr(resources, f"{resource.upper()}_RESERVE_BYTES", 1 << 60)
        with pytest.raises(ObserveError, match=f"not enough {resource}"):
            observer.capture()
    before = etcd.status().raftIndex
    assert f"not enough {resource}" in observe(etcd, "--yes").stderr
    assert etcd.status().raftIndex == before


@pytest.mark.etcd
@pytest.mark.parametrize("url", ["host", "http://host", "http://host:x", "http://[:1"])
def test_an_invalid_peer_url_is_rejected(etcd, url):
    seen = observe(etcd, "--yes", f"--peer-url={url}")
    assert (seen.exit_code, "is not a URL" in seen.stderr) == (2, True)


@pytest.mark.extended
@pytest.mark.parametrize("key", [b"k3s/apiaddresses", b"rke2/etcd/learnerProgress"])
def test_observe_requires_force_if_the_cluster_promotes_learners_automatically(
    tmp_path, key
):
    with (
        ServerCluster(tmp_path, 1) as cluster,
        EtcdClient(cluster.servers["m1"].endpoint) as client,
    ):
        client.put(key)
        before = client.status().raftIndex
        assert "promotes learners automatically" in observe(client, "--yes").stderr
        assert client.status().raftIndex == before
        assert observe(client, "--yes", "--force").exit_code == 0


def test_credentials_never_fall_back_to_a_weaker_transport():
    urls = ["http://b:1", "https://b:2", "https://127.0.0.1:3"]
    members = [rpc_pb2.Member(clientURLs=urls)]
    user = replace(NO_CREDENTIALS, user="root")
    assert [*Observer("https://a:1", user)._fallbacks(members)] == urls[1:2]
    assert [*Observer("localhost:1", user)._fallbacks(members)] == urls[1:]
    assert [*Observer("a:1", user)._fallbacks(members)] == urls[:2]


@pytest.mark.extended
def test_observer_promoted_to_voter_never_becomes_leader_and_removes_itself(tmp_path):
    with (
        ServerCluster(tmp_path, 1, **STEADY) as cluster,
        EtcdClient(cluster.servers["m1"].endpoint) as client,
    ):
        leader = client.status().leader
        with joined(client) as observer:
            (own,) = learners(client)
            wait_until(lambda: promote(client), "the learner is in sync")
            client.put(b"needs both members")
            move = rpc_pb2.MoveLeaderRequest(targetID=own.ID)
            moved = rpc_pb2.MoveLeaderResponse
            with pytest.raises(ClientError):
                client.call("Maintenance/MoveLeader", move, moved, timeout_s=0.5)
            assert client.status().leader in (0, leader)
            with pytest.raises(ObserveError, match="promoted to a voter"):
                observer.capture()
        assert len(client.members()) == 1
