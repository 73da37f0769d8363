"""Keyword settings, TLS, users and the built-in client."""

import asyncio

import pytest

import miniet
from miniet.client import ClientError, CompactedError, Credentials, EtcdClient
from miniet.client.watch import watcher_of


def test_server_still_uses_an_ephemeral_port_when_another_setting_is_changed():
    config = miniet.Config(snapshot_count=500)
    for server in (miniet.Server(snapshot_count=500), miniet.Server(config=config)):
        assert server.config.snapshot_count == 500
        assert server.config.listen_client_urls == ("http://127.0.0.1:0",)


def test_explicit_default_port_is_kept():
    urls = ("http://localhost:2379",)
    server = miniet.Server(config=miniet.Config(listen_client_urls=urls))
    assert server.config.listen_client_urls == urls


def test_settings_accept_path_objects_and_lists(tmp_path):
    urls = ["http://127.0.0.1:0"]
    config = miniet.Server(
        tmp_path, wal_dir=tmp_path, listen_metrics_urls=urls, host_whitelist=["a", "b"]
    ).config
    assert config.wal_dir == str(tmp_path)
    assert config.listen_metrics_urls == (*urls,)
    assert config.allowed_hosts == ["a", "b"]


def test_cluster_settings_become_flags():
    cluster = miniet.Cluster(
        snapshot_count=500, backend_batch_interval_s=10, pre_vote=False
    )
    assert set(cluster.flags) == {
        "--snapshot-count=500",
        "--backend-batch-interval=10s",
        "--pre-vote=false",
    }


@pytest.mark.parametrize(
    ("kind", "settings", "message"),
    [
        ("Server", {"snapshot_cuont": 1}, "did you mean snapshot_count"),
        ("Server", {"clock": "fake"}, "frozen"),
        ("Server", {"users": ["app"]}, "names to passwords"),
        ("Server", {"snapshot": "a.db", "data_dir": "a"}, "etcdutl"),
        ("Cluster", {"snapshot_count": -1}, "snapshot_count"),
        ("Cluster", {"name": "a"}, "--name"),
        ("Cluster", {"size": 0}, "at least 1"),
    ],
)
def test_invalid_settings_raise_config_error(kind, settings, message):
    with pytest.raises(miniet.ConfigError, match=message):
        getattr(miniet, kind)(**settings)


@pytest.mark.parametrize("release", ["3.4", "3.7"])
def test_tls_and_users_survive_a_reset(etcd_factory, release):
    etcd = etcd_factory(tls=True, users={"app": "secret"}, emulate=release)
    for _ in range(2):
        assert etcd.client().status().version.startswith(release)
        with etcd.client("app").watch("a") as events:
            etcd.load({"a": "1"})
            assert next(events) == ("PUT", b"a", b"1", 2)
        with pytest.raises(ClientError, match="user name is empty"):
            etcd.client("").get("a")
        with pytest.raises(ClientError, match="authentication failed"):
            etcd.client("app", "wrong").get("a")
        etcd.reset()


def test_mutual_tls_requires_a_client_certificate(etcd_factory):
    etcd = etcd_factory(tls=True, client_cert_auth=True)
    assert etcd.client().put("a") == 2
    anonymous = Credentials(cacert=etcd.certificates.ca)
    with (
        EtcdClient(etcd.endpoint, credentials=anonymous) as client,
        pytest.raises(ClientError),
    ):
        client.put("a")


@pytest.mark.extended
def test_client_txn_puts_or_deletes_keys_depending_on_its_comparison(frozen):
    client = frozen.client()
    assert client.txn(compare={"a": None}, success={"a": "", "é": "ü"}).succeeded
    assert (client.get("a"), client.get("b")) == (b"", None)
    assert not client.txn(compare={"a": "x"}, failure={"a": None}).succeeded
    assert frozen.dump() == {"é": "ü"}
    assert client.get("a", revision=2) == b""
    assert client.delete("", prefix=True) == 1


def test_client_watch_raises_on_a_compacted_revision_or_a_timeout(frozen):
    frozen.load({"a": "1", "b": "2"})
    frozen.client().compact(3)
    with pytest.raises(CompactedError) as error:
        next(frozen.client().watch("a", start_revision=2))
    assert error.value.compact_revision == 3
    with (
        EtcdClient(frozen.endpoint, timeout_s=0.05) as client,
        pytest.raises(ClientError, match="no watch event"),
    ):
        next(client.watch([watcher_of(b"a")]))  # does not wait for the creation


@pytest.mark.extended
def test_closed_client_can_be_reused_after_the_server_restarts(frozen):
    with frozen.client() as client:
        client.put("a")
    frozen.stop()
    with pytest.raises(ClientError, match="cannot reach"):
        client.put("a")
    frozen.start()
    assert client.put("a") == 2


def test_restart_keeps_existing_users_and_rejects_a_different_password(tmp_path):
    for number in range(2):
        with miniet.Server(tmp_path, users={"app": "secret"}) as etcd:
            assert etcd.client().put("a") == 2 + number
    with pytest.raises(miniet.ConfigError, match="rejects the user 'app'"):
        miniet.Server(tmp_path, users={"app": "other"}).start()
    with miniet.Server(tmp_path) as etcd:
        assert etcd.client("app", "secret").get("a") == b""


def test_blocking_client_raises_on_its_servers_event_loop():
    async def main():
        async with miniet.AsyncServer() as etcd:
            with pytest.raises(RuntimeError, match="to_thread"):
                etcd.client().put("a")
            assert await asyncio.to_thread(etcd.client().put, "a") == 2

    asyncio.run(main())


def test_cluster_explains_wrong_arguments():
    with pytest.raises(miniet.ConfigError, match="does not accept snapshot="):
        miniet.Cluster(3, snapshot="backup.db")
    with pytest.raises(miniet.ConfigError, match="flags must be a list"):
        miniet.Cluster(3, flags="--snapshot-count=5")
    with pytest.raises(ValueError, match="'infra1' is not a member"):
        miniet.Cluster(3).partition("infra1")
    with pytest.raises(miniet.StartError, match="/nonexistent/etcd"):
        miniet.Cluster(1, command="/nonexistent/etcd").start()


def test_host_and_port_choose_the_address():
    with miniet.Server(port=0) as first:
        port = first.port
        with pytest.raises(miniet.StartError, match=str(port)):
            miniet.Server(host="127.0.0.1", port=port).start()
    with pytest.raises(miniet.ConfigError, match="either"):
        miniet.Server(port=0, listen_client_urls="http://127.0.0.1:0")
    with pytest.raises(miniet.ConfigError, match="70000"):
        miniet.Server(port=70000)
