"""Advice names the setting that the deployment really has."""

import json

import pytest
import yaml

import miniet
from miniet.common.units import MIB
from miniet.diagnosis.doctor.setting_forms import setting_steps
from miniet.diagnosis.evidence import collect, collect_members
from miniet.diagnosis.evidence.deployment import of_process
from miniet.diagnosis.evidence.model import Configuration
from tests.unit.diagnosis.doctor.members import (
    STARTED_S,
    first,
    on_host,
    page,
    read,
    scraped,
)
from tests.unit.diagnosis.evidence.bundles import KILL, pack
from tests.unit.diagnosis.evidence.texts import LOG, SCRAPE, line

LARGE_WRITES = {"live": 320, "db": 300, "keys": 5, "put_bytes": 300 * MIB}


def findings(folder, command=("etcd",), **metadata):
    container = {"name": "etcd", "command": command}
    pod = {"kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}}
    (folder / "pod.json").write_text(json.dumps(pod))
    on_host(scraped("3.5.33", **LARGE_WRITES)).save(folder / "member.json")
    return {each.kind: each for each in miniet.diagnose(folder).findings}


@pytest.mark.parametrize(
    "metadata",
    [
        {"labels": {"tier": "control-plane"}},
        {"namespace": "openshift-etcd"},
        {"namespace": "shoot--garden--aws"},
        {"labels": {"k8s-app": "etcd-manager-main"}},
    ],
)
def test_kubernetes_control_plane_pod_gets_no_auto_compaction_advice(
    metadata, tmp_path
):
    assert "auto-compaction" not in findings(tmp_path, **metadata)["history"].command


def test_auto_compaction_is_advised_for_an_etcd_pod_outside_the_control_plane(tmp_path):
    found = findings(tmp_path, namespace="milvus", labels={"k8s-app": "etcd"})
    assert "auto-compaction" in found["history"].command


@pytest.mark.parametrize(
    ("job", "is_kubernetes"), [("kube-etcd", True), ("etcd", False)]
)
def test_kubernetes_is_detected_from_the_prometheus_job_label(
    job, is_kubernetes, tmp_path
):
    rows = [
        {"metric": {"__name__": name, "job": job}, "values": [[STARTED_S, "1"]]}
        for name in ("process_resident_memory_bytes", "etcd_server_has_leader")
    ]
    file = tmp_path / "range.json"
    file.write_text(json.dumps({"data": {"resultType": "matrix", "result": rows}}))
    assert bool(collect(file).context.kubernetes) == is_kubernetes


@pytest.mark.parametrize("name", ["rke2", "k3s"])
def test_advice_for_rancher_sets_flags_through_its_etcd_arg_setting(name, tmp_path):
    command = ["etcd", f"--config-file=/var/lib/rancher/{name}/server/db/etcd/config"]
    step = findings(tmp_path, command)["raft-log"].steps[0]
    assert f"/etc/rancher/{name}/config.yaml" in step.place
    assert yaml.safe_load(step.text) == {
        "etcd-arg": ["snapshot-count=100", "experimental-snapshot-catch-up-entries=50"]
    }


def test_no_flag_is_advised_if_the_distribution_has_no_way_to_set_it(tmp_path):
    finding = findings(tmp_path, namespace="openshift-etcd")["raft-log"]
    assert not finding.command
    assert "has no known setting" in finding.price
    assert miniet.diagnose(tmp_path).limits[0].go_limit_bytes is None


def test_advice_for_etcd_druid_uses_only_settings_of_its_custom_resource(tmp_path):
    finding = findings(tmp_path, namespace="shoot--garden--aws")["raft-log"]
    assert yaml.safe_load(finding.command) == {
        "spec": {"etcd": {"snapshotCount": 1000}}
    }
    assert "no known setting for the catch-up entries" in finding.price
    assert miniet.diagnose(tmp_path).limits[0].go_limit_bytes is None


def test_distribution_detected_for_one_member_is_applied_to_its_peers(tmp_path):
    peer = 'etcd_network_peer_sent_bytes_total{To="a1"} 1\n'
    data_dir = {"data-dir": "/var/lib/rancher/k3s/server/db/etcd"}
    log = LOG + line("starting an etcd server", **data_dir)
    scrapes = [SCRAPE.replace("a1", "b2") + peer, SCRAPE.replace("a1", "c3")]
    for name, text in enumerate([log, *scrapes]):
        (tmp_path / str(name)).write_text(text)
    found = {m.identity.member_id: m.context for m in collect_members(tmp_path)}
    assert [found[n].distribution for n in (0xA1, 0xB2, 0xC3)] == ["k3s", "k3s", None]


def test_oom_kill_in_a_rancher_bundle_is_attributed_to_the_member_on_that_node(
    tmp_path,
):
    files = {
        "rke2/podlogs/kube-system-etcd-cp0": LOG,
        "rke2/podlogs/kube-system-etcd-cp1": LOG.replace("a1", "b2").replace(
            "one", "two"
        ),
        "systeminfo/dmesg": KILL("etcd"),
    }
    pack(
        {f"cp1-2026-03-02_06_00_00/{k}": v for k, v in files.items()}, tmp_path / "all"
    )
    killed = [m for m in collect_members(tmp_path) if "oom" in m.log.event_counts]
    assert [member.identity.member_id for member in killed] == [0xB2]


def test_talos_advice_uses_the_machine_configuration():
    context = of_process(["/podruntime/etcd"], "")
    [step] = setting_steps(Configuration(), {"snapshot-count": 100}, context)
    assert yaml.safe_load(step.text) == {
        "cluster": {"etcd": {"extraArgs": {"snapshot-count": "100"}}}
    }


def test_talos_nospace_advice_includes_etcdctl_and_talosctl_commands():
    evidence = read(
        "NODE  MEMBER  DB SIZE  IN USE  LEADER  ERRORS\n"
        "192.0.2.1  a1  2.1 GB  2.0 GB (95.00%)  a1  memberID:161 alarm:NOSPACE\n"
    )
    assert "| xargs etcdctl" in first(evidence).command
    assert "talosctl" in page(evidence)
    assert "auto-compaction" not in page(evidence)
