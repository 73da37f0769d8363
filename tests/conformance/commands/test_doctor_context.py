"""`miniet doctor` takes into account where, and at what, it was pointed."""

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.diagnosis.doctor.setting_forms import setting_steps
from miniet.diagnosis.evidence import collect
from miniet.embedded.cluster.ports import free_ports
from tests.support.prometheus import IS_INSTALLED, prometheus
from tests.support.real_etcd import RealEtcd


@pytest.mark.skipif(not IS_INSTALLED, reason="Prometheus is not installed")
def test_prometheus_url_as_endpoint_suggests_the_prometheus_flag(tmp_path):
    with prometheus(tmp_path) as url:
        result = CliRunner().invoke(main, ["doctor", url])
    assert result.exit_code == 2
    assert f"miniet doctor --prometheus {url}" in result.stderr


@pytest.mark.etcd
@pytest.mark.parametrize(
    ("name", "value"), [("ETCDCTL_USER", "root:old"), ("ETCDCTL_PASSWORD", "old")]
)
def test_advised_commands_ignore_an_outdated_password_in_the_environment(
    tmp_path, name, value
):
    with RealEtcd(tmp_path / "data") as etcd, EtcdClient(etcd.client_url) as client:
        client.add_learner(f"http://127.0.0.1:{free_ports(1)[0]}")
        words = ["doctor", etcd.client_url, "--user=root:new", "--json"]
        stale = CliRunner().invoke(main, words, env={name: value}).stdout
        same = CliRunner().invoke(main, words, env={name: value.replace("old", "new")})
    assert f"-u {name} " in stale
    assert "--user=root --password= " in stale
    assert "etcdctl --endpoints" in same.stdout
    assert f"-u {name} " not in same.stdout


@pytest.mark.etcd
def test_relative_config_file_of_a_process_is_resolved(tmp_path, monkeypatch):
    etcd = RealEtcd(tmp_path / "data", "--config-file=etcd.yaml")
    (tmp_path / "etcd.yaml").write_text(
        f"data-dir: data\ninitial-cluster: default={etcd.peer_url}\n"
        f"listen-client-urls: {etcd.client_url}\n"
        f"advertise-client-urls: {etcd.client_url}\n"
        f"listen-peer-urls: {etcd.peer_url}\n"
        f"initial-advertise-peer-urls: {etcd.peer_url}\n"
    )
    monkeypatch.chdir(tmp_path)
    with etcd:
        monkeypatch.chdir("/")
        local = collect(etcd.client_url, interval_s=0)
        remote = collect(etcd.client_url, interval_s=0, remote=True)
    monkeypatch.chdir(tmp_path)
    places = [
        setting_steps(each.configuration, {"snapshot-count": 100})[0].place
        for each in (local, remote, collect("etcd.yaml"))
    ]
    instead = "etcd ignores its flags, so set these keys in"
    assert places == [
        f"{instead} {tmp_path}/etcd.yaml:",
        f"{instead} etcd.yaml (relative to etcd's working directory):",
        "Set these keys in etcd.yaml:",
    ]
