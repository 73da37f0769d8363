"""Every command shows the same parts, remainder and flags for the same evidence."""

import json
import re
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.view.form import submit
from miniet.diagnosis.view.history import MemberHistory
from miniet.memory.go_sizes import ALLOCATION_FACTOR
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

ETCD = find_binary("etcd", "3.6")
pytestmark = [pytest.mark.etcd, pytest.mark.skipif(not ETCD, reason="no etcd 3.6")]


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """Saved evidence of a member with a raft log of 70 MB, in three amounts."""
    folder = tmp_path_factory.mktemp("one-ledger")
    flags = ("--enable-pprof", "--unsafe-no-fsync")
    with RealEtcd(folder / "data", *flags, binary=ETCD) as etcd:
        with EtcdClient(etcd.client_url) as client:
            client.put_all(((b"k", bytes(100_000)) for _ in range(700)), in_flight=4)
        for name in ("debug/pprof/heap?gc=1", "debug/pprof/heap?gc=1", "metrics"):
            kinds = ["profiled"] if "heap" in name else ["profiled", "scraped"]
            with urlopen(f"{etcd.client_url}/{name}") as response:
                content = response.read()
            for kind in kinds:
                (folder / kind).mkdir(exist_ok=True)
                (folder / kind / name[:5]).write_bytes(content)
        for kind in ("profiled", "scraped"):
            (folder / kind / "etcd.log").write_text(etcd.log)
        collect(etcd.client_url).save(folder / "host")
    return folder


def run(*words):
    result = CliRunner().invoke(main, list(map(str, words)))
    assert result.exit_code in (0, 1), result.output
    return result.stdout


def sizes(ledger):
    return {entry["part"]: entry["size_bytes"] for entry in ledger["entries"]}


@pytest.mark.parametrize("kind", ["profiled", "scraped"])
def test_commands_show_the_same_memory_breakdown(saved, kind):
    doctor = sizes(json.loads(run("doctor", saved / kind, "--json"))["ledger"])
    memory = json.loads(run("memory", saved / kind, "--json"))
    evidence = collect(saved / kind)
    history = MemberHistory(miniet.diagnose)
    history.add(evidence, 0, is_scan=True)
    viewed = history.report
    what_if = submit(evidence, {})["measured"]["parts"]
    assert doctor["raft-log"] > 50_000_000
    assert sizes(memory["ledger"]) == doctor
    assert sizes(viewed.diagnosis.to_json()["ledger"]) == doctor
    assert {part: row[0] for part, row in what_if.items()} == doctor
    payload = memory["counts"]["raft_payload_bytes"]
    assert ALLOCATION_FACTOR * payload == pytest.approx(doctor["raft-log"], rel=0.01)


@pytest.mark.parametrize("kind", ["host", "profiled", "scraped"])
def test_doctor_and_predict_advise_the_same_flags_and_memory_limit(saved, kind):
    pages = [
        run("doctor", saved / kind, "--verbose"),
        run("predict", "--data", saved / kind, "--limit"),
    ]
    doctor, predict = (
        set(re.findall(r"--snapshot-[a-z-]+=\d+|limit of \d+ MiB", " ".join(p.split())))
        for p in pages
    )
    assert sum(each.startswith("--") for each in doctor) == 2
    assert sum(each.startswith("limit") for each in doctor) == (kind == "host")
    # Without a limit, `predict --limit` prints only what is missing.
    assert predict == (doctor if kind == "host" else set())


def test_predict_states_only_the_doctors_startup_need_for_a_data_directory(saved):
    [need] = re.findall(r"etcd needs \d+ MiB to start", run("doctor", saved / "data"))
    words = "predict", "--data", saved / "data", "--limit"
    page = run(*words)
    assert need in page
    assert "limits: {memory" not in page
    assert json.loads(run(*words, "--json"))["limit"] is None
