"""A `Cluster` has the controls of `Server`: users, TLS, time, data and faults."""

import os
import signal
from pathlib import Path

import pytest

import miniet
from miniet.client import ClientError
from tests.support.binaries import find_binary
from tests.support.proc import needs_proc

SECURE = {"tls": True, "client_cert_auth": True, "users": {"app": "secret"}}


@pytest.fixture(scope="module")
def started():
    with miniet.Cluster(3, clock="frozen", **SECURE) as cluster:
        yield cluster


@pytest.fixture
def cluster(started):
    started.reset()
    return started


def follower_of(cluster):
    leader = cluster.leader
    return next(each for each in cluster.members if each is not leader)


def check_security_and_failover(cluster):
    cluster.load({"a": "1"})
    cluster.client("app").put("b", "2")
    with pytest.raises(ClientError):
        cluster.client("app", "wrong").get("a")
    old = cluster.leader
    old.kill()
    assert cluster.leader is not old
    assert cluster.dump() == {"a": "1", "b": "2"}
    pid = cluster.leader.pid
    cluster.reset()
    assert pid in [member.pid for member in cluster.members]  # reset in place
    assert old.client("app").get("a") is None
    with pytest.raises(ClientError):
        old.client("app", "wrong").get("a")


@pytest.mark.extended
def test_users_and_tls_survive_a_failover_and_a_reset(cluster):
    check_security_and_failover(cluster)


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_users_and_tls_survive_a_failover_on_real_etcd(release):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    with miniet.Cluster(3, command=binary, **SECURE) as cluster:
        check_security_and_failover(cluster)
        with cluster.without_quorum():
            pass
        with pytest.raises(miniet.UnsupportedError, match="advance"):
            cluster.advance(1)


def test_advancing_the_clock_expires_leases_on_every_member(cluster):
    cluster.load({"a": ""}, lease=cluster.client().lease(60))
    paused = follower_of(cluster)
    paused.pause()
    cluster.advance(59)
    assert cluster.dump() == {"a": ""}
    paused.resume()
    cluster.advance(1)
    for member in cluster.members:
        assert member.statistics().lease.lease_count == 0


def test_faults_affect_only_the_clients_of_one_member(cluster):
    leader, follower = cluster.leader, follower_of(cluster)
    with leader.unreachable():
        assert cluster.leader is leader
        follower.client().put("a", "1")
        with pytest.raises(ClientError, match="cannot reach"):
            leader.client().get("a")
    with follower.losing_responses("Put"), pytest.raises(ClientError):
        follower.client().put("a", "2")
    assert leader.client().get("a") == b"2"


@needs_proc
def test_pause_returns_after_all_threads_have_stopped(cluster):
    member = follower_of(cluster)
    for _ in range(20):
        member.pause()
        for thread in Path(f"/proc/{member.pid}/task").iterdir():
            assert "(stopped)" in (thread / "status").read_text()
        member.resume()


def test_faults_and_recordings_end_cleanly_if_the_member_is_paused_or_killed(
    cluster,
):
    member = follower_of(cluster)
    with member.failing("Put"):
        member.pause()
        with pytest.raises(miniet.NotRunningError, match="is paused; call resume"):
            member.dump()
    member.resume()
    with member.recording("Put") as calls:
        member.client().put("a")
        member.kill()
    assert [call.code for call in calls] == ["OK"]


@pytest.mark.extended
@pytest.mark.parametrize("control", ["recording", "holding_calls"])
def test_waiting_for_a_call_times_out_if_the_member_process_is_paused(
    cluster, monkeypatch, control
):
    member = follower_of(cluster)
    pipe = member._process.pipe
    send = pipe.send

    def pause_before_the_wait_arrives(request, *rest):
        if request[0] == "call_block":
            member._process.send_signal(signal.SIGSTOP)
            os.waitpid(member.pid, os.WUNTRACED)
        send(request, *rest)

    monkeypatch.setattr(pipe, "send", pause_before_the_wait_arrives)
    with (
        getattr(member, control)("Put") as calls,
        pytest.raises(TimeoutError, match=r"0\.2 s"),
    ):
        calls.wait(timeout_s=0.2)


@pytest.mark.extended
def test_reset_removes_an_injected_fault_that_a_test_left_active(cluster):
    member = follower_of(cluster)
    leaked = member.black_hole()
    leaked.__enter__()
    cluster.reset()
    assert member.client().get("a") is None


@pytest.mark.extended
def test_members_can_be_inspected(cluster):
    cluster.load({"a": "1"})
    for member in cluster.members:
        assert member.dump() == {"a": "1"}
        assert member.inspect("a").holders
