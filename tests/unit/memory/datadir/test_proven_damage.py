"""Damage is reported if etcd cannot use a file, and only then."""

import gzip
import hashlib
import os

import pytest

from miniet.backend import BackendDamagedError, NotADatabaseError
from miniet.memory.datadir import log, read
from miniet.memory.datadir.errors import NoDataError
from miniet.memory.datadir.place import find_place
from miniet.wal import WalContents, WalMissingError
from tests.support.samples import SAMPLES, needs_samples
from tests.unit.memory.datadir.test_reader import snapshot_of


def problems(path):
    return " ".join(damage.message for damage in read(path).files.damages)


def test_snapshot_checksum_is_verified(data_dir, tmp_path):
    path = snapshot_of(data_dir, tmp_path / "backup.db")
    database = path.read_bytes()[: path.stat().st_size // 512 * 512]
    good = database + hashlib.sha256(database).digest()
    for content in (database, good):
        path.write_bytes(content)
        assert problems(path) == ""
        assert read(path).files.has_checksum == (content is good)
    for content, expected in (
        (good.replace(b"revived", b"revoked", 1), "checksum does not match"),
        (good[:-10], "checksum is truncated"),
        (good + b"\n", "followed by other data"),
        (database[:-4096], "file is truncated"),
    ):
        path.write_bytes(content)
        assert expected in problems(path)
    path.write_bytes(good[:40])
    with pytest.raises(BackendDamagedError, match="use another backup"):
        read(path)


@pytest.mark.parametrize(
    "content",
    [b"", b"go_goroutines 9\n" * 9000, gzip.compress(b"heap"), bytes(1 << 16)],
    ids=["empty", "scrape", "gzip", "zeros"],
)
def test_non_database_files_get_no_restore_advice(tmp_path, content):
    (tmp_path / "db").write_bytes(content)
    with pytest.raises(NotADatabaseError) as raised:
        read(tmp_path / "db")
    assert "restore" not in raised.value.remedy


def test_member_with_an_overwritten_database_is_damaged(data_dir):
    (data_dir / "member/snap/db").write_bytes(bytes(1 << 16))
    with pytest.raises(BackendDamagedError, match="replace this member"):
        read(data_dir)


@needs_samples
def test_damage_reports_for_public_samples_match_etcdutl():
    assert "page 2 is not a valid freelist" in problems(SAMPLES / "db" / "auger.db")
    for name in ("auger-tmp1.db", "octosql-basic.snapshot"):
        assert "checksum does not match" in problems(SAMPLES / "db" / name)
        assert read(SAMPLES / "db" / name).counts.key_count > 0
    assert problems(SAMPLES / "db" / "m3.db") == ""
    with pytest.raises(NotADatabaseError, match="bbolt file has no etcd data"):
        read(SAMPLES / "db" / "auger-temp1.db")


def test_transient_wal_read_error_is_not_reported_as_damage(data_dir, monkeypatch):
    def purged_meanwhile(*_):
        monkeypatch.undo()
        raise WalMissingError("a segment is gone")

    monkeypatch.setattr(log, "read_log", purged_meanwhile)
    capture = read(data_dir)
    assert not capture.files.damages
    assert "changed while it was read" in capture.estimated["raft_entry_count"]


def test_wrong_wal_directory_is_an_error(data_dir, tmp_path):
    with pytest.raises(NoDataError, match="no WAL segments"):
        read(data_dir, wal_dir=tmp_path)
    with pytest.raises(NoDataError, match="typo: no such file"):
        read(data_dir, wal_dir=tmp_path / "typo")


def test_named_pipe_is_rejected_without_blocking(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(NoDataError, match="not a regular file"):
        read(tmp_path / "pipe")


def test_snapshot_path_in_the_filesystem_root_is_resolved(monkeypatch):
    regular = os.stat(__file__)
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", lambda *_, **__: regular)
        place = find_place("/backup.db")
    assert (place.log, place.below("/backup.db")) == (None, "backup.db")


def test_wal_that_is_briefly_behind_the_database_is_not_reported_as_damaged(
    data_dir, monkeypatch
):
    def before_the_last_write(*_):
        monkeypatch.undo()
        return WalContents()

    monkeypatch.setattr(log, "read_log", before_the_last_write)
    assert not read(data_dir).files.damages
