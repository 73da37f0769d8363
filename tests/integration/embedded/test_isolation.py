"""Nothing that a test does survives `reset`."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

import miniet
from tests.support.api_client import ApiClient
from tests.support.proc import needs_proc
from tests.support.served import wait_until

NOBODY = ["http://127.0.0.1:0"]


def add_root(client):
    client.call("UserAdd", name="root", password="x")
    client.call("UserGrantRole", user="root", role="root")


def enable_auth(client):
    add_root(client)
    client.call("AuthEnable")


def raise_alarm(client):
    client.call("Alarm", action="ACTIVATE", alarm="CORRUPT", memberID=1)


def add_voter(client):
    client.call("MemberAdd", peerURLs=NOBODY)


def move_member(client):
    member = client.call("MemberList").members[0]
    client.call("MemberUpdate", ID=member.ID, peerURLs=NOBODY)


def downgrade(client):
    client.call("Downgrade", action="ENABLE", version="3.5")


def state(endpoint):
    with ApiClient(endpoint) as client:
        # As on etcd, a new cluster serves before its leader has decided the version.
        wait_until(lambda: client.call("Status").storageVersion, "a storage version")
        status = client.call("Status")
        return (
            sorted(each.peerURLs[0] for each in client.call("MemberList").members),
            [*client.call("UserList").users, *client.call("Alarm").alarms],
            (status.storageVersion, status.downgradeInfo.enabled),
            client.range(b"\0", b"\0").count,
        )


def check_reset(server, endpoint, change):
    before = state(endpoint)
    with ApiClient(endpoint) as client:
        client.put(b"left")
        change(client)
    server.reset()
    assert state(endpoint) == before


CHANGES = [add_root, enable_auth, raise_alarm, add_voter, move_member, downgrade]


@pytest.mark.extended
@pytest.mark.parametrize("change", CHANGES)
def test_server_reset_undoes_every_change(etcd_factory, change):
    etcd = etcd_factory(bcrypt_cost=4)
    check_reset(etcd, etcd.endpoint, change)
    assert etcd.client().put("a") == 2


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_cluster_reset_undoes_every_change():
    with miniet.Cluster(strict_reconfig_check=False) as cluster:
        for change in [*CHANGES, lambda _: cluster.stop()]:
            check_reset(cluster, cluster.endpoints[0], change)


@pytest.mark.extended
def test_reset_raises_if_it_would_have_to_recreate_a_cluster_with_a_data_dir(tmp_path):
    with miniet.Cluster(1, tmp_path) as cluster:
        with ApiClient(cluster.endpoints[0]) as client:
            enable_auth(client)
        with pytest.raises(miniet.StartError, match="cannot reset"):
            cluster.reset()


@pytest.mark.extended
def test_reset_works_during_a_snapshot_download(frozen):
    frozen.load({str(n): bytes(1 << 20) for n in range(20)})
    parts = frozen.client().snapshot()
    next(parts)
    frozen.reset()
    assert frozen.client().put("a") == 2


@pytest.mark.slow
@pytest.mark.timeout(900)
@needs_proc
def test_suite_of_1000_shuffled_tests_passes_and_leaves_no_temporary_files(
    tmp_path, process
):
    shutil.copy(Path(__file__).with_name("shuffled.py"), tmp_path / "test_shuffled.py")
    command = [sys.executable, "-m", "pytest", "-q", "-n2", "-Werror", "--tb=short"]
    command += ["-o", f"etcd_process={process}"]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout
    assert "1000 passed" in done.stdout
    assert not [*tmp_path.glob("miniet-*")]


@pytest.mark.extended
def test_new_channel_does_not_inherit_an_unclosed_channels_backoff(etcd):
    def status(channel):
        return channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=10)

    with grpc.insecure_channel(etcd.endpoint) as unclosed:
        with etcd.unreachable(), pytest.raises(grpc.RpcError):
            status(unclosed)
        etcd.reset()
        with grpc.insecure_channel(etcd.endpoint) as new:
            assert status(new)
