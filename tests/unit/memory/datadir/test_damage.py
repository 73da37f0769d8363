"""Files that are damaged, cut off, or written to while they are read."""

import os
import random
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from miniet.backend import Backend, BackendDamagedError, open_tree_file
from miniet.memory.capture import Capture
from miniet.memory.datadir import read
from tests.unit.memory.datadir.test_reader import snapshot_of

PAGE = 4096


@pytest.fixture(params=["LMDB", "bbolt"])
def backend_file(
    request: pytest.FixtureRequest, data_dir: Path, tmp_path: Path
) -> Path:
    """The same state in both formats, apart from its log."""
    path = tmp_path / "copy"
    if request.param == "bbolt":
        return snapshot_of(data_dir, path)
    path.write_bytes((data_dir / "member/snap/db").read_bytes())
    return path


def damages(capture: Capture) -> list[tuple[int, str]]:
    assert capture.files is not None
    return [(damage.offset, damage.message) for damage in capture.files.damages]


def test_truncated_file_is_read_up_to_its_end(backend_file: Path) -> None:
    whole = read(backend_file).counts
    size = backend_file.stat().st_size // PAGE * PAGE
    shares = (0.95, 0.7, 0.4, 0.2)
    counts = []
    for share in shares:
        os.truncate(backend_file, int(size * share))
        capture = read(backend_file)
        end = (
            int(size * share),
            f"the file is truncated; expected {whole.backend_size_bytes:,} bytes",
        )
        assert end in damages(capture)
        assert "damaged" in capture.estimated["key_count"]
        counts.append(capture.counts.index_revision_count)
    assert counts == sorted(counts, reverse=True)
    assert counts[0] > whole.index_revision_count // 2


def test_file_without_a_root_page_is_read_from_unreferenced_pages(
    backend_file: Path,
) -> None:
    whole = read(backend_file).counts
    with closing(open_tree_file(backend_file)) as file:
        root = file.state.root
    with open(backend_file, "r+b") as content:
        content.seek(root * PAGE)
        content.write(bytes(PAGE))
    capture = read(backend_file)
    assert [offset for offset, _ in damages(capture)] == [root * PAGE]
    assert "some may have been deleted" in capture.estimated["key_count"]
    assert capture.counts.key_count >= whole.key_count
    assert capture.counts.current_revision == whole.current_revision


@pytest.mark.extended
def test_corrupt_page_loses_only_its_own_subtree(backend_file: Path) -> None:
    whole = read(backend_file).counts
    good = backend_file.read_bytes()
    kept = []
    for page in range(2, len(good) // PAGE):
        bad = bytearray(good)
        bad[page * PAGE : (page + 1) * PAGE] = bytes(PAGE)
        backend_file.write_bytes(bad)
        capture = read(backend_file)
        found = damages(capture)
        if not found:  # a free page, or the inside of a large value
            assert capture.counts.key_count == whole.key_count
            continue
        assert {offset for offset, _ in found} <= {
            page * PAGE,
            *range(0, len(good), PAGE),
        }
        kept.append(capture.counts.index_revision_count)
    assert len(kept) > 5
    assert sum(count > whole.index_revision_count // 2 for count in kept) > 3


@pytest.mark.extended
def test_randomly_corrupted_file_is_read_or_rejected(backend_file: Path) -> None:
    good = backend_file.read_bytes()
    source = random.Random(7)
    answers = 0
    for _ in range(60):
        bad = bytearray(good)
        for _ in range(source.choice([1, 3, 30])):
            at = source.randrange(len(bad))
            length = source.choice([1, 8, 600])
            bad[at : at + length] = source.randbytes(len(bad[at : at + length]))
        backend_file.write_bytes(bad)
        with suppress(BackendDamagedError):
            read(backend_file)
            answers += 1
    assert answers > 20


@pytest.mark.extended
def test_entries_of_a_corrupt_wal_are_counted_up_to_the_damaged_record(
    make_member: Callable[..., Path],
) -> None:
    data_dir = make_member()
    whole = read(data_dir).counts
    (segment,) = (data_dir / "member/wal").glob("*.wal")
    content = segment.read_bytes()
    end = len(content.rstrip(b"\0"))
    with open(segment, "r+b") as file:
        file.seek(end - 150_000)  # inside the second last put
        file.write(b"damage")
    capture = read(data_dir)
    ((offset, message),) = damages(capture)
    assert end - 300_000 < offset < end - 150_000
    assert "entry" in message
    assert 0 < capture.counts.raft_entry_count < whole.raft_entry_count
    assert "damaged WAL" in capture.estimated["raft_entry_count"]
    assert capture.counts.key_count == whole.key_count


def test_unreadable_raft_snapshot_is_skipped(data_dir: Path) -> None:
    newest = max((data_dir / "member/snap").glob("*.snap"))
    newest.write_bytes(newest.read_bytes()[:-1])
    before = sorted((data_dir / "member/snap").iterdir())
    capture = read(data_dir)
    assert capture.counts.raft_snapshot_index < int(newest.stem.split("-")[1], 16)
    assert not damages(capture)  # a start goes on, too
    assert sorted((data_dir / "member/snap").iterdir()) == before


def test_writes_present_only_in_the_wal_are_reported(
    make_member: Callable[..., Path], tmp_path: Path
) -> None:
    data_dir = make_member()
    database = data_dir / "member/snap/db"
    backend = Backend(database, quota_bytes=0)
    backend.open()
    backend.batch_tx.put(b"meta", b"consistent_index", (200).to_bytes(8, "big"))
    backend.close()
    capture = read(data_dir)
    assert "writes that are only in the WAL" in capture.estimated["key_count"]
    assert "raft_entry_count" not in capture.estimated
