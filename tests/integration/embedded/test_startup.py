"""Unusual startups: the server either runs, or reports why not and changes nothing."""

import socket
import sys

import pytest

import miniet
from miniet.common.terminal import get_logger
from miniet.embedded.cluster.ports import free_ports
from miniet.errors import DataError
from tests.support.api_client import ApiClient
from tests.support.served import Served


def config(**settings):
    return miniet.Config(listen_client_urls=("http://127.0.0.1:0",), **settings)


def member(name, urls, **settings):
    defaults = {
        "name": name,
        "listen_peer_urls": (urls[name],),
        "initial_advertise_peer_urls": (urls[name],),
        "initial_cluster": ",".join(f"{n}={url}" for n, url in urls.items()),
    }
    return config(**defaults | settings)


def contents(directory):
    files = [*directory.rglob("*.wal"), directory / "member/snap/db"]
    return {path: hash(path.read_bytes().rstrip(b"\0")) for path in files}


@pytest.fixture(scope="module")
def stopped_pair(tmp_path_factory):
    """Data of a voter, and of a learner that joined advertising another peer URL."""
    directory = tmp_path_factory.mktemp("pair")
    first, second, unused = (f"http://127.0.0.1:{port}" for port in free_ports(3))
    voter = member("voter", {"voter": first})
    learner = member(
        "learner",
        {"voter": first, "learner": second},
        initial_cluster_state="existing",
        initial_advertise_peer_urls=(unused,),
    )
    with (
        miniet.Server(directory / "voter", config=voter) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        client.call("MemberAdd", peerURLs=[second], isLearner=True)
        with miniet.Server(directory / "learner", config=learner):
            listed = {m.name: m.peerURLs for m in client.call("MemberList").members}
    assert listed == {"voter": [first], "learner": [second]}
    return directory


@pytest.mark.extended
@pytest.mark.parametrize(
    ("name", "release", "reason"),
    [("learner", "3.6", "is a learner"), ("voter", "3.4", "cannot be downgraded")],
)
def test_rejected_force_new_cluster_changes_nothing(
    stopped_pair, name, release, reason
):
    data_dir = stopped_pair / name
    before = contents(data_dir)
    forced = config(force_new_cluster=True, emulate=release)
    with pytest.raises((miniet.ConfigError, DataError), match=reason):
        miniet.Server(data_dir, config=forced).start()
    assert contents(data_dir) == before


def test_startup_fails_without_writing_files_if_the_peer_port_is_in_use(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        ports = {"a": busy.getsockname()[1], "b": free_ports(1)[0]}
        urls = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
        with pytest.raises(miniet.StartError, match="cannot listen"):
            miniet.Server(tmp_path, config=member("a", urls)).start()
    assert not list(tmp_path.iterdir())


def test_joining_a_cluster_with_no_other_member_fails_without_writing_files(tmp_path):
    with pytest.raises(miniet.ConfigError, match="no other member"):
        miniet.Server(tmp_path, config=config(initial_cluster_state="existing")).start()
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(sys.platform != "linux", reason="needs arbitrary bytes in paths")
def test_data_dir_need_not_be_utf8(tmp_path):
    settings = config(data_dir=f"{tmp_path}/caf\udce9")
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"k", b"v")
        client.call("Defragment")
        assert client.get(b"k") == b"v"
        assert etcd.capture().counts.key_count == 1


@pytest.mark.parametrize(
    ("field", "value"),
    [("name", "caf\udce9"), ("initial_cluster_token", "\udce9"), ("data_dir", "a\0")],
)
def test_unencodable_setting_is_rejected(field, value):
    with pytest.raises(miniet.ConfigError, match=field):
        config(**{field: value})


def test_log_escapes_control_characters(caplog):
    error = ValueError("\x1b[2J")
    get_logger("miniet.test").error("name=%s", "a\nb\x9b\udce9", exc_info=error)
    assert caplog.messages == [r"name=a\nb\x9b\udce9"]
    assert r"ValueError: \x1b[2J" in caplog.text


def test_64_kib_quota_accepts_small_puts():
    settings = config(quota_backend_bytes=65_536)
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        for number in range(8):
            client.put(b"%d" % number, bytes(512))
            client.commit()
        refusal = client.refusal("Put", key=b"large", value=bytes(65_536))
        assert "database space exceeded" in refusal.text


def test_extreme_numeric_settings_either_work_or_raise_config_error():
    settings = miniet.Config(
        listen_client_urls=("http://127.0.0.1:0", "https://127.0.0.1:0"),
        auto_tls=True,
        self_signed_cert_validity_years=2**64 - 1,
        quota_backend_bytes=2**63 - 1,
        max_concurrent_streams=0,
    )
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        assert client.put(b"k") == 2
    with pytest.raises(miniet.ConfigError, match="invalid duration"):
        config(auto_compaction_retention="9" * 400)


def test_debug_log_omits_tokens(tmp_path):
    server = Served(tmp_path / "data", "--log-level=debug")
    with server, ApiClient(server.endpoint) as client:
        client.metadata = (("token", "confidential.7"),)
        client.put(b"k")
        assert "ready to serve" in server.log
        assert "confidential" not in server.log
