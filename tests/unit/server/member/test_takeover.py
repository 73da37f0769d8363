"""Startup reports a lost database with a remedy that works, and changes nothing."""

import shutil

import pytest

import miniet
from miniet.errors import DataError
from tests.support.fingerprint import fingerprint

DB = "member/snap/db"
KEYS = {f"k{n}": "v" for n in range(12)}
LOSSES = pytest.mark.parametrize("loss", ["empty", "missing"])


@pytest.fixture
def data(tmp_path):
    """A stopped server's directory with a raft snapshot."""
    with miniet.Server(tmp_path / "data", snapshot_count=5) as server:
        for key, value in KEYS.items():
            server.client().put(key, value)
    return tmp_path / "data"


def lose(database, loss):
    database.unlink()
    if loss == "empty":
        database.touch()


@LOSSES
def test_lost_database_beside_a_raft_snapshot_needs_a_backup(data, tmp_path, loss):
    backup = shutil.copytree(data, tmp_path / "backup")
    lose(data / DB, loss)
    before = fingerprint(data)
    for convert in (False, True):
        with (
            pytest.raises(DataError, match=f"is {loss}.*raft snapshot") as refusal,
            miniet.Server(data, convert_etcd_data=convert),
        ):
            pass
        assert refusal.value.path == str(data / DB)
        assert "restore the whole data directory" in refusal.value.remedy
        assert "convert" not in refusal.value.remedy
        assert fingerprint(data) == before
    shutil.rmtree(data)
    with miniet.Server(backup.rename(data)) as server:
        assert server.dump() == KEYS


@LOSSES
def test_database_received_with_the_raft_snapshot_replaces_a_lost_one(data, loss):
    newest = max(data.glob("member/snap/*.snap"))
    shutil.copy(data / DB, newest.with_name(f"{newest.name.partition('-')[2]}.db"))
    lose(data / DB, loss)
    with miniet.Server(data) as server:
        assert server.dump() == KEYS
