"""The log as its owner uses it: create, append, flush, cut, open again."""

import errno
import os
import resource
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.errors import InvariantError
from miniet.raft.messages import ConfState, Entry, EntryType, HardState
from miniet.wal import (
    Wal,
    WalContents,
    WalMissingError,
    WalSnapshot,
    read_log,
    valid_snapshots,
)
from miniet.wal.errors import (
    SnapshotNotFoundError,
    WalExistsError,
    WalFailedError,
    WalLockedError,
)
from tests.support.invariants import check_invariants
from tests.support.kill_points import KillPoints
from tests.unit.wal.logs import (
    METADATA,
    NODE,
    entries,
    last_segment,
    overwrite,
    state,
    write_log,
)

START = WalSnapshot()


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "member" / "wal"


def create(directory: Path, **options: Any) -> Wal:
    return Wal.create(
        directory, METADATA, **{"sync": False, "segment_bytes": 8192, **options}
    )


def reopen(
    wal: Wal, at: WalSnapshot = START, **options: Any
) -> tuple[Wal, WalContents]:
    check_invariants(wal)
    wal.close()
    wal, contents = Wal.open(wal._directory, at, **{"sync": False, **options})
    check_invariants(wal)
    return wal, contents


def test_new_wal_matches_etcd_byte_for_byte(directory: Path) -> None:
    create(directory, segment_bytes=64_000_000).close()
    segment = directory / "0000000000000000-0000000000000000.wal"
    content = segment.read_bytes()
    assert len(content) == 64_000_000
    # CRC, metadata and snapshot record, at the offsets 0, 16 and 56 as in etcd's.
    assert content[:80] == bytes.fromhex(
        "0400000000000084 0804 1000 00000000"
        "2000000000000000 0801 1083cda2a705 1a16"
        + METADATA.hex()
        + "0e00000000000082 0805 10ede48ad207 1a04 08001000 0000"
    )
    assert content[80:] == bytes(64_000_000 - 80)
    assert os.stat(segment).st_mode & 0o777 == 0o600
    assert os.stat(directory).st_mode & 0o777 == 0o700
    assert os.listdir(directory.parent) == ["wal"]


def test_values_of_all_sizes_are_read_back_from_one_write(directory: Path) -> None:
    wal = create(directory)
    sizes = (1, 65_535, 65_536, 200_000, 0, 2)
    written = [
        Entry(1, index, EntryType.NORMAL, bytes(size))
        for index, size in enumerate(sizes, 1)
    ]
    wal.append(HardState(1, 0, 0), written)
    check_invariants(wal)
    wal.flush(sync=False)
    wal, contents = reopen(wal)
    assert contents.entries == written
    wal.close()


def test_create_can_be_retried_after_a_crash_at_any_point(directory: Path) -> None:
    root = directory.parent
    root.mkdir(exist_ok=True)
    with KillPoints(root).recording() as points:
        Wal.create(directory, b"first attempt", segment_bytes=500).close()
    *unfinished, _ = points
    assert unfinished
    for point in unfinished:
        point.files.restore(root)
        wal, contents = reopen(create(directory))
        wal.close()
        assert contents.metadata == METADATA, f"killed after it {point.change}"
        assert os.listdir(root) == [directory.name], f"killed after it {point.change}"


def test_create_replaces_an_unfinished_wal_tmp_directory(directory: Path) -> None:
    leftover = directory.with_name("wal.tmp")  # also the name in earlier releases
    leftover.mkdir(parents=True)
    (leftover / "0000000000000000-0000000000000000.wal").write_bytes(b"half")
    wal, contents = reopen(create(directory))
    assert contents.metadata == METADATA
    assert not leftover.exists()
    wal.close()


@pytest.mark.patching
def test_failed_preallocation_leaves_no_file(directory: Path, monkeypatch) -> None:
    def allocate_half(fd: int, size_bytes: int) -> None:  # as ext4 does
        os.write(fd, bytes(size_bytes // 2))
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr("miniet.wal.wal.preallocate", allocate_half)
    with pytest.raises(OSError, match="No space left"):
        create(directory)
    assert os.listdir(directory.parent) == []


def test_create_rejects_an_existing_wal(directory: Path) -> None:
    create(directory).close()
    with pytest.raises(WalExistsError):
        create(directory)


def test_reopen_returns_metadata_hard_state_and_entries(directory: Path) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 3))
    wal.flush(sync=False)
    wal.append(state(3), [])
    wal, contents = reopen(wal)
    assert contents.metadata == METADATA
    assert contents.hard_state == state(3)
    assert contents.entries == entries(1, 3)
    assert contents.torn is None
    wal.close()


def test_reopened_wal_appends_to_the_same_segment(directory: Path) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 3))
    wal, _ = reopen(wal)
    wal.append(state(3), entries(4, 2))
    wal, contents = reopen(wal)
    assert contents.entries == entries(1, 5)
    assert wal.statistics().segment_count == 1
    wal.close()


def test_append_buffers_without_writing_to_the_file(directory: Path) -> None:
    wal = create(directory)
    before = last_segment(directory).read_bytes()
    wal.append(state(0), entries(1, 3))
    assert last_segment(directory).read_bytes() == before
    assert wal.statistics().pending_bytes > 0
    check_invariants(wal)
    wal.flush(sync=False)
    assert wal.statistics().pending_bytes == 0
    wal.close()


def test_rewritten_entry_discards_all_entries_from_its_index_on(
    directory: Path,
) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 5))
    wal.append(state(2, term=3), entries(3, 1, term=3))
    assert wal.statistics().last_index == 3
    wal, contents = reopen(wal)
    assert contents.entries == entries(1, 2) + entries(3, 1, term=3)
    wal.close()


def test_rewritten_entry_at_the_snapshot_index_discards_later_entries(
    directory: Path,
) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 3))
    wal.append(state(0, term=3), entries(2, 1, term=3))
    wal.append(state(2, term=3), [])
    wal.save_snapshot(2, 3)
    wal, contents = reopen(wal, WalSnapshot(2, 3))
    assert contents.entries == []
    wal.close()


def test_empty_hard_state_writes_no_record(directory: Path) -> None:
    wal = create(directory)
    wal.append(HardState(), [])
    wal.append(None, [])
    assert wal.statistics().pending_bytes == 0
    wal.close()


def test_segment_is_rotated_after_the_flush_that_fills_it(directory: Path) -> None:
    wal = create(directory, segment_bytes=1000)
    wal.append(state(0), entries(1, 20))
    wal.flush(sync=False)
    check_invariants(wal)
    assert sorted(os.listdir(directory)) == [
        "0000000000000000-0000000000000000.wal",
        "0000000000000001-0000000000000015.wal",
    ]
    first = directory / "0000000000000000-0000000000000000.wal"
    # Cut to its records: the last one ends within the last eight bytes.
    assert 1000 < first.stat().st_size < 1300
    assert any(first.read_bytes()[-16:])
    assert last_segment(directory).stat().st_size == 1000
    wal.append(state(20), entries(21, 1))
    wal, contents = reopen(wal, segment_bytes=1000)
    assert contents.entries == entries(1, 21)
    assert wal.statistics().segment_count == 2
    wal.close()


def test_rotation_frees_preallocated_space(directory: Path) -> None:
    wal = create(directory, segment_bytes=8192)
    wal, _ = reopen(wal, segment_bytes=1000)
    wal.append(state(0), entries(1, 20))
    wal.flush(sync=False)
    assert min(directory.iterdir()).stat().st_size < 1300
    wal.close()


def test_segment_after_a_rotation_is_readable_without_earlier_segments(
    directory: Path,
) -> None:
    wal = create(directory, segment_bytes=1000)
    wal.append(state(0), entries(1, 20))
    wal.flush(sync=False)
    wal.append(None, entries(21, 2))
    wal.save_snapshot(21, 2)
    wal.close()
    (directory / "0000000000000000-0000000000000000.wal").unlink()
    contents = read_log(directory, WalSnapshot(21, 2))
    assert contents.metadata == METADATA
    assert contents.hard_state == state(0)
    assert contents.entries == entries(22, 1)


def test_torn_write_is_dropped_even_if_its_hard_state_commits_its_entries(
    directory: Path,
) -> None:
    """A follower may hear in one turn of an entry and that a quorum has it."""
    wal = create(directory)
    wal.append(state(commit=0), entries(1, 2))
    wal.flush(sync=True)
    wal.append(state(commit=5), entries(3, 1, size=1000) + entries(4, 2))
    wal.flush(sync=True)
    path = last_segment(directory)
    content = path.read_bytes()
    wal.close()
    path.write_bytes(content)  # the power failed before the end
    overwrite(path, 512, bytes(512))
    contents = read_log(directory, START)
    assert contents.torn is not None
    assert contents.entries == entries(1, 2)


def test_snapshot_of_the_newest_entry_is_valid(directory: Path) -> None:
    wal = create(directory)
    wal.append(state(commit=0), entries(1, 2))
    wal.append(state(commit=4), entries(3, 2))
    wal.save_snapshot(4, 2)
    assert valid_snapshots(directory)[-1] == WalSnapshot(4, 2)  # also after a kill
    wal.close()


def test_rotation_after_reopen_carries_over_the_hard_state(directory: Path) -> None:
    wal = create(directory, segment_bytes=1000)
    wal.append(state(0), entries(1, 2))
    wal, _ = reopen(wal, segment_bytes=1000)
    wal.append(None, entries(3, 20))
    wal.flush(sync=False)
    wal.save_snapshot(22, 2)
    check_invariants(wal)
    wal.close()
    assert read_log(directory, WalSnapshot(22, 2)).hard_state == state(0)


def test_wal_opened_at_a_snapshot_returns_only_the_later_entries(
    directory: Path,
) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 10))
    wal.append(state(10), [])
    wal.save_snapshot(5, 2, ConfState((NODE,)))
    wal.append(None, entries(11, 2))
    wal, contents = reopen(wal, WalSnapshot(5, 2))
    assert contents.entries == entries(6, 7)
    wal.append(state(12), entries(13, 1))
    wal.close()


def test_leader_snapshot_allows_a_gap_in_entry_indexes(directory: Path) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 2))
    wal.save_snapshot(100, 3)
    wal.append(state(100, term=3), entries(101, 2, term=3))
    wal, contents = reopen(wal, WalSnapshot(100, 3))
    assert contents.entries == entries(101, 2, term=3)
    wal.close()


def test_open_at_an_unknown_snapshot_is_rejected(directory: Path) -> None:
    write_log(directory, [entries(1, 3)])
    with pytest.raises(SnapshotNotFoundError, match="index 2 term 2"):
        Wal.open(directory, WalSnapshot(2, 2))
    Wal.open(directory, START)[0].close()


def test_second_writer_is_rejected(directory: Path) -> None:
    wal = create(directory)
    with pytest.raises(WalLockedError, match="stop the server"):
        Wal.open(directory, START)
    wal.close()
    Wal.open(directory, START)[0].close()


def test_opening_a_missing_wal_raises_wal_missing_error(directory: Path) -> None:
    with pytest.raises(WalMissingError):
        Wal.open(directory, START)


def test_open_removes_the_temporary_segment_of_a_crashed_rotation(
    directory: Path,
) -> None:
    wal, written = create(directory, segment_bytes=500), entries(1, 40)
    wal.append(state(0), written)
    with KillPoints(directory).recording() as points:
        wal.flush(sync=True)
    assert wal.statistics().cut_count == 1
    wal.close()
    for point in points:
        point.files.restore(directory)
        wal, contents = Wal.open(directory, START)
        wal.close()
        assert contents.entries == written, f"killed after it {point.change}"
        left = [name for name in os.listdir(directory) if not name.endswith(".wal")]
        assert not left, f"killed after it {point.change}"


def test_opening_removes_the_spare_segments_of_etcd(directory: Path) -> None:
    wal = create(directory)
    for name in ("0.tmp", "1.tmp"):
        (directory / name).write_bytes(b"unfinished")
    wal, _ = reopen(wal)
    assert len(os.listdir(directory)) == 1
    wal.close()


def test_release_to_keeps_the_segments_needed_to_restart_at_the_index(
    directory: Path,
) -> None:
    wal = create(directory, segment_bytes=500)
    for first in range(1, 41, 10):
        wal.append(state(first - 1), entries(first, 10))
        wal.flush(sync=False)
    assert wal.statistics().segment_count == 5  # from index 0, 11, 21, 31, 41
    wal.release_to(11)
    assert wal.statistics().first_segment.endswith("0000.wal")
    wal.release_to(35)
    assert wal.statistics().first_segment.endswith("001f.wal")
    check_invariants(wal)
    wal.release_to(1000)
    assert wal.statistics().segment_count == 1
    check_invariants(wal)
    wal.close()


def test_sync_flush_calls_fsync_and_reports_its_duration(directory: Path) -> None:
    durations: list[float] = []
    wal = create(directory, sync=True, on_fsync=durations.append)
    assert wal.statistics().fsync_count == len(durations) == 1
    wal.append(state(0), entries(1, 1))
    wal.flush(sync=False)
    assert wal.statistics().fsync_count == 1
    wal.flush(sync=True)
    wal.save_snapshot(0, 0)
    assert wal.statistics().fsync_count == len(durations) == 3
    assert min(durations) > 0
    wal.close()


def test_statistics_count_every_byte_written(directory: Path) -> None:
    wal = create(directory, segment_bytes=1000)
    wal.append(state(0), entries(1, 20))
    wal.flush(sync=False)
    wal.append(state(20), [])
    wal.flush(sync=False)
    statistics = wal.statistics()
    first = directory / statistics.first_segment
    assert statistics.written_bytes == first.stat().st_size + statistics.tail_bytes
    assert statistics.cut_count == 1
    assert statistics.last_segment.startswith("0000000000000001-")
    assert statistics.fsync_count == 0
    wal.close()


@pytest.mark.parametrize(
    ("hard_state", "batch"),
    [
        pytest.param(None, entries(5, 1), id="hole"),
        pytest.param(None, [*entries(4, 1), *entries(6, 1)], id="hole inside"),
        pytest.param(None, [Entry(2, 4, EntryType.CONF_CHANGE)], id="no conf change"),
        pytest.param(HardState(0, 1, 1), [], id="term 0"),
    ],
)
def test_append_rejects_input_that_would_make_the_wal_unreadable(
    directory: Path, hard_state: HardState | None, batch: list[Entry]
) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 3))
    before = wal.statistics()
    with pytest.raises(InvariantError):
        wal.append(hard_state, batch)
    assert wal.statistics() == before
    check_invariants(wal)
    wal.close()


def test_closed_wal_rejects_appends(directory: Path) -> None:
    wal = create(directory)
    wal.close()
    wal.close()
    with pytest.raises(InvariantError, match="closed"):
        wal.append(None, entries(1, 1))


@pytest.fixture
def file_size_limit() -> Iterator[Callable[[int], None]]:
    """Makes every write beyond an offset fail, for real."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    yield lambda limit: resource.setrlimit(resource.RLIMIT_FSIZE, (limit, hard))
    resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_failed_write_fails_every_later_call(
    directory: Path, file_size_limit: Callable[[int], None]
) -> None:
    wal = create(directory, segment_bytes=4096)
    wal.append(state(0), entries(1, 3))
    wal.flush(sync=False)
    wal.append(state(3), entries(4, 100))
    file_size_limit(4100)
    with pytest.raises(WalFailedError, match="File too large") as failure:
        wal.flush(sync=True)
    file_size_limit(resource.RLIM_INFINITY)
    calls: list[Callable[[], object]] = [
        lambda: wal.append(None, entries(104, 1)),
        lambda: wal.flush(sync=True),
        lambda: wal.save_snapshot(3, 2),
        lambda: wal.release_to(3),
    ]
    for call in calls:
        with pytest.raises(WalFailedError) as again:
            call()
        assert again.value is failure.value
    wal.close()
    contents = read_log(directory, START)
    assert contents.torn is not None
    assert contents.entries[:3] == entries(1, 3)


def test_repr_shows_sizes(directory: Path) -> None:
    wal = create(directory)
    assert repr(wal) == "<Wal 1 segments, last index 0, 80 + 0 bytes>"
    wal.close()


# One step of a log's life: what to append, or to do with the log.
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("append"), st.integers(0, 4), st.integers(1, 6)),
        st.tuples(st.just("state"), st.just(0), st.integers(0, 2)),
        st.tuples(st.just("snapshot"), st.integers(0, 6), st.just(0)),
        st.tuples(st.just("flush"), st.just(0), st.just(0)),
        st.tuples(st.just("open"), st.just(0), st.just(0)),
    ),
    max_size=25,
)


@settings(deadline=None, max_examples=60)
@given(steps=STEPS, size=st.sampled_from([0, 1, 40, 300]))
def test_any_sequence_of_saves_round_trips(
    tmp_path_factory: pytest.TempPathFactory,
    steps: list[tuple[str, int, int]],
    size: int,
) -> None:
    wal = create(tmp_path_factory.mktemp("log") / "wal", segment_bytes=600)
    log: list[Entry] = []
    current, term, snapshots = HardState(), 1, {START}
    for step, back, amount in steps:
        if step == "append":
            # What a snapshot holds is committed: raft never overwrites it.
            snapshot_index = max(known.index for known in snapshots)
            first = max(len(log) + 1 - back, snapshot_index + 1)
            new = entries(first, amount, term=term, size=size)
            wal.append(None, new)
            log[first - 1 :] = new
        elif step == "state":
            term += amount
            current = state(len(log), term)
            wal.append(current, [])
        elif step == "snapshot" and log:
            entry = log[max(len(log) - 1 - back, 0)]
            if all(known.index != entry.index for known in snapshots):
                wal.save_snapshot(entry.index, entry.term)
                snapshots.add(WalSnapshot(entry.index, entry.term))
        elif step == "flush":
            wal.flush(sync=False)
        elif step == "open":
            wal, contents = reopen(wal, segment_bytes=600)
            assert (contents.hard_state, contents.entries) == (current, log)
        check_invariants(wal)
    wal.close()
    assert set(valid_snapshots(wal._directory)) == {
        known for known in snapshots if known.index <= current.commit
    }
    for at in snapshots:
        contents = read_log(wal._directory, at)
        assert (contents.hard_state, contents.entries) == (current, log[at.index :])
        assert contents.torn is None


@pytest.mark.parametrize("spare", [-1, 0, 1])
def test_segment_is_rotated_as_soon_as_its_size_is_reached(
    directory: Path, spare: int
) -> None:
    wal = create(directory)
    wal.append(state(0), entries(1, 3))
    wal.flush(sync=False)
    size = wal.statistics().tail_bytes
    wal.close()
    shutil.rmtree(directory)
    wal = create(directory, segment_bytes=size + spare)
    wal.append(state(0), entries(1, 3))
    wal.flush(sync=False)
    check_invariants(wal)
    assert wal.statistics().cut_count == (1 if spare <= 0 else 0)
    wal.close()


def test_rotation_fsyncs_both_the_old_and_the_new_segment(directory: Path) -> None:
    wal = create(directory, sync=True, segment_bytes=1000)
    before = wal.statistics().fsync_count
    wal.append(state(0), entries(1, 20))
    # Not asked to wait: but nothing behind a cut may be durable before it.
    wal.flush(sync=False)
    statistics = wal.statistics()
    assert (statistics.cut_count, statistics.fsync_count) == (1, before + 2)
    wal.close()
