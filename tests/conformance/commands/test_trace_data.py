"""`miniet trace --data-dir` changes neither a real etcd's files nor its cluster."""

import os
import select
import socket
import sys
from contextlib import contextmanager

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.pb import rpc_pb2
from tests.conformance.commands.test_trace import trace
from tests.conformance.etcd.test_takeover import LATE, RESTORES, SOON, program, run
from tests.support.fingerprint import fingerprint
from tests.support.real_etcd import RealEtcd

pytestmark = [pytest.mark.traced, pytest.mark.etcd]

RELEASES = [
    "3.6",
    *(pytest.param(r, marks=pytest.mark.slow) for r in ("3.4", "3.5", "3.7")),
]
_DELETE = """
import os
from miniet.client import EtcdClient
client = EtcdClient(os.environ["ETCDCTL_ENDPOINTS"])
print("found", client.range("/", prefix=True).count)
client.delete("/", prefix=True)
"""
DELETE = ("--", sys.executable, "-c", _DELETE)


@contextmanager
def etcd_with_keys(data, *flags, release="3.6"):
    etcd = RealEtcd(data, *SOON, *flags, binary=program("etcd", release))
    with etcd, EtcdClient(etcd.client_url) as client:
        client.put_all((b"/%d" % n, b"kept") for n in range(50))
        yield etcd, client


def add_learner(client, peer):
    url = f"http://127.0.0.1:{peer.getsockname()[1]}"
    request = rpc_pb2.MemberAddRequest(peerURLs=[url], isLearner=True)
    client.call("Cluster/MemberAdd", request, rpc_pb2.MemberAddResponse)


@pytest.fixture
def peer():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound


def assert_refused(data, peer, *words):
    peer.listen()
    before = fingerprint(data)
    done = trace(f"--data-dir={data}", *words, timeout=60)
    assert (done.returncode, done.stdout) == (2, "")
    assert "other members" in done.stderr
    assert "snapshot restore" in done.stderr
    assert fingerprint(data) == before
    assert not select.select([peer], [], [], 0)[0]


@pytest.mark.parametrize("release", RELEASES)
def test_trace_runs_on_a_temporary_copy_of_an_etcd_data_directory(release, tmp_path):
    real, scratch = tmp_path / "real", tmp_path / "scratch"
    real.mkdir(), scratch.mkdir()
    data, wal = real / "data", f"--wal-dir={real}/wal"
    with etcd_with_keys(data, wal, "--snapshot-count=20", release=release) as (etcd, _):
        etcd.kill()
    (data / "member/snap/db").rename(real / "linked")
    (data / "member/snap/db").symlink_to(real / "linked")
    before = fingerprint(real)
    flags = f"--data-dir={data}", wal, f"--emulate={release}"
    done = trace(*flags, *DELETE, env=os.environ | {"TMPDIR": str(scratch)})
    assert done.stdout.startswith("found 50\n"), done.stderr
    assert "temporary copy" in done.stderr
    assert "converted" not in done.stderr
    assert (fingerprint(real), os.listdir(scratch)) == (before, [])


def test_trace_rejects_a_wrong_data_path_or_etcd_version_without_changing_files(
    tmp_path,
):
    data, wal = tmp_path / "data", tmp_path / "wal"
    with etcd_with_keys(data, f"--wal-dir={wal}") as (_, client):
        (tmp_path / "saved").write_bytes(b"".join(p.blob for p in client.snapshot()))
    (tmp_path / "link").symlink_to(data / "member/snap")
    before = fingerprint(data), fingerprint(wal)
    for flags, ending in {
        "data/member": f"--data-dir={data}",
        "data/member/snap/db": f"--data-dir={data}",
        "link/new": f"--data-dir={data}",
        "new --wal-dir=data/member/new": f"--data-dir={data}",
        "wal": f"--wal-dir={wal} with that member's --data-dir",
        "saved": "restore FILE --data-dir=NEW`, then trace with --data-dir=NEW",
        "data --wal-dir=wal --emulate=3.5": "trace it with --emulate=3.6",
    }.items():
        done = trace("--data-dir", *flags.split(), "--", "true", cwd=tmp_path)
        (line,) = done.stderr.splitlines()
        assert (done.returncode, line.endswith(ending)) == (2, True), line
    assert (fingerprint(data), fingerprint(wal)) == before


def test_trace_does_not_modify_a_torn_wal_that_has_no_database(tmp_path):
    with etcd_with_keys(tmp_path / "data"):
        pass
    (segment,) = tmp_path.glob("data/member/wal/*.wal")
    segment.write_bytes(segment.read_bytes().rstrip(b"\0")[:-3])
    before = fingerprint(tmp_path)
    done = trace(f"--data-dir={tmp_path}/new", f"--wal-dir={segment.parent}", *DELETE)
    assert done.stdout.startswith("found "), done.stderr
    assert fingerprint(tmp_path) == before


@pytest.mark.parametrize("release", RELEASES)
def test_cluster_member_is_rejected_but_its_snapshot_can_be_traced(
    release, peer, tmp_path
):
    data, saved, new = (tmp_path / name for name in ("data", "saved", "new"))
    with etcd_with_keys(data, "--snapshot-count=1", release=release) as (_, client):
        add_learner(client, peer)
        for _ in range(5):
            client.put("/0")
        saved.write_bytes(b"".join(part.blob for part in client.snapshot()))
        assert "an etcd is using" in trace(f"--data-dir={data}", *DELETE).stderr
    assert_refused(data, peer)
    tool = program(RESTORES.get(release, "etcdutl"), release)
    run(tool, "snapshot", "restore", saved, f"--data-dir={new}")
    done = trace(f"--data-dir={new}", f"--emulate={release}", *DELETE)
    assert done.stdout.startswith("found 50\n"), done.stderr
    assert not select.select([peer], [], [], 0)[0]


def test_directory_with_a_peer_recorded_only_in_the_wal_is_rejected(peer, tmp_path):
    with etcd_with_keys(tmp_path / "data", *LATE) as (etcd, client):
        add_learner(client, peer)
        etcd.kill()
    assert_refused(etcd.data_dir, peer, "--force-new-cluster", *DELETE)


def test_trace_uses_a_miniet_data_directory_in_place_but_rejects_one_with_peers(
    peer, tmp_path
):
    server = miniet.Server(tmp_path, listen_peer_urls="http://127.0.0.1:0")
    with server:
        server.client().put("/key")
    assert "copy" not in trace(f"--data-dir={tmp_path}", *DELETE).stderr
    with server:
        assert server.client().range("/key").count == 0
        add_learner(server.client(), peer)
    assert_refused(tmp_path, peer, *DELETE)
