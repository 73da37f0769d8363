"""Users and roles go with a snapshot from miniet to a real etcd, and back."""

import subprocess
from pathlib import Path

import pytest

from miniet import Config, Server
from miniet.auth import AuthStore, NoTokens
from miniet.auth.records import User
from miniet.backend.tree_file import open_tree_file
from miniet.common.schema import AUTH_BUCKET, AUTH_ROLES_BUCKET, AUTH_USERS_BUCKET
from tests.conformance.api.who_may import PASSWORD, set_up
from tests.support.api_client import ApiClient, Refusal
from tests.support.binaries import find_binary
from tests.support.memory_backend import MemoryBackend
from tests.support.real_etcd import RealEtcd

ETCD, ETCDUTL = find_binary("etcd", "3.6"), find_binary("etcdutl", "3.6")

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(
        ETCD is None or ETCDUTL is None, reason="there is no etcd 3.6 or etcdutl"
    ),
]

BUCKETS = (AUTH_BUCKET, AUTH_ROLES_BUCKET, AUTH_USERS_BUCKET)

Contents = dict[bytes, dict[bytes, bytes]]


def save_snapshot(client: ApiClient, path: Path) -> Contents:
    """Take a snapshot as root; return what it has of users and roles."""
    client.log_in("root", PASSWORD)
    path.write_bytes(b"".join(part.blob for part in client.snapshot()))
    file = open_tree_file(path)
    try:
        return {
            bucket: {bytes(key): bytes(value) for key, value in file.pairs(bucket)}
            for bucket in BUCKETS
        }
    finally:
        file.close()


def restored(snapshot: Path, data_dir: Path) -> RealEtcd:
    """Make the data directory of a real etcd from a snapshot."""
    etcd = RealEtcd(data_dir, binary=ETCD)
    assert ETCDUTL is not None
    subprocess.run(
        [
            *(ETCDUTL, "snapshot", "restore", snapshot, "--name=test"),
            f"--data-dir={data_dir}",
            f"--initial-cluster=test={etcd.peer_url}",
            f"--initial-advertise-peer-urls={etcd.peer_url}",
        ],
        check=True,
        capture_output=True,
        timeout=60,
    )
    return etcd


def without_passwords(contents: Contents) -> Contents:
    """Leave out the hashes, which have random salt."""
    users = contents[AUTH_USERS_BUCKET]
    for name, value in users.items():
        user = User.decode(value)
        assert bool(user.password_hash) is not user.has_no_password
        user.password_hash = b""
        users[name] = user.encode()
    return contents


def test_users_survive_a_snapshot_round_trip_through_etcd(tmp_path: Path) -> None:
    config = Config(listen_client_urls=("http://127.0.0.1:0",), bcrypt_cost=4)
    with Server(config=config) as server, ApiClient(server.endpoint) as client:
        set_up(client)
        sent = save_snapshot(client, tmp_path / "miniet.db")

    with restored(tmp_path / "miniet.db", tmp_path / "restored") as etcd:
        endpoint = etcd.client_url.removeprefix("http://")
        with ApiClient(endpoint) as client:
            client.log_in("ann", PASSWORD)
            assert client.range(b"a").count == 1
            denied = Refusal("PERMISSION_DENIED", "etcdserver: permission denied")
            assert client.refusal("Range", key=b"z") == denied
            assert save_snapshot(client, tmp_path / "etcd.db") == sent
            client.call("UserRevokeRole", name="ann", role="r")
            returned = save_snapshot(client, tmp_path / "etcd.db")

    backend = MemoryBackend()
    for bucket, pairs in returned.items():
        for key, value in pairs.items():
            backend.batch_tx.put(bucket, key, value)
    store = AuthStore(backend, NoTokens())
    store.restore()
    assert store.is_enabled
    assert store.user_names() == ["ann", "certified", "root"]
    assert store.roles_of("ann") == []


def test_auth_buckets_match_etcd_after_the_same_calls(tmp_path: Path) -> None:
    config = Config(listen_client_urls=("http://127.0.0.1:0",), bcrypt_cost=4)
    with Server(config=config) as server, ApiClient(server.endpoint) as client:
        set_up(client)
        ours = save_snapshot(client, tmp_path / "miniet.db")
    etcd = RealEtcd(tmp_path / "etcd", "--bcrypt-cost=4", binary=ETCD)
    with etcd, ApiClient(etcd.client_url.removeprefix("http://")) as client:
        set_up(client)
        theirs = save_snapshot(client, tmp_path / "etcd.db")
    assert without_passwords(ours) == without_passwords(theirs)
