"""Snapshot files, broken ones among them."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
from crc32c import crc32c

from miniet.raft.messages import ConfState, Snapshot
from miniet.wal import SnapshotDamagedError, SnapshotFiles, read_snapshot

OLD = Snapshot(21, 2, ConfState((7,)), b'{"Root":{}}')
NEW = Snapshot(42, 2, ConfState((7, 8)), b'{"Root":{"a":1}}')


@pytest.fixture
def files(tmp_path: Path) -> SnapshotFiles:
    files = SnapshotFiles(tmp_path / "snap", sync=False)
    files.save(OLD)
    files.save(NEW)
    return files


def test_snapshot_file_matches_etcd_byte_for_byte(tmp_path: Path) -> None:
    path = SnapshotFiles(tmp_path, sync=False).save(OLD)
    assert path.name == "0000000000000002-0000000000000015.snap"
    data = b'\x0a\x0b{"Root":{}}\x12\x0a\x0a\x04\x08\x07\x28\x00\x10\x15\x18\x02'
    crc = crc32c(data)
    assert crc > 1 << 28
    varint = bytes((*(crc >> shift & 127 | 128 for shift in (0, 7, 14, 21)), crc >> 28))
    assert path.read_bytes() == b"\x08" + varint + b"\x12\x19" + data


def test_saved_snapshot_is_read_back(tmp_path: Path) -> None:
    durations: list[float] = []
    files = SnapshotFiles(tmp_path, on_fsync=durations.append)
    assert read_snapshot(files.save(NEW)) == NEW
    assert os.listdir(tmp_path) == ["0000000000000002-000000000000002a.snap"]
    assert len(durations) == 1


def test_snapshots_are_loaded_newest_first(files: SnapshotFiles) -> None:
    assert list(files.readable()) == [NEW, OLD]


def test_snapshots_are_ordered_by_term_before_index(files: SnapshotFiles) -> None:
    files.save(Snapshot(30, 3, ConfState(), b"x"))
    assert files.names()[0] == "0000000000000003-000000000000001e.snap"


def test_absent_directory_holds_no_snapshot(tmp_path: Path) -> None:
    assert list(SnapshotFiles(tmp_path / "absent").readable()) == []


def test_non_snapshot_files_are_ignored(files: SnapshotFiles, tmp_path: Path) -> None:
    for name in ("db", "db.tmp1", "0000000000000015.snap.db", "x.snap.tmp"):
        (tmp_path / "snap" / name).write_bytes(b"x")
    assert len(files.names()) == 2
    assert list(files.readable()) == [NEW, OLD]


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(lambda content: b"", id="empty"),
        pytest.param(lambda content: content[:6], id="no data"),
        pytest.param(lambda content: b"\x08\x00" + content[6:], id="crc of 0"),
        pytest.param(lambda content: content[6:], id="no crc"),
        pytest.param(lambda content: b"\xff" * 20, id="not protobuf"),
        pytest.param(lambda content: content[:-1], id="cut off"),
    ],
)
def test_corrupt_file_is_rejected(
    tmp_path: Path, damage: Callable[[bytes], bytes]
) -> None:
    path = SnapshotFiles(tmp_path, sync=False).save(NEW)
    path.write_bytes(damage(path.read_bytes()))
    with pytest.raises(SnapshotDamagedError) as refused:
        read_snapshot(path)
    assert refused.value.path == str(path)


def test_bit_flip_anywhere_in_a_file_is_rejected(tmp_path: Path) -> None:
    path = SnapshotFiles(tmp_path, sync=False).save(NEW)
    content = path.read_bytes()
    for position in range(len(content)):
        for bit in range(8):
            flipped = bytearray(content)
            flipped[position] ^= 1 << bit
            path.write_bytes(flipped)
            with pytest.raises(SnapshotDamagedError):
                read_snapshot(path)


def test_corrupt_file_is_renamed_and_the_previous_snapshot_is_loaded(
    files: SnapshotFiles, tmp_path: Path
) -> None:
    newest = files.names()[0]
    (tmp_path / "snap" / newest).write_bytes(b"")
    assert list(files.readable()) == [OLD]
    assert sorted(os.listdir(tmp_path / "snap")) == [
        "0000000000000002-0000000000000015.snap",
        newest + ".broken",
    ]
