"""Startup on a disk that is too small for a new server."""

import re

import pytest

import miniet
from miniet.common.units import KIB, MIB, parse_size
from miniet.releases import WAL_SEGMENT_BYTES
from tests.support.small_disk import SmallDisk


@pytest.mark.parametrize(
    "size_bytes",
    [4 * KIB, 32 * MIB, WAL_SEGMENT_BYTES + 48 * KIB],
    ids=["nothing fits", "only the database fits", "only the WAL fits"],
)
def test_error_names_the_directory_and_enough_space(tmp_path, size_bytes):
    with SmallDisk(tmp_path / "disk", size_bytes) as disk:
        with pytest.raises(miniet.StartError, match="No space left") as error:
            miniet.Server(disk.path).start()
        assert f"for the WAL in {disk.path}/member/wal," in str(error.value)
        assert disk.free_bytes == size_bytes
        needs = re.findall(r"[\d.]+ [KM]iB", str(error.value))
        disk.grow(sum(map(parse_size, needs)))
        with miniet.Server(disk.path) as etcd:
            etcd.client().put("a")


@pytest.mark.parametrize("full", ["wal", "data"])
def test_error_names_a_separate_wal_directory(tmp_path, full):
    wal, data = tmp_path / "wal" / "log", tmp_path / "data"
    with SmallDisk(tmp_path / full, 64 * MIB) as disk:
        disk.fill()
        with pytest.raises(miniet.StartError) as error:
            miniet.Server(data, wal_dir=str(wal)).start()
        assert f"62 MiB for the WAL in {wal}," in str(error.value)
        assert f"for the database in {data};" in str(error.value)
        assert not list(tmp_path.rglob("*.wal"))
        disk.empty()
        with miniet.Server(data, wal_dir=str(wal)) as etcd:
            etcd.client().put("a")
