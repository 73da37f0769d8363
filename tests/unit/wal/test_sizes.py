"""Sizes of entries, read beside a log's writer."""

from pathlib import Path

import pytest

from miniet.wal.errors import WalMissingError
from miniet.wal.sizes import entry_sizes
from tests.unit.wal.logs import entries, last_segment, write_log


@pytest.mark.extended
def test_entry_sizes_returns_data_sizes_across_all_segments(tmp_path: Path) -> None:
    log = tmp_path / "wal"
    batches = [entries(n, 1, size=n * 10) for n in range(1, 200)]
    write_log(log, batches)
    assert len(list(log.glob("*.wal"))) > 2
    assert entry_sizes(log, 0) == [n * 10 for n in range(1, 200)]
    assert entry_sizes(log, 150) == [n * 10 for n in range(151, 200)]


def test_rewritten_entry_discards_all_entries_from_its_index_on(tmp_path: Path) -> None:
    log = tmp_path / "wal"
    write_log(log, [entries(1, 9), entries(4, 2, term=3, size=70)])
    assert entry_sizes(log, 0) == [30, 30, 30, 70, 70]
    assert entry_sizes(log, 4) == [70]


def test_entry_without_data_has_size_zero(tmp_path: Path) -> None:
    log = tmp_path / "wal"
    write_log(log, [entries(1, 2, size=0), entries(3, 1)])
    assert entry_sizes(log, 0) == [0, 0, 30]


@pytest.mark.parametrize("left", [8, 9, 20, 50])
def test_partially_written_record_is_tolerated(tmp_path: Path, left: int) -> None:
    log = tmp_path / "wal"
    write_log(log, [entries(1, 1), entries(2, 1, size=600)])
    path = last_segment(log)
    data = path.read_bytes()
    start = data.index(entries(2, 1, size=600)[0].data)
    head = data.rindex(b"\x08\x02\x10", 0, start) - 8
    path.write_bytes(data[: head + left].ljust(len(data), b"\0"))
    assert entry_sizes(log, 0)[:1] == [30]
    assert len(entry_sizes(log, 0)) <= 2


def test_wal_that_starts_after_the_requested_index_is_rejected(tmp_path: Path) -> None:
    log = tmp_path / "wal"
    write_log(log, [entries(n, 1, size=500) for n in range(1, 60)])
    min(log.glob("*.wal")).unlink()
    with pytest.raises(WalMissingError):
        entry_sizes(log, 0)
