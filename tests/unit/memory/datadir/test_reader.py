"""Captures of files, held against what a start on them holds."""

import hashlib
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from miniet.backend import Backend, BackendDamagedError, BoltSnapshot
from miniet.memory.capture import Capture, Source
from miniet.memory.datadir import read
from miniet.memory.datadir.errors import NoDataError
from miniet.memory.prefixes import PrefixCounts, PrefixTally
from tests.support.fingerprint import fingerprint
from tests.unit.memory.datadir.conftest import counts_of_start

# What a member gets when it is elected, and `counts_of_start` does not wait for that.
ELECTED = {"lease_heap_element_count"}

ARRAYS = "index_array_bytes"


def seen(capture: Capture, *but: str) -> dict[str, int]:
    unseen = {*capture.unseen, *ELECTED, *but}
    counts = capture.counts.to_json()
    return {name: value for name, value in counts.items() if name not in unseen}


def snapshot_of(data_dir: Path, path: Path) -> Path:
    """Write the backend in bbolt's format, as `etcdctl snapshot save` gets it."""
    backend = Backend(data_dir / "member/snap/db", quota_bytes=0)
    backend.open()
    with backend.read_tx() as tx:
        content = b"".join(BoltSnapshot(tx))
    backend.close()
    path.write_bytes(content + hashlib.sha256(content).digest())
    return path


@pytest.mark.parametrize("snapshot_count", [100, 10_000])
def test_counts_read_from_files_match_those_of_a_server_started_on_the_files(
    make_member: Callable[..., Path], snapshot_count: int
) -> None:
    data_dir = make_member(snapshot_count=snapshot_count)
    capture = read(data_dir)
    started = counts_of_start(data_dir).to_json()
    exact = {name: count for name, count in seen(capture).items() if name != ARRAYS}
    assert exact == {name: started[name] for name in exact}
    least, most = capture.bounds[ARRAYS]
    assert least <= started[ARRAYS] <= most <= 1.25 * least
    assert capture.counts.lease_heap_element_count == capture.counts.lease_count == 3
    assert not capture.estimated
    assert (capture.counts.raft_snapshot_index > 0) == (snapshot_count == 100)


def test_capture_of_a_data_directory_records_its_origin_and_what_is_unavailable(
    data_dir: Path,
) -> None:
    capture = read(data_dir)
    assert (capture.source, capture.label) == (Source.DIRECTORY, "")
    assert (capture.product, capture.profile) == ("miniet", "3.6")
    files, health, counts = capture.files, capture.health, capture.counts
    assert files is not None
    assert health is not None
    assert (files.path, files.store) == (str(data_dir), "LMDB")
    assert files.wal_bytes == 64_000_000
    assert files.replay_entry_count == counts.raft_entry_count
    assert files.replay_bytes == counts.raft_payload_bytes
    assert not files.damages
    assert [member.member_id for member in health.members] == [health.member_id]
    assert health.has_leader is None
    assert "watcher_count" in capture.unseen
    assert "key_count" not in capture.unseen
    assert Capture.from_json(capture.to_json()) == capture


def test_snapshot_and_its_data_directory_give_the_same_counts_apart_from_the_wal(
    data_dir: Path, tmp_path: Path
) -> None:
    of_directory = read(data_dir)
    capture = read(snapshot_of(data_dir, tmp_path / "backup.db"))
    assert capture.source == Source.SNAPSHOT
    assert capture.files is not None
    assert capture.files.store == "bbolt"
    assert capture.files.wal_bytes is None
    assert capture.health is None
    assert {name for name in capture.unseen if name.startswith("raft")}
    # The same pairs on other pages.
    sizes = ("backend_size_bytes", "backend_in_use_bytes", "backend_opened_bytes")
    expected = seen(of_directory, *capture.unseen, *sizes)
    assert seen(capture, *sizes) == expected
    assert capture.counts.backend_in_use_bytes == capture.counts.backend_size_bytes


def test_prefix_tally_counts_every_key_once(data_dir: Path) -> None:
    tally = PrefixTally()
    counts = read(data_dir, tally=tally).counts
    total = tally.root.total()
    deleted = counts.index_key_count - counts.key_count
    assert (total.key_count, total.deleted_key_count) == (counts.key_count, deleted)
    assert total.key_bytes + total.deleted_key_bytes == counts.index_key_bytes
    assert total.leased_key_count == counts.attached_key_count
    revisions = counts.index_revision_count - counts.key_count
    assert total.old_revision_count == revisions
    assert 0 < total.log_bytes < counts.raft_payload_bytes
    by_prefix = {node.prefix: node.counts for node in tally.root.walk()}
    assert by_prefix[b"/0/"].value_bytes > 100_000 > by_prefix[b"/2/"].value_bytes
    assert by_prefix[b""] == PrefixCounts()


@pytest.mark.extended
def test_reading_does_not_modify_the_data_directory(data_dir: Path) -> None:
    before = fingerprint(data_dir)
    read(data_dir)
    assert fingerprint(data_dir) == before


@pytest.mark.extended
@pytest.mark.parametrize("part", ["", "member", "member/snap", "member/snap/db"])
def test_path_inside_a_data_directory_reads_the_whole_directory(
    data_dir: Path, part: str
) -> None:
    whole, named = read(data_dir), read(data_dir / part)
    assert named.counts == whole.counts
    assert named.source == Source.DIRECTORY


def test_external_wal_is_counted_only_when_wal_dir_is_given(data_dir: Path) -> None:
    whole = read(data_dir)
    elsewhere = data_dir.parent / "log"
    (data_dir / "member/wal").rename(elsewhere)
    without = read(data_dir)
    assert "raft_entry_count" in without.unseen
    assert without.files is not None
    assert without.files.wal_bytes is None
    assert read(data_dir, wal_dir=elsewhere).counts == whole.counts


def test_path_without_etcd_data_raises_a_descriptive_error(
    data_dir: Path, tmp_path: Path
) -> None:
    text = tmp_path / "notes.txt"
    text.write_text("no backend" * 1000)
    empty = tmp_path / "empty"
    empty.mkdir()
    with pytest.raises(NoDataError, match=r"missing: no such file"):
        read(tmp_path / "missing")
    with pytest.raises(NoDataError, match=r"member/snap/db not found; pass"):
        read(empty)
    with pytest.raises(NoDataError, match=rf"did you mean {data_dir}"):
        read(tmp_path)
    with pytest.raises(BackendDamagedError, match=r"not an etcd or miniet database"):
        read(text)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to become somebody else")
def test_unreadable_directory_reports_permission_denied(data_dir: Path) -> None:
    os.seteuid(65534)
    try:
        with pytest.raises(
            NoDataError, match=r"permission denied; run miniet as the user"
        ):
            read(data_dir)
    finally:
        os.seteuid(0)


def test_progress_reaches_its_total(data_dir: Path) -> None:
    told: list[tuple[int, int]] = []
    read(data_dir, on_progress=lambda done, total: told.append((done, total)))
    totals = {total for _, total in told}
    assert totals == {64_000_000 + os.path.getsize(data_dir / "member/snap/db")}
    assert [done for done, _ in told] == sorted(done for done, _ in told)
    assert told[-1] == (max(totals), max(totals))
