"""Every diagnostic command leaves a three-member etcd with mutual TLS unchanged."""

import random
from contextlib import ExitStack

import click
import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until
from tests.support.tls_files import Files
from tests.support.view import get_json, viewing

pytestmark = pytest.mark.etcd

NOT_DIAGNOSTIC = {"serve", "cluster", "lab", "explore", "check", "demo", "trace"}
OTHER_RELEASES = [
    pytest.param(v, marks=pytest.mark.slow) for v in ("3.4", "3.5", "3.7")
]


def tls_flags(files, prefix):
    paths = {"cert": files.cert, "key": files.key, "trusted-ca": files.ca}
    return [f"--{prefix}{name}-file={path}" for name, path in paths.items()]


def is_serving(url, credentials):
    try:
        with EtcdClient(url, credentials=credentials, timeout_s=1) as client:
            client.range(b"x")
    except ClientError:
        return False
    return True


@pytest.fixture(params=["3.6", *OTHER_RELEASES])
def cluster(request, tmp_path):
    binary = find_binary("etcd", request.param)
    if binary is None:
        pytest.skip(f"etcd {request.param} is not installed")
    files = Files(tmp_path / "tls")
    access = Credentials(cacert=files.ca, cert=files.client_cert, key=files.client_key)
    members = [RealEtcd(tmp_path / f"m{n}", binary=binary) for n in range(3)]
    for member in members:
        member.client_url = member.client_url.replace("http:", "https:")
        member.peer_url = member.peer_url.replace("http:", "https:")
    initial = ",".join(f"{each.data_dir.name}={each.peer_url}" for each in members)
    with ExitStack() as stack:
        for member in members:
            member.flags = [
                f"--name={member.data_dir.name}",
                f"--initial-cluster={initial}",
                *tls_flags(files, ""),
                *tls_flags(files, "peer-"),
                "--client-cert-auth",
                "--peer-client-cert-auth",
                "--enable-pprof",
                "--unsafe-no-fsync",  # a slow disk must not cause an election
            ]
            member.spawn()
            stack.callback(member.kill)
        urls = [member.client_url for member in members]
        wait_until(lambda: all(is_serving(url, access) for url in urls), "etcd serves")
        clients = [stack.enter_context(EtcdClient(u, credentials=access)) for u in urls]
        yield members, clients


def load(client):
    """Write mixed sizes with hot keys, a lease, deletions and uncompacted history."""
    rng = random.Random(1)
    for prefix, lease in ((b"pods", 0), (b"events", client.grant(600))):
        keys = [b"/%b/%d" % (prefix, rng.paretovariate(0.5)) for _ in range(150)]
        pairs = [(key, rng.randbytes(int(rng.lognormvariate(7, 1.5)))) for key in keys]
        client.put_all(pairs, lease=lease)
    client.delete(b"/pods/3", b"/pods/4")
    client.compact(100)


def state(client):
    def call(name):
        request = getattr(rpc_pb2, f"{name}Request")()
        response = getattr(rpc_pb2, f"{name}Response")
        return client.call(f"Maintenance/{name}", request, response)

    # Listing alarms goes through raft, so the member is up to date afterwards.
    alarms = list(call("Alarm").alarms)
    hashed = call("HashKV")
    return {
        "alarms": alarms,
        "revision": hashed.header.revision,
        "compacted": hashed.compact_revision,
        "hash": hashed.hash,
        "members": client.members(),
        "leases": client.leases(),
    }


@pytest.mark.timeout(300)
def run(words):
    result = CliRunner().invoke(main, [*map(str, words)], catch_exceptions=False)
    has_findings = words[0] == "doctor" and result.exit_code == 1
    assert result.exit_code == 0 or has_findings, (words, result.output)


def browse(words):
    """Wait for a second reading of every member, then request a prediction."""

    def has_refreshed():
        tracks = get_json(f"{url}update")["tracks"]
        return sum(len(track["points"]) > 1 for track in tracks) == 3

    with viewing(*words[1:]) as url:
        wait_until(has_refreshed, "view reads again", 90, pause_s=0.3)
        advice = get_json(f"{url}what-if?member=2&retention_s=1m")["advice"]
        assert "--auto-compaction-retention=1m" in advice


def test_diagnostic_commands_change_nothing(cluster, tmp_path, monkeypatch):
    members, clients = cluster
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    for name in ("cacert", "cert", "key"):
        path = getattr(clients[0].credentials, name)
        monkeypatch.setenv(f"ETCDCTL_{name.upper()}", path)
    url, directory = members[0].client_url, members[1].data_dir
    saved = tmp_path / "capture.json"
    commands = [
        ["doctor", url],
        ["doctor", url, "--cluster", "--html", tmp_path / "report.html"],
        ["doctor", directory],
        ["view", url, "--cluster", "--interval=1"],
        ["record", url, "-o", tmp_path / "etcd.rec", "--for=0.3", "--interval=0.1"],
        ["doctor", tmp_path / "etcd.rec"],
        ["inspect", directory],
        ["keys", url],
        ["keys", url, "--exact"],
        ["keys", directory],
        ["memory", url],
        ["memory", directory],
        ["memory", "capture", url, saved],
        ["memory", "diff", saved, saved],
        ["predict", "--server", url, "--limit"],
        ["predict", "--data", directory],
    ]
    existing = set(main.list_commands(click.Context(main)))
    assert {name for name, *_ in commands} == existing - NOT_DIAGNOSTIC

    load(clients[0])
    before = state(clients[0])
    assert (before["revision"], before["alarms"]) == (302, [])
    for words in commands:
        (browse if words[0] == "view" else run)(words)
        assert [state(client) for client in clients] == [before] * 3, words
    assert clients[0].put(b"still writable") == 303
