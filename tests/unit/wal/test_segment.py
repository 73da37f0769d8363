"""Names, locks and files of segments."""

import os
from pathlib import Path
from unittest.mock import patch

import pytest

from miniet.wal import WalMissingError
from miniet.wal.errors import WalLockedError
from miniet.wal.segment import (
    SegmentFile,
    SegmentName,
    first_data_after,
    list_segments,
    open_locked,
    preallocate,
    segments_from,
)


@pytest.mark.parametrize(
    ("name", "sequence", "first_index"),
    [
        ("0000000000000000-0000000000000000.wal", 0, 0),
        ("000000000000000a-00000000000f4240.wal", 10, 1_000_000),
    ],
)
def test_name_is_two_hexadecimal_numbers(
    name: str, sequence: int, first_index: int
) -> None:
    assert SegmentName.parse(name) == SegmentName(sequence, first_index)
    assert str(SegmentName(sequence, first_index)) == name


@pytest.mark.parametrize(
    "name",
    [
        "0.tmp",
        "0000000000000000-0000000000000000.wal.broken",
        "000000000000000A-0000000000000000.wal",
        "0-0.wal",
    ],
)
def test_parse_returns_none_for_non_segment_names(name: str) -> None:
    assert SegmentName.parse(name) is None


def test_listing_sorts_by_number_and_leaves_other_files_out(tmp_path: Path) -> None:
    names = [SegmentName(1, 7), SegmentName(0, 0), SegmentName(10, 5)]
    for name in [*map(str, names), "0.tmp", f"{names[0]}.broken", "notes.txt"]:
        (tmp_path / name).touch()
    assert list_segments(tmp_path) == [names[1], names[0], names[2]]


def test_listing_an_empty_or_missing_directory_raises_wal_missing(
    tmp_path: Path,
) -> None:
    with pytest.raises(WalMissingError, match="no WAL segments"):
        list_segments(tmp_path)
    with pytest.raises(WalMissingError, match="no WAL segments"):
        list_segments(tmp_path / "absent")


NAMES = [SegmentName(3, 10), SegmentName(4, 20), SegmentName(5, 30)]


@pytest.mark.parametrize(
    ("index", "first"), [(10, 3), (19, 3), (20, 4), (29, 4), (30, 5), (1000, 5)]
)
def test_reading_begins_with_the_last_segment_at_or_before_the_index(
    tmp_path: Path, index: int, first: int
) -> None:
    assert segments_from(NAMES, index, tmp_path)[0].sequence == first


def test_missing_first_segment_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(WalMissingError, match="at or before raft index 9"):
        segments_from(NAMES, 9, tmp_path)


def test_segment_gap_is_rejected_only_within_the_range_being_read(
    tmp_path: Path,
) -> None:
    gapped = [NAMES[0], NAMES[2]]
    with pytest.raises(WalMissingError, match="between"):
        segments_from(gapped, 10, tmp_path)
    assert segments_from(gapped, 30, tmp_path) == [NAMES[2]]


def test_segment_is_locked_until_it_is_closed(tmp_path: Path) -> None:
    name = NAMES[0]
    (tmp_path / str(name)).touch()
    segment = SegmentFile.open(tmp_path, name)
    with pytest.raises(WalLockedError, match="another writer"):
        SegmentFile.open(tmp_path, name)
    segment.close()
    segment.close()
    SegmentFile.open(tmp_path, name).close()


def test_write_goes_to_its_offset(tmp_path: Path) -> None:
    (tmp_path / str(NAMES[0])).write_bytes(b"0123456789")
    segment = SegmentFile.open(tmp_path, NAMES[0])
    segment.write([b"ab"], 3)
    segment.close()
    assert segment.path.read_bytes() == b"012ab56789"


def test_search_for_data_finds_none_in_preallocated_space_until_it_is_written(
    tmp_path: Path,
) -> None:
    fd = open_locked(tmp_path / "file", os.O_CREAT)
    try:
        preallocate(fd, 3_000_000)
        assert os.fstat(fd).st_size == 3_000_000
        assert first_data_after(fd, 0) is None
        os.pwrite(fd, b"x", 2_000_001)
        assert first_data_after(fd, 0) == 2_000_001
        assert first_data_after(fd, 2_000_001) == 2_000_001
        assert first_data_after(fd, 2_000_002) is None
        assert first_data_after(fd, 5_000_000) is None
    finally:
        os.close(fd)


def test_search_for_data_skips_a_hole_and_continues_after_it(tmp_path):
    with open(tmp_path / "file", "w+b") as file:
        fd = file.fileno()
        os.pwrite(fd, bytes(5_000), 0)
        os.pwrite(fd, b"x", 9_000_001)
        hole = os.lseek(fd, 0, os.SEEK_HOLE)
        with patch.object(os, "pread", wraps=os.pread) as pread:
            assert first_data_after(fd, 512) == 9_000_001
    _, size_bytes, offset = pread.call_args_list[0].args
    assert offset + size_bytes <= hole


@pytest.mark.parametrize("bytes_max", [1, 7, 1 << 20])
def test_write_completes_all_chunks_despite_short_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bytes_max: int
) -> None:
    pwritev = os.pwritev

    def write_some(fd: int, chunks: list[bytes], offset: int) -> int:
        written = min(pwritev(fd, chunks, offset), bytes_max)
        os.ftruncate(fd, offset + written)
        return written

    monkeypatch.setattr(os, "pwritev", write_some)
    chunks = [b"%d" % number if number % 3 else b"" for number in range(1_500)]
    name = SegmentName(0, 0)
    segment = SegmentFile(tmp_path, name, open_locked(tmp_path / str(name), os.O_CREAT))
    segment.write(chunks, 2)
    segment.close()
    assert segment.path.read_bytes() == bytes(2) + b"".join(chunks)
