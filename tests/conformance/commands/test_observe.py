"""`miniet observe`: what it shows of a cluster, and that it always leaves."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main
from miniet.client import NO_CREDENTIALS, ClientError, EtcdClient
from miniet.observer import ObserveError, Observer, plan_of
from miniet.observer import observer as observer_module
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.server_cluster import ServerCluster
from tests.support.tls_files import Files

ETCD = find_binary("etcd", "3.6")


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
def test_a_page_says_what_a_member_of_the_cluster_holds(etcd: EtcdClient) -> None:
    seen = observe(etcd, answer="y\n")
    assert seen.exit_code == 0, seen.output
    assert "(1 member, etcd 3." in seen.stderr
    assert "100 keys, 100 revisions" in seen.stdout
    assert "/jobs/ holds 100 % of 977." in seen.stdout
    assert max(map(len, seen.stdout.splitlines())) <= 80
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_without_consent_nothing_changes(etcd: EtcdClient) -> None:
    before = etcd.status().raftIndex
    assert observe(etcd, answer="n\n").exit_code == 1
    assert etcd.status().raftIndex == before


@pytest.mark.etcd
def test_sigterm_takes_the_learner_out_of_the_cluster(etcd: EtcdClient) -> None:
    with observing(etcd) as process:
        (own,) = learners(etcd)
        assert (own.name, list(own.clientURLs)) == ("miniet-observe", [])
        process.send_signal(signal.SIGTERM)
        assert process.wait(10) == 128 + signal.SIGTERM
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_the_next_start_removes_what_a_killed_observer_left(etcd: EtcdClient) -> None:
    with observing(etcd) as process:
        process.kill()
    (left,) = learners(etcd)
    seen = observe(etcd, "--yes")
    assert seen.exit_code == 0, seen.output
    assert f"a killed observer left: {left.peerURLs[0]}." in seen.stderr
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_a_learner_of_somebody_else_stays(etcd: EtcdClient) -> None:
    etcd.add_learner("http://127.0.0.1:1")
    (other,) = learners(etcd)
    try:
        seen = observe(etcd, "--yes")
        assert seen.exit_code == 2
        assert "etcdserver: too many learner members in cluster" in seen.stderr
        taken = observe(etcd, "--yes", "--peer-url=http://127.0.0.1:1")
        assert taken.exit_code == 2
        assert [member.ID for member in learners(etcd)] == [other.ID]
    finally:
        etcd.remove_member(other.ID)


@pytest.mark.etcd
def test_a_peer_url_that_no_member_reaches_is_named(
    etcd: EtcdClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observer_module, "_REACHED_S_MAX", 0.5)
    # An address for documentation: nothing answers there.
    seen = observe(etcd, "--yes", "--peer-url=http://192.0.2.1:23790")
    assert seen.exit_code == 2
    assert "no member connects to http://192.0.2.1:23790" in seen.stderr
    assert len(etcd.members()) == 1


@pytest.mark.etcd
def test_members_that_use_tls_want_a_certificate(tmp_path: Path) -> None:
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
        seen = observe(client, "--yes", *flags)
        assert seen.exit_code == 0, seen.output
        assert len(client.members()) == 1


def test_it_leaves_three_miniets_when_the_asked_one_is_gone(tmp_path: Path) -> None:
    # Otherwise the members must be connected for 5 s before another one may join.
    with ServerCluster(tmp_path, strict_reconfig_check=False) as cluster:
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


@pytest.mark.slow
def test_with_a_vote_it_refuses_to_stay(tmp_path: Path) -> None:
    with ServerCluster(tmp_path, 1) as cluster:
        endpoint = cluster.servers["m1"].endpoint
        observer = Observer(endpoint, NO_CREDENTIALS)
        with EtcdClient(endpoint) as client:
            try:
                observer.join(plan_of(client))
                wait_until(lambda: promote(client), "the learner is in sync")
                with pytest.raises(ObserveError, match="gave the learner a vote"):
                    observer.capture()
            finally:
                observer.leave()
            assert len(client.members()) == 1
