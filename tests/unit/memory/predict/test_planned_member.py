"""Counts of loads, against those that real members had."""

import pytest
from measured_runs import ReplayedMember

from miniet.memory.predict import profile_of
from miniet.memory.predict.planned_member import BOOT_ENTRIES, PlannedMember, pair_bytes

MIB = 2**20


def member(profile: str = "3.4", snapshot_count: int | None = None) -> PlannedMember:
    return PlannedMember(profile_of(profile), snapshot_count=snapshot_count)


def put(plan: PlannedMember, count: int, value_bytes: int = 100, keys: int = 1) -> None:
    plan.put(count, keys=keys, key_bytes=16, value_bytes=value_bytes, in_flight=16)


@pytest.mark.parametrize(
    ("puts", "kept"),
    [
        (2_000, 2_000),
        (8_000, 8_000),
        (12_000, 7_000),
        (14_000, 9_000),
        (16_000, 6_000),
        (18_000, 8_000),
    ],
)
def test_predicted_raft_log_length_matches_the_measurement(
    puts: int, kept: int
) -> None:
    """Measured with --snapshot-count=5000, in both releases."""
    plan = member(snapshot_count=5_000)
    put(plan, puts)
    assert plan.counts().raft_entry_count == pytest.approx(kept, abs=40)


@pytest.mark.parametrize("profile", ["3.4", "3.6"])
def test_raft_log_size_is_the_same_after_any_number_of_full_compaction_cycles(
    profile: str,
) -> None:
    """Whole cycles of the log are skipped: the rest is what remains of the last."""
    few, many = member(profile), member(profile)
    cycle = profile_of(profile).release.snapshot_count + 1 + 8
    put(few, 4 * cycle)
    put(many, 10_000 * cycle)
    assert few.counts().raft_entry_count == many.counts().raft_entry_count
    assert few.counts().raft_payload_bytes == many.counts().raft_payload_bytes


def test_raft_log_keeps_at_most_100_entries_beyond_the_catchup_entries_in_3_6() -> None:
    plan = member("3.6")
    put(plan, 50_000)
    assert 5_000 <= plan.counts().raft_entry_count <= 5_100


def test_large_entries_are_freed_when_the_log_is_compacted() -> None:
    plan = member()
    put(plan, 1_000, MIB)
    put(plan, 98_000, 128)
    assert plan.counts().raft_payload_bytes > 1_000 * MIB
    put(plan, 2_000, 128)
    assert plan.counts().raft_payload_bytes < 2 * MIB


def test_model_is_unsure_of_a_raft_log_compaction_due_near_the_last_write() -> None:
    plan = member(snapshot_count=5_000)
    put(plan, 8_000)
    assert not plan.is_cut_open
    put(plan, 2_010 - BOOT_ENTRIES)
    assert plan.is_cut_open


def test_restart_keeps_only_entries_after_the_snapshot() -> None:
    plan = member(snapshot_count=5_000)
    put(plan, 8_000)
    plan.restart()
    counts = plan.counts()
    assert counts.raft_first_index == counts.raft_snapshot_index + 1
    assert counts.put_total == 0


def test_compaction_keeps_one_revision_per_key() -> None:
    plan = member()
    put(plan, 1_000, keys=10)
    plan.compact()
    counts = plan.counts()
    assert counts.index_revision_count == counts.key_count == 10
    assert counts.index_cut_revision_count == 990
    assert counts.compact_revision == counts.current_revision == 1_001


def test_deleted_keys_stay_until_compaction() -> None:
    plan = member()
    put(plan, 100, keys=100)
    plan.delete(40)
    before = plan.counts()
    assert (before.key_count, before.index_key_count) == (60, 100)
    assert before.index_generation_count == 140
    plan.compact()
    after = plan.counts()
    assert (after.index_key_count, after.index_revision_count) == (60, 60)
    assert after.index_cut_revision_count == 0


@pytest.mark.parametrize(
    ("value_bytes", "share"), [(1_024, 1.35), (10_240, 1.20), (MIB, 1.0)]
)
def test_file_overhead_per_value_matches_the_measurement(
    value_bytes: int, share: float
) -> None:
    assert pair_bytes(32 + value_bytes) / value_bytes == pytest.approx(share, rel=0.02)


def test_file_shrinks_only_when_defragmented() -> None:
    plan = member()
    put(plan, 1_000, MIB)
    plan.compact()
    assert plan.counts().backend_size_bytes > 1_000 * MIB
    assert plan.counts().backend_in_use_bytes < 2 * MIB
    plan.defragment()
    counts = plan.counts()
    assert counts.backend_size_bytes == counts.backend_opened_bytes < 2 * MIB


def test_revoking_leases_deletes_their_keys() -> None:
    plan = ReplayedMember(profile_of("3.4"))
    plan.grant(10)
    plan.put(30, keys=30, key_bytes=8, value_bytes=8, is_leased=True)
    held = plan.counts()
    assert (held.lease_count, held.keyed_lease_count) == (10, 10)
    assert (held.attached_key_count, held.attached_key_bytes) == (30, 240)
    plan.revoke_all()
    gone = plan.counts()
    assert (gone.lease_count, gone.attached_key_count, gone.key_count) == (0, 0, 0)
    assert (gone.lease_count_max, gone.lease_heap_element_count) == (10, 10)


@pytest.mark.parametrize(("profile", "kept"), [("3.4.33", 0), ("3.6", 1_000)])
def test_compaction_keeps_tombstones_at_the_compact_revision(
    profile: str, kept: int
) -> None:
    """Measured on 3.6.14: 38 MiB instead of 12 for 100,000 keys."""
    plan = member(profile)
    put(plan, 1_000, keys=1_000)
    plan.delete(1_000)
    plan.compact()
    assert plan.counts().index_key_count == kept
    put(plan, 1)
    plan.compact()
    assert plan.counts().index_key_count == 1


def test_compaction_keeps_only_the_tombstones_of_the_last_delete_txn() -> None:
    plan = member("3.6")
    put(plan, 1_000, keys=1_000)
    plan.delete(1_000, per_txn=100)
    plan.compact()
    assert plan.counts().index_key_count == 100


def test_restart_reloads_all_entries_since_the_disk_snapshot() -> None:
    """Measured on 3.6.14: 98 MiB live running, 164 restarted, 88 with 300 more."""
    plan = member("3.6")
    put(plan, 9_000, 16_384)
    running = plan.counts().raft_payload_bytes
    plan.restart()
    assert plan.counts().raft_entry_count == pytest.approx(9_000, abs=10)
    assert plan.counts().raft_payload_bytes > 1.7 * running
    put(plan, 20, 1)
    assert plan.counts().raft_entry_count > 9_000
    put(plan, 300, 1)
    assert 5_000 <= plan.counts().raft_entry_count <= 5_100


def test_restart_right_after_a_snapshot_has_a_short_log() -> None:
    """Measured: 36 MiB live with 1,800 entries of 16 KiB."""
    plan = member("3.6")
    put(plan, 11_800, 16_384)
    plan.restart()
    assert plan.counts().raft_entry_count == pytest.approx(1_800, abs=20)
