"""A real etcd's data directory is converted only if the user asks for that."""

import asyncio
import re
import shutil
import signal
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import miniet
from miniet.backend import Backend
from miniet.errors import DataError
from tests.conformance.etcd.test_takeover import RESTORES, SOON, program, run
from tests.support.fingerprint import fingerprint
from tests.support.real_etcd import RealEtcd

pytestmark = pytest.mark.etcd

DB = "member/snap/db"
MINIET_SCRIPT = str(Path(sys.executable).with_name("miniet"))
WAYS_FORWARD = r"miniet inspect.*a snapshot.*--convert-etcd-data.*convert_etcd_data"
CLUSTER_WAYS_FORWARD = r"this is a real etcd's.*command=.*convert_etcd_data=True"
NO_FLAG = r"^(?!.*--convert).*"
PAIR = {"key": "aw==", "value": "dg=="}


def etcd_on(data_dir, release="3.6", *flags):
    return RealEtcd(data_dir, *SOON, *flags, binary=program("etcd", release))


@pytest.fixture
def etcd(request, tmp_path):
    """A stopped etcd that has the key `k`."""
    with etcd_on(tmp_path / "infra1", getattr(request, "param", "3.6")) as etcd:
        etcd.post("/v3/kv/put", PAIR)
    return etcd


def assert_refused(root, data_dir, match=WAYS_FORWARD, **settings):
    before = fingerprint(root)
    with pytest.raises(DataError, match=match), miniet.Server(data_dir, **settings):
        pass
    assert fingerprint(root) == before


def tear(wal):
    """Imitate a power failure during the last write."""
    [segment] = wal.glob("*.wal")
    with segment.open("r+b") as file:
        file.truncate(len(file.read(1 << 20).rstrip(b"\0")) - 1)


@pytest.mark.parametrize("release", RESTORES)
def test_directory_of_a_running_killed_or_stopped_etcd_is_refused(tmp_path, release):
    etcd = etcd_on(tmp_path / "data", release, "--backend-batch-interval=1h")
    with etcd:
        etcd.post("/v3/kv/put", PAIR)
        etcd.signal(signal.SIGSTOP)  # so that it writes nothing itself
        assert_refused(etcd.data_dir, etcd.data_dir)
        etcd.kill()
    assert_refused(etcd.data_dir, etcd.data_dir)
    with etcd:
        assert etcd.post("/v3/kv/range", {"key": PAIR["key"]})["count"] == "1"
    assert_refused(etcd.data_dir, etcd.data_dir)


@pytest.mark.parametrize(
    "loss", ["torn write", "no WAL", "no db", "empty db", "damaged db"]
)
def test_damaged_directory_is_refused_without_a_repair(etcd, loss):
    wal, database = etcd.data_dir / "member/wal", etcd.data_dir / DB
    tear(wal)
    if loss == "no WAL":
        shutil.rmtree(wal)
    elif loss == "no db":
        database.unlink()
    elif loss != "torn write":
        database.write_bytes(b"" if loss == "empty db" else bytes(1 << 15))
    matches = {"damaged db": "snap/db: ", "no WAL": f"{NO_FLAG}check --wal-dir"}
    assert_refused(etcd.data_dir, etcd.data_dir, matches.get(loss, WAYS_FORWARD))


def test_flag_is_not_advised_for_data_of_a_newer_release(etcd):
    match = f"{NO_FLAG}--emulate=3.6"
    assert_refused(etcd.data_dir, etcd.data_dir, match, emulate="3.5")


def test_flag_is_not_advised_if_the_wal_has_lost_entries(etcd, tmp_path):
    wal = etcd.data_dir / "member/wal"
    older = shutil.copytree(wal, tmp_path / "older")
    with etcd:
        etcd.post("/v3/kv/put", PAIR)
    match = f"{NO_FLAG}does not reach"
    assert_refused(tmp_path, etcd.data_dir, match, wal_dir=str(older))


def test_database_that_etcd_recreated_beside_a_raft_snapshot_is_not_converted(tmp_path):
    data, saved = tmp_path / "infra1", tmp_path / "saved"
    options = {"command": program("etcd", "3.6"), "flags": ["--snapshot-count=1"]}
    with miniet.Cluster(1, tmp_path, **options) as cluster:
        [member] = cluster.members
        for _ in range(3):
            member.client().put("k", "v")
        saved.write_bytes(b"".join(part.blob for part in member.client().snapshot()))
        member.stop()
        original = (data / DB).rename(tmp_path / "original")
        with pytest.raises(miniet.StartError, match="failed to recover v3 backend"):
            member.start()
    for convert in (False, True):
        match = f"{NO_FLAG}raft snapshot.*etcdutl snapshot restore"
        assert_refused(data, data, match, convert_etcd_data=convert)
    restore = program("etcdutl", "3.6"), "snapshot", "restore"
    run(*restore, saved, f"--data-dir={tmp_path}/new")
    with miniet.Server(tmp_path / "new") as server:
        assert server.dump() == {"k": "v"}

    # A database that came with the raft snapshot is as much etcd's as the old one.
    index = max(data.glob("member/snap/*.snap")).stem.partition("-")[2]
    original.rename(data / f"member/snap/{index}.snap.db")
    (data / DB).write_bytes(b"")
    assert_refused(data, data)
    with miniet.Server(data, convert_etcd_data=True) as server:
        assert server.dump() == {"k": "v"}


def test_wal_without_a_database_is_replayed_on_request(etcd):
    (etcd.data_dir / DB).unlink()
    with miniet.Server(etcd.data_dir, convert_etcd_data=True) as server:
        assert server.dump() == {"k": "v"}


def test_separate_wal_directory_is_refused_with_any_data_directory(tmp_path):
    wal = tmp_path / "wal"
    with etcd_on(tmp_path / "data", "3.6", f"--wal-dir={wal}"):
        pass
    for name in ("data", "new"):
        assert_refused(tmp_path, tmp_path / name, wal_dir=str(wal))


def test_every_way_to_start_a_server_refuses(etcd, etcd_factory):
    async def start():
        async with miniet.AsyncServer(etcd.data_dir):
            pass

    before = fingerprint(etcd.data_dir)
    with pytest.raises(DataError, match=WAYS_FORWARD):
        asyncio.run(start())
    with pytest.raises(DataError, match=WAYS_FORWARD):
        etcd_factory(data_dir=etcd.data_dir, process=True)
    url = "https://127.0.0.1:0"
    flags = [f"--{kind}-client-urls={url}" for kind in ("listen", "advertise")]
    flags += ["--auto-tls", f"--data-dir={etcd.data_dir}"]  # would save a certificate
    serve = [sys.executable, "-m", "miniet", "serve", *flags]
    done = subprocess.run(serve, capture_output=True, text=True, timeout=30)
    assert done.returncode == 1
    assert re.search(WAYS_FORWARD, done.stderr)
    assert fingerprint(etcd.data_dir) == before


@pytest.mark.parametrize("release", RESTORES)
def test_restored_directory_is_refused_once_an_etcd_has_run_on_it(tmp_path, release):
    with etcd_on(tmp_path / "first", release) as first:
        first.post("/v3/kv/put", PAIR)
    used, unused = tmp_path / "used", tmp_path / "unused"
    restore = program(RESTORES[release], release), "snapshot", "restore"
    run(*restore, first.data_dir / DB, "--skip-hash-check", f"--data-dir={used}")
    shutil.copytree(used, unused)
    with etcd_on(used, release):
        pass
    assert_refused(used, used)
    with miniet.Server(unused) as server:
        assert server.dump() == {"k": "v"}


@pytest.mark.parametrize("etcd", RESTORES, indirect=True)
def test_interrupted_conversion_finishes_unless_an_etcd_has_run_since(etcd, tmp_path):
    # etcd's own defragmentation leaves a file with a similar name.
    shutil.copyfile(etcd.data_dir / DB, etcd.data_dir / f"{DB}.tmp.12345678")
    assert_refused(etcd.data_dir, etcd.data_dir)
    with closing(Backend(tmp_path / "copy", quota_bytes=0, durable=False)) as copy:
        copy.open()
    (tmp_path / "copy").rename(etcd.data_dir / f"{DB}.tmp.0123abcd")
    (etcd.data_dir / f"{DB}.bbolt").hardlink_to(etcd.data_dir / DB)
    with miniet.Server(shutil.copytree(etcd.data_dir, tmp_path / "left")) as server:
        assert server.dump() == {"k": "v"}
    with etcd:
        pass
    assert_refused(etcd.data_dir, etcd.data_dir)


@contextmanager
def two_members(directory, **options):
    """Run a cluster, and then kill it: two etcds take seconds to stop together."""
    with miniet.Cluster(2, directory, **options) as cluster:
        yield cluster
        for member in cluster.members:
            member.kill()


@pytest.fixture
def stored(tmp_path):
    """The directory of a stopped cluster of two etcds that have the key `k`."""
    with two_members(tmp_path, command=program("etcd", "3.6")) as cluster:
        cluster.load({"k": "v"})
    return tmp_path


def assert_cluster_refused(directory, match, **options):
    before = [fingerprint(each) for each in sorted(directory.glob("infra?"))]
    with (
        pytest.raises(miniet.StartError, match=match),
        miniet.Cluster(2, directory, **options),
    ):
        pass
    assert [fingerprint(each) for each in sorted(directory.glob("infra?"))] == before


def test_cluster_converts_etcd_data_only_on_request(stored):
    assert_cluster_refused(stored, CLUSTER_WAYS_FORWARD)
    assert_cluster_refused(stored, CLUSTER_WAYS_FORWARD, convert_etcd_data=False)
    assert_cluster_refused(stored, "real etcd's data", command=[MINIET_SCRIPT, "serve"])
    with two_members(stored, convert_etcd_data=True) as cluster:
        assert cluster.dump() == {"k": "v"}


@pytest.mark.parametrize("options", [{}, {"convert_etcd_data": True}])
def test_cluster_is_not_created_inside_the_directory_of_an_etcd(etcd, options):
    before = fingerprint(etcd.data_dir)
    assert_cluster_refused(etcd.data_dir, "data directory of one etcd", **options)
    assert fingerprint(etcd.data_dir) == before


def test_saved_cluster_opens_beside_the_files_of_an_etcd(etcd, tmp_path):
    with miniet.Cluster(1, tmp_path / "both") as cluster:
        cluster.load({"own": "v"})
    (etcd.data_dir / "member").rename(tmp_path / "both/member")
    with miniet.Cluster(1, tmp_path / "both") as cluster:
        assert cluster.dump() == {"own": "v"}


def test_cluster_converts_no_member_unless_all_can_be_converted(stored):
    shutil.rmtree(stored / "infra2/member/wal")
    assert_cluster_refused(stored, "infra2/member/wal", convert_etcd_data=True)


def test_member_restarted_with_miniet_needs_no_flag_but_its_peer_does(tmp_path):
    link = tmp_path / "program"
    link.symlink_to(program("etcd", "3.6"))
    wrapper = tmp_path / "wrapper"
    wrapper.write_text(f'#!/bin/sh\nexec {MINIET_SCRIPT} serve "$@"\n')
    wrapper.chmod(0o700)
    with two_members(tmp_path, command=link) as cluster:
        cluster.load({"k": "v"})
        link.unlink()
        link.symlink_to(wrapper)
        cluster.members[0].restart()
        assert cluster.members[0].dump() == {"k": "v"}
    # The refusal also leaves the converted member unchanged.
    assert_cluster_refused(tmp_path, f"infra2: {CLUSTER_WAYS_FORWARD}")


@pytest.mark.parametrize("options", [{}, {"command": [MINIET_SCRIPT, "serve"]}])
def test_restart_with_the_same_program_does_not_convert(etcd, tmp_path, options):
    cluster = miniet.Cluster(1, tmp_path / "cluster", **options)
    with cluster:
        [member] = cluster.members
        member.stop()
        shutil.rmtree(member.data_dir)
        before = fingerprint(etcd.data_dir.rename(member.data_dir))
        with pytest.raises(miniet.StartError, match="real etcd's data"):
            member.start()
    with pytest.raises(miniet.StartError, match="real etcd's data"), cluster:
        pass
    assert fingerprint(member.data_dir) == before


def test_cluster_opens_a_restored_directory_without_a_flag(etcd, tmp_path):
    restore = program("etcdutl", "3.6"), "snapshot", "restore", "--skip-hash-check"
    run(*restore, etcd.data_dir / DB, f"--data-dir={tmp_path}/cluster/infra1")
    with miniet.Cluster(1, tmp_path / "cluster") as cluster:
        assert cluster.dump() == {"k": "v"}
        endpoints = cluster.endpoints
    with miniet.Cluster(1, tmp_path / "cluster") as cluster:
        assert cluster.endpoints == endpoints
