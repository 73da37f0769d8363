"""Advice for a real cluster reaches the right members, and only them."""

import json
import socket
from itertools import repeat

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import ClientError, EtcdClient
from miniet.common.units import MIB
from miniet.diagnosis.doctor.setting_forms import setting_steps
from miniet.diagnosis.evidence.model import Configuration, Setting
from miniet.probe.flags import Form
from tests.integration.advice.cluster import Cluster
from tests.integration.advice.patient import Patient
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.unit.diagnosis.doctor.members import first, read

TOOLS = [("etcd", "3.5"), ("etcd", "3.6"), ("etcdctl", "3.4")]
pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(not all(find_binary(*tool) for tool in TOOLS), reason="no etcd"),
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    quota = f"--quota-backend-bytes={8 * MIB}"
    with Cluster("3.6", tmp_path_factory.mktemp("cluster"), quota) as cluster:
        yield cluster


def defragmentation(etcd):
    lines = [json.loads(line) for line in etcd.log_path.read_text().splitlines()]
    marks = ("defragmenting", "finished defragmenting directory")
    begin, end = (line["ts"] for line in lines if line["msg"] in marks)
    return begin, end, etcd.client_url


def test_advised_commands_change_only_the_cluster_that_was_diagnosed(
    cluster, tmp_path, monkeypatch
):
    with Patient("3.6", tmp_path) as other:
        for _ in range(5):
            cluster.write()
            other.write()
        with cluster.client() as client, pytest.raises(ClientError, match="space"):
            client.put_all(repeat((b"hot", bytes(200_000))), in_flight=1)
        cluster.raise_alarm("NOSPACE", cluster.member_id("one"))
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", other.endpoint)
        monkeypatch.setenv("ETCDCTL_COMMAND_TIMEOUT", "9s")
        page = CliRunner().invoke(main, ["doctor", cluster.endpoint]).stdout
        blocks = [part for part in page.split("\n\n") if "etcdctl --" in part]
        assert "alarm disarm" in blocks[-1]
        for block in blocks:
            cluster.run(block)
        with other.client() as client:
            assert client.range(b"afterwards", revision=2).kvs
    cluster.write()
    early, second, last = sorted(map(defragmentation, cluster.members.values()))
    assert early[1] <= second[0] <= second[1] <= last[0]
    with EtcdClient(last[2]) as client:
        status = client.status()
    assert status.leader == status.header.member_id


def test_advised_compaction_works_even_if_the_status_table_shows_no_revision(tmp_path):
    with Patient("3.6", tmp_path) as patient:
        for _ in range(3):
            patient.write()
        row = "db:2379, a1, 3.5.33, 2.1 GB, true, false, 4, 9, 9, alarm:NOSPACE"
        _, compaction, *_ = first(read(row)).steps
        patient.run(compaction.text)
        assert patient.capture().counts.compact_revision == 4


def test_doctor_advises_only_backup_and_disarm_for_a_corrupt_alarm_on_member_0(cluster):
    cluster.raise_alarm("CORRUPT", 0)
    backup, disarm = cluster.diagnose()["corrupt"]["steps"]
    cluster.follow(backup)
    cluster.follow(disarm)
    cluster.write()


def test_cluster_option_reads_every_member(cluster):
    words = ["doctor", cluster.endpoint, "--cluster", "--json"]
    members = json.loads(CliRunner().invoke(main, words).stdout)["members"]
    assert {member["name"] for member in members} == set(cluster.members)
    assert sorted(m["role"] for m in members) == ["follower", "follower", "leader"]
    assert all(member["ledger"]["resident_bytes"] for member in members)


def test_member_is_not_reported_down_just_because_its_client_url_is_unreachable(
    tmp_path,
):
    found = {}

    def is_down():  # a later diagnosis could fall into an election
        found.update(cluster.diagnose())
        return "members-away" in found

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        flag = f"--advertise-client-urls=http://127.0.0.1:{closed.getsockname()[1]}"
        with Cluster("3.6", tmp_path, flag) as cluster:
            wait_until(lambda: not cluster.diagnose(), "nothing is found", 20.0)
            cluster.members["two"].kill()
            wait_until(is_down, "it is down", 20.0)
    [step] = found["members-away"]["steps"]
    assert step["text"].startswith("Start two ")


@pytest.mark.parametrize("form", [Form.VARIABLE, Form.CONFIG_FILE])
def test_etcd_applies_the_advice_in_each_configuration_format(form, tmp_path):
    etcd = RealEtcd(tmp_path / "data", binary=find_binary("etcd", "3.5"))
    current = {"snapshot-count": Setting("10000", form)}
    advised = {"snapshot-count": 123, "experimental-snapshot-catchup-entries": 456}
    [step] = setting_steps(Configuration(settings=current, form=form), advised)
    if form is Form.VARIABLE:
        etcd.environment = dict(line.split("=") for line in step.text.splitlines())
    else:
        file = tmp_path / "etcd.yaml"
        file.write_text(
            f"data-dir: {etcd.data_dir}\n"
            f"listen-client-urls: {etcd.client_url}\n"
            f"advertise-client-urls: {etcd.client_url}\n"
            f"listen-peer-urls: {etcd.peer_url}\n"
            f"initial-advertise-peer-urls: {etcd.peer_url}\n"
            f"initial-cluster: default={etcd.peer_url}\n{step.text}\n"
        )
        etcd.flags = (f"--config-file={file}",)
    with etcd:
        log = etcd.log_path.read_text()
    assert '"snapshot-count":123,' in log
    assert '"snapshot-catchup-entries":456,' in log
