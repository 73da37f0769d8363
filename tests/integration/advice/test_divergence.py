"""Diverged real etcds are reported, and healthy ones under load are not."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from itertools import count, takewhile
from threading import Event

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.probe.health import read_health
from tests.integration.advice.cluster import Cluster
from tests.integration.advice.patient import wait_answering
from tests.support.binaries import find_binary

TOOLS = [("etcd", "3.4"), ("etcd", "3.6"), ("etcdctl", "3.4")]
pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(not all(find_binary(*tool) for tool in TOOLS), reason="no etcd"),
    pytest.mark.parametrize("release", ["3.4", "3.6"]),
]


def catch_up(cluster):
    for etcd in cluster.etcds:
        with EtcdClient(etcd.client_url) as client:
            client.get(b"any")


def lose_writes(cluster, name):
    """Put a member's consistent index ahead of its data, as etcd 3.5.0 could."""

    def advanced(found):
        return (int.from_bytes(found[0]) + 20).to_bytes(8)

    etcd = cluster.members[name]
    cluster.write()
    catch_up(cluster)
    etcd.stop()
    cluster.wait_writable()
    with cluster.client() as client:
        client.put_all((b"%d" % n, b"paid") for n in range(40))
    backend, index = (
        etcd.data_dir / "member/snap/db",
        rb"(?s)(?<=consistent_index)\0{4}.{4}",
    )
    backend.write_bytes(re.sub(index, advanced, backend.read_bytes()))
    etcd.spawn()
    wait_answering(etcd)
    catch_up(cluster)


def doctor(*words):
    result = CliRunner().invoke(main, ["doctor", "--json", *words])
    assert result.exit_code == 1, result.output
    return [each["findings"] for each in json.loads(result.stdout)["members"]]


def test_diverged_member_is_reported_and_the_advice_replaces_it(release, tmp_path):
    with Cluster(release, tmp_path) as cluster:
        lose_writes(cluster, "three")
        findings = [first for first, *_ in doctor("--cluster", cluster.endpoint)]
        assert [each["kind"] for each in findings] == ["corrupt"] * 3
        assert "but three only" in findings[0]["evidence"][0]
        hashes = cluster.run(findings[0]["command"]).splitlines()
        assert len({line.split(",")[1] for line in hashes}) == len(hashes) - 1 == 2

        ctl = f"etcdctl --endpoints={cluster.endpoint}"
        for form in ("json", "fields"):
            cluster.run(f"{ctl} endpoint status --cluster -w {form} > {form}")
            [[saved, *_], _, _] = doctor(str(tmp_path / form))
            assert (saved["kind"], saved["confidence"]) == ("corrupt", "possible")
        assert "has diverged" in cluster.run(f"{saved['command']} || true")

        member_id, url = cluster.member_id("three"), cluster.peer_url("three")
        for how, text in [
            ("by-hand", "Stop three"),
            ("run", f"{ctl} member remove {member_id:x}"),
            ("run", f"{ctl} member add three --peer-urls={url}"),
            ("by-hand", "Start three with what `member add` printed"),
        ]:
            cluster.follow({"how": how, "text": text, "precondition": "have a leader"})
        catch_up(cluster)
        assert "corrupt" not in cluster.diagnose()


def test_revisions_of_a_healthy_cluster_under_load_never_conflict(release, tmp_path):
    is_done, samples = Event(), set()
    with (
        Cluster(release, tmp_path) as cluster,
        cluster.client() as writer,
        cluster.client() as client,
        ThreadPoolExecutor() as threads,
    ):
        numbers = takewhile(lambda _: not is_done.is_set(), count())
        load = threads.submit(writer.put_all, ((b"%d" % n, b"") for n in numbers))
        try:
            while len({each.revision for each in samples}) < 100 and not load.done():
                for member in read_health(client, client.status()).members:
                    samples.update(member.revisions)
        finally:
            is_done.set()
        load.result()
    assert not [(a, b) for a in samples for b in samples if a.is_ahead_of(b)]
