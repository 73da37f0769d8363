"""Data written by each release opens whole."""

import fcntl
import json
import socket
import tarfile
from html import unescape
from pathlib import Path

import grpc
import pytest

import miniet
from miniet.diagnosis import evidence
from miniet.tools.lab.run import FORMAT, Run
from tests.repository.compatibility.member import connect
from tests.repository.compatibility.outputs import run, walk
from tests.support.lab_pages import run_drawings, run_html

RELEASES = Path(__file__).with_name("releases")
WITH_CLUSTER = sorted({each.name for each in RELEASES.iterdir()} - {"7011879"})
WITH_EVIDENCE = [name for name in WITH_CLUSTER if name != "c4bcd10"]


@pytest.fixture(params=sorted(each.name for each in RELEASES.iterdir()))
def states(request, tmp_path, monkeypatch):
    """Unpack a release's files into the working directory; return what they held."""
    monkeypatch.chdir(tmp_path)
    with tarfile.open(RELEASES / request.param / "data.tar.xz") as archive:
        archive.extractall()
    return json.loads(Path("states.json").read_text())


@pytest.fixture
def saved_ports():
    """The saved clusters name their ports: take turns, and never use another's."""
    with open(__file__) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        for port in (9731, 9732, 9733, 9741, 9742, 9743):
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                pytest.skip(f"another program uses port {port}")
        yield


def scalars(document):
    return {pair for pair in walk(document) if not isinstance(pair[1], dict | list)}


@pytest.mark.parametrize("name", ["killed", "snapshotted"])
def test_data_directory_opens_and_accepts_changes(states, name):
    assert run(f"doctor ./{name}").exit_code in (0, 1)
    with miniet.Server(name) as server, connect(server.endpoint) as client:
        assert client.state() == states[name]
        assert client.call("KV/DeleteRange", key=b"\xff\0").deleted == 1


@pytest.mark.parametrize("states", ["7011879"], indirect=True)
def test_cluster_version_is_upgraded_only_by_the_emulate_option(states):
    def version(emulate):
        server = miniet.Server("killed", emulate=emulate)
        with server, connect(server.endpoint) as client:
            client.call("KV/Put", key=b"after any version change")
            return json.loads(client.http("/version"))["etcdcluster"]

    versions = [version(each) for each in (None, "3.4", "3.6", None)]
    assert versions == ["3.4.0", "3.4.0", "3.6.0", "3.6.0"]


@pytest.mark.parametrize("states", WITH_CLUSTER, indirect=True)
@pytest.mark.extended
def test_saved_cluster_restarts_with_the_same_ports_and_contents(states, saved_ports):
    with (
        miniet.Cluster(3, "cluster") as cluster,
        connect(cluster.endpoints[0]) as client,
    ):
        assert client.endpoint == "127.0.0.1:9731"
        with pytest.raises(grpc.RpcError, match="user name is empty"):
            client.state()
        client.log_in()
        assert client.state() == states["cluster"]


def test_snapshot_file_yields_the_same_counts_as_the_saved_memory_capture(states):
    captured = json.loads(Path("capture.json").read_text())["counts"]
    found = dict(walk(json.loads(run("memory ./snapshot.db --json").stdout)))
    for name in ("key_count", "lease_count", "index_revision_count"):
        assert found[f".counts.{name}"] == captured[name] > 0


@pytest.mark.extended
def test_loading_a_capture_or_lab_run_preserves_every_value(states):
    loaded = {
        "capture.json": miniet.Capture.load("capture.json").to_json(),
        "run.json": FORMAT.to_json(FORMAT.load(Run, "run.json")),
    }
    for name, document in loaded.items():
        assert scalars(json.loads(Path(name).read_text())) <= scalars(document)


@pytest.mark.extended
def test_saved_lab_results_can_be_rendered_as_html_and_plots(states):
    saved = FORMAT.load(Run, "run.json")
    assert saved.question in unescape(run_html(saved))
    assert "resident" in run_drawings(saved)


@pytest.mark.extended
@pytest.mark.parametrize("states", WITH_EVIDENCE, indirect=True)
def test_loading_an_evidence_file_preserves_every_value(states):
    saved = json.loads(Path("evidence.json").read_text())
    assert scalars(saved) <= scalars(evidence.Evidence.from_json(saved).to_json())
    assert evidence.collect("evidence.json").capture.counts.key_count == 12
    assert run("doctor evidence.json").exit_code == 0


@pytest.mark.parametrize("states", WITH_EVIDENCE, indirect=True)
def test_loading_a_recording_preserves_every_sample(states):
    lines = [*map(json.loads, Path("recording.rec").read_text().splitlines())]
    rss = 1 + lines[1]["names"].index("process_resident_memory_bytes")
    saved = [(line[0], line[rss]) for line in lines if isinstance(line, list)]
    found = evidence.collect("recording.rec")
    assert saved == [
        (each.time_s, each.get("process_resident_memory_bytes"))
        for each in found.metrics
    ]
    assert len(found.history.details) == 1
    assert run("doctor recording.rec").exit_code == 0


@pytest.mark.extended
def test_capture_ignores_unknown_fields(states):
    document = json.loads(Path("capture.json").read_text())
    document["added"] = document["counts"]["added"] = document["process"]["added"] = [1]
    assert miniet.Capture.from_json(document) == miniet.Capture.load("capture.json")
