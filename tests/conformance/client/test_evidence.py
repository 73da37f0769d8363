"""Evidence from a running etcd, and from files saved from it."""

import json
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.diagnosis.evidence import Evidence, EvidenceError, collect, collect_members
from miniet.embedded.cluster.ports import free_ports
from miniet.probe.pages import Pages
from tests.support.binaries import find_binary
from tests.support.proc import needs_proc
from tests.support.real_etcd import ETCD, RealEtcd
from tests.support.tls_files import HTTPS

BINARY = find_binary("etcd", "3.6") or ETCD
ETCDCTL = find_binary("etcdctl", "3.6") or find_binary("etcdctl", "3.4")
FAST = ("--heartbeat-interval=10", "--election-timeout=100", "--unsafe-no-fsync")
HOT = "/registry/configmaps/a/c77"
pytestmark = pytest.mark.skipif(not (BINARY and ETCDCTL), reason="needs etcd")


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    """An etcd in a program of another name, with one hot key among small ones."""
    folder = tmp_path_factory.mktemp("e")
    (folder / "k3s-server").symlink_to(BINARY)
    server = RealEtcd(folder / "data", binary=str(folder / "k3s-server"))
    server.socket_url = f"unix://{folder}/s"
    server.wal_dir = folder / "log"
    urls = [server.client_url] + [server.socket_url] * (BINARY != ETCD)
    server.flags = (
        *FAST,
        "--enable-pprof",
        f"--wal-dir={server.wal_dir}",
        f"--listen-client-urls={','.join(urls)}",
        f"--listen-metrics-urls=http://127.0.0.1:{free_ports(1)[0]}",
        "--initial-cluster-token=SECRET",
    )
    server.environment = {"ETCD_SNAPSHOT_COUNT": "777"}
    with server, EtcdClient(server.client_url) as client:
        client.put_all(
            (b"/registry/configmaps/a/c%d" % n, bytes(100)) for n in range(300)
        )
        for _ in range(40):
            client.put_together([(HOT.encode(), b"SECRET" * 20_000)])
        client.put(b"compact_rev_key", b"1")
        client.defragment()  # commits the backend
        yield server


def etcdctl(server, *words):
    return subprocess.check_output(
        [ETCDCTL, "--endpoints", server.client_url, *words], env={}
    )


def run(*words, **environment):
    result = CliRunner().invoke(main, list(map(str, words)), env=environment)
    assert result.exit_code == 0, result.output
    return result.stdout


@needs_proc
def test_locally_collected_evidence_includes_host_data_and_round_trips_as_json(etcd):
    evidence = collect(etcd.client_url, interval_s=0.01)
    assert evidence.process.pid == etcd.pid
    assert evidence.context.embedded_in == "k3s-server"
    assert evidence.context.has_apiserver_compaction
    assert evidence.configuration.settings["snapshot-count"].form == "variable"
    assert evidence.rate("etcd_mvcc_put_total") == 0
    assert (evidence.wal.by_key[0].name, evidence.wal.by_key[0].count) == (HOT, 41)
    assert evidence.wal.size_bytes == evidence.capture.counts.raft_payload_bytes
    assert evidence.keys.history_bytes == 39 * 120_000 + 100 + 40 * len(HOT)
    saved = json.dumps(evidence.to_json())
    assert "SECRET" not in saved
    assert Evidence.from_json(json.loads(saved)) == evidence


def test_remotely_collected_evidence_identifies_the_most_written_key(etcd):
    evidence = collect(etcd.client_url, remote=True, pprof=False, interval_s=0)
    assert (evidence.process, evidence.wal, evidence.heap) == (None, None, None)
    assert evidence.keys.hottest[0].key == evidence.keys.largest[0].key == HOT
    assert evidence.keys.history_bytes == pytest.approx(40 * 120_000, rel=0.05)


def test_evidence_from_a_metrics_only_port_has_the_key_count_and_a_warning(etcd):
    evidence = collect(f"{etcd.metrics_url}/metrics", interval_s=0)
    assert (evidence.endpoint, evidence.capture.counts.key_count) == ("", 301)
    assert "serves only metrics" in evidence.notes[0]


@pytest.mark.skipif(BINARY == ETCD, reason="3.4 takes no socket path")
def test_unix_socket_is_tried_after_a_dead_endpoint(etcd, tmp_path):
    endpoints = f"unix://{tmp_path}/none,{etcd.socket_url}"
    shown = run("memory", "--json", "--endpoints", endpoints)
    assert json.loads(shown)["counts"]["key_count"] == 301
    assert "/registry/" in run("keys", ETCDCTL_ENDPOINTS=endpoints)
    (saved := tmp_path / "shown.json").write_text(shown)
    # A capture lacks the metrics and stacks that refine the ledger.
    again = json.loads(run("memory", saved, "--json"))
    assert again | {"ledger": None} == json.loads(shown) | {"ledger": None}


def test_wal_dir_option_reads_a_separate_wal_directory(etcd):
    shown = run("memory", etcd.data_dir, "--wal-dir", etcd.wal_dir, "--json")
    assert json.loads(shown)["counts"]["raft_payload_bytes"] > 40 * 120_000


def test_binary_and_text_profiles_agree(etcd, tmp_path):
    def fetched(page):
        with urlopen(f"{etcd.client_url}/debug/pprof/{page}") as response:
            (tmp_path / "page").write_bytes(response.read())
        return collect(tmp_path / "page").heap

    def proposed_bytes(heap):
        stacks = (s for s in heap.stacks if "processInternalRaft" in "".join(s.frames))
        return sum(stack.allocated_bytes for stack in stacks)

    binary, text = fetched("heap?gc=1"), fetched("heap?debug=1")
    assert binary.stacks
    assert proposed_bytes(binary) == pytest.approx(proposed_bytes(text), rel=0.001)
    with pytest.raises(EvidenceError, match="goroutine profile"):
        fetched("goroutine")


@pytest.mark.parametrize("form", ["table", "simple", "json", "fields"])
def test_saved_etcdctl_status_and_server_log_are_combined_into_one_member(
    etcd, tmp_path, form
):
    (tmp_path / "status").write_bytes(etcdctl(etcd, "endpoint", "status", "-w", form))
    evidence = collect(tmp_path / "status", etcd.log_path)
    with EtcdClient(etcd.client_url) as client:
        size = client.status().dbSize
    assert evidence.capture.counts.backend_size_bytes == pytest.approx(size, rel=0.02)
    assert (evidence.capture.flags["snapshot-count"], evidence.notes) == ("777", ())


def test_client_gets_a_new_auth_token_when_etcd_rejects_the_old_one(tmp_path):
    root = Credentials(user="root", password="pw")
    with RealEtcd(tmp_path / "data", *FAST, "--bcrypt-cost=4", binary=BINARY) as server:
        etcdctl(server, "user", "add", "root:pw")
        etcdctl(server, "auth", "enable")
        with EtcdClient(server.client_url, credentials=root) as client:
            revision = client.put(b"key")
            etcdctl(server, "--user=root:pw", "auth", "disable")  # drops all tokens
            etcdctl(server, "auth", "enable")
            assert client.put(b"key") == revision + 1
        with pytest.raises(ClientError, match="invalid user ID or password"):
            collect(
                server.client_url, credentials=Credentials(user="root", password="x")
            )


@needs_proc
@pytest.mark.extended
def test_evidence_can_be_collected_from_a_cluster_with_or_without_a_leader(tmp_path):
    servers = {name: RealEtcd(tmp_path / name, binary=BINARY) for name in "ab"}
    peers = ",".join(f"{name}={each.peer_url}" for name, each in servers.items())
    options = {"credentials": Credentials(user="root", password="pw"), "interval_s": 0}
    with ExitStack() as stack:
        for name, server in servers.items():
            server.flags = f"--name={name}", f"--initial-cluster={peers}"
            server.spawn()
            stack.callback(server.kill)
        server.wait_healthy()
        etcdctl(server, "user", "add", "root:pw")
        etcdctl(server, "auth", "enable")
        members = collect_members(server.client_url, cluster=True, **options)
        pids = {each.identity.name: each.process.pid for each in members}
        assert pids == {name: each.pid for name, each in servers.items()}
        servers["a"].kill()
        # Logging in needs a quorum, so only the metrics can show the cause.
        assert collect(server.client_url, **options).capture.health.has_leader is False


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_client_accepts_a_root_or_an_intermediate_ca_as_cacert(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, issuer in (("ca", ""), ("mid", "ca"), ("own", "mid")):
        command = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
            f"-keyout {name}.key -out {name} -subj /CN={name} "
            "-addext subjectAltName=IP:127.0.0.1"
        ) + (f" -CA {issuer} -CAkey {issuer}.key" if issuer else "")
        subprocess.run(command.split(), check=True, capture_output=True)
    Path("chain").write_text(Path("own").read_text() + Path("mid").read_text())
    config = miniet.Config(
        listen_client_urls=HTTPS, cert_file="chain", key_file="own.key"
    )
    with miniet.Server(config=config) as server:
        for credentials in (Credentials(cacert="ca"), Credentials(cacert="mid")):
            with EtcdClient(server.endpoint, credentials=credentials) as client:
                assert client.status().version
                assert Pages(client.endpoint, credentials).read("/version")
