"""`miniet doctor` reports a member's lost data, and calls no healthy member damaged."""

import json
import os
import shutil
import subprocess

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.memory.datadir import read
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import NotReady

pytestmark = pytest.mark.etcd
FAST = ("--heartbeat-interval=20", "--election-timeout=100")


def server(data_dir, release, *flags):
    binary = find_binary("etcd", release)
    if binary is None:
        pytest.skip(f"there is no etcd {release} here")
    return RealEtcd(data_dir, *FAST, *flags, binary=binary)


def fill(etcd):
    with EtcdClient(etcd.client_url) as client:
        for number in range(35):
            client.put(b"key%d" % number, b"value")


def stopped_member(tmp_path, snapshot_count=10):
    flag = f"--snapshot-count={snapshot_count}"
    with server(tmp_path / "data", "3.5", flag) as etcd:
        fill(etcd)
    return etcd


def doctor(path):
    return CliRunner().invoke(main, ["doctor", str(path), "--json"])


def damage_in(path):
    result = doctor(path)
    assert result.exit_code == 1, result.output
    finding = json.loads(result.stdout)["findings"][0]
    assert finding["kind"] == "damage"
    assert "copied or read during writes" in finding["steps"][0]["text"]
    return " ".join(finding["evidence"])


@pytest.mark.parametrize("zeros", [0, 1 << 20])
def test_wal_that_ends_before_the_database_is_reported_as_damage(tmp_path, zeros):
    data_dir = stopped_member(tmp_path).data_dir
    (segment,) = data_dir.glob("member/wal/*.wal")
    os.truncate(segment, 1024)
    os.truncate(segment, 1024 + zeros)
    assert "member/wal: the WAL ends at raft index" in damage_in(data_dir)


@pytest.mark.parametrize(
    ("content", "problem"),
    [(None, "file is missing"), (b"", "file is empty"), (bytes(1 << 16), "meta pages")],
    ids=["missing", "empty", "zeros"],
)
def test_lost_database_is_reported_as_damage(tmp_path, content, problem):
    data_dir = stopped_member(tmp_path).data_dir
    database = data_dir / "member/snap/db"
    database.unlink()
    if content is not None:
        database.write_bytes(content)
    for path in (data_dir, data_dir / "member", data_dir / "member/snap"):
        assert problem in damage_in(path)
    keys = CliRunner().invoke(main, ["keys", str(data_dir)])
    assert (keys.exit_code, problem in keys.stderr) == (2, True)


def test_empty_database_left_by_a_failed_startup_is_reported_as_damage(tmp_path):
    etcd = stopped_member(tmp_path)
    (etcd.data_dir / "member/snap/db").unlink()
    with pytest.raises(NotReady), etcd:
        pass
    assert "the database is empty" in damage_in(etcd.data_dir)


@pytest.mark.parametrize("snapshot_count", [10, 10_000], ids=["received", "wal"])
def test_doctor_advises_no_restore_for_a_missing_db_that_etcd_can_recover_itself(
    tmp_path, snapshot_count
):
    data_dir = stopped_member(tmp_path, snapshot_count).data_dir
    newest = max(data_dir.glob("member/snap/*.snap"), default=None)
    target = f"{newest.parent}/{newest.name[17:]}.db" if newest else tmp_path / "db"
    (data_dir / "member/snap/db").rename(target)
    result = doctor(data_dir)
    assert result.exit_code == 2
    assert "start the member" in result.stderr
    assert "restore" not in result.stderr.rpartition("/db:")[2]


@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6"])
def test_no_damage_is_reported_for_a_healthy_member(tmp_path, release):
    wal = tmp_path / "wal"
    flags = ("--snapshot-count=10", "--unsafe-no-fsync", f"--wal-dir={wal}")
    with server(tmp_path / "data", release, *flags) as etcd:
        for _ in range(3):
            assert not read(etcd.data_dir, wal_dir=wal).files.damages
            fill(etcd)
        shutil.copytree(etcd.data_dir, tmp_path / "copy")
    for path in (etcd.data_dir, tmp_path / "copy"):
        assert not read(path).files.damages
        assert not read(path, wal_dir=wal).files.damages


def test_no_damage_is_reported_for_a_member_restored_from_a_snapshot(tmp_path):
    backup = stopped_member(tmp_path).data_dir / "member/snap/db"
    restore = [find_binary("etcdutl", "3.5"), "snapshot", "restore", backup]
    flags = ["--skip-hash-check", "--bump-revision=1000", "--mark-compacted"]
    target = f"--data-dir={tmp_path / 'restored'}"
    subprocess.run([*restore, *flags, target], check=True, capture_output=True)
    assert not read(tmp_path / "restored").files.damages
