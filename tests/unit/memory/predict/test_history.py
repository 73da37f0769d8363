"""What is left in capacities; figures of compaction as measured on 3.4.23."""

from dataclasses import replace

import pytest

from miniet.memory.counts import Counts
from miniet.memory.predict import profile_of
from miniet.memory.predict.history import History

KEYS = 1_000


def counts(
    revisions: int, *, cut: int = 0, left: int = 0, compacted: bool = False
) -> Counts:
    """Keys that all have `revisions`; `cut` and `left` are of each key."""
    return Counts(
        key_count=KEYS,
        index_key_count=KEYS,
        index_generation_count=KEYS,
        index_revision_count=KEYS * revisions,
        index_cut_revision_count=KEYS * cut,
        index_compacted_revision_count=KEYS * left,
        compact_revision=100 if compacted else -1,
    )


def slots(*steps: Counts) -> float:
    history = History(profile_of("3.4"))
    for step in steps:
        history.see(step, is_restarted=False, rested_s=0.0)
    return history.array_slots


def test_compaction_keeps_the_revision_array_capacity_of_a_live_key() -> None:
    compacted = counts(1, cut=63, left=1, compacted=True)
    assert slots(counts(64), compacted) == 64


def test_revision_array_regrows_from_its_remaining_length_after_compaction() -> None:
    one_more = counts(2, cut=63, left=1, compacted=True)
    assert slots(counts(64), one_more) == 2


def test_revision_array_is_not_reallocated_until_it_is_full() -> None:
    """100 revisions have room for 128: 28 more puts fit, the 29th does not."""
    still = counts(1 + 28, cut=99, left=1, compacted=True)
    grown = counts(1 + 29, cut=99, left=1, compacted=True)
    assert [slots(counts(100), now) for now in (still, grown)] == [128, 64]


def test_predicted_revision_array_capacity_is_independent_of_earlier_samples() -> None:
    late = counts(1 + 28, cut=99, left=1, compacted=True)
    assert slots(late) == slots(counts(40), counts(100), late)


def test_restart_shrinks_revision_arrays_to_their_length() -> None:
    history = History(profile_of("3.4"))
    history.see(counts(1, compacted=True), is_restarted=True, rested_s=0.0)
    assert history.array_slots == 1


def log(first: int, last: int, snapshot: int) -> Counts:
    return Counts(
        raft_entry_count=last - first + 1,
        raft_first_index=first,
        raft_last_index=last,
        raft_snapshot_index=snapshot,
    )


def test_log_compaction_shrinks_capacity_to_the_remaining_entries() -> None:
    history = History(profile_of("3.4"))
    history.see(log(5_003, 10_002, 10_002), is_restarted=False, rested_s=0.0)
    assert history.log_slots == 5_001  # and the dummy


def test_raft_log_array_grows_by_a_quarter_after_compaction() -> None:
    history = History(profile_of("3.4"))
    history.see(log(5_003, 10_003, 10_002), is_restarted=False, rested_s=0.0)
    assert 6_250 <= history.log_slots <= 6_600


def test_restart_loads_the_log_in_a_single_allocation() -> None:
    history = History(profile_of("3.4"))
    history.see(log(1, 1_004, 0), is_restarted=True, rested_s=0.0)
    assert history.log_slots == 1_005


def test_commit_without_puts_frees_stale_key_values_in_the_write_buffer() -> None:
    history = History(profile_of("3.4"))
    put = Counts(
        put_total=10, backend_last_commit_count=10, backend_last_commit_bytes=10_000
    )
    history.see(put, is_restarted=False, rested_s=0.0)
    assert history.stale_count == 10
    after = Counts(
        put_total=10,
        backend_last_commit_count=10,
        backend_last_commit_bytes=10_000,
        compact_revision=11,
    )
    history.see(after, is_restarted=False, rested_s=0.0)
    assert history.stale_count == 0


def test_write_buffer_freed_by_compaction_stays_empty_until_the_next_write() -> None:
    """Counts go on to tell of the last commit, as a defragmentation makes none."""
    history = History(profile_of("3.4"))
    put = Counts(
        current_revision=11, backend_last_commit_count=10, backend_last_commit_bytes=99
    )
    history.see(put, is_restarted=False, rested_s=0.0)
    compacted = replace(put, compact_revision=11)
    for _ in range(2):
        history.see(compacted, is_restarted=False, rested_s=0.0)
        assert history.stale_count == 0
    history.see(replace(compacted, current_revision=12), is_restarted=False, rested_s=0)
    assert history.stale_count == 10


def batch(total: int, count: int, size: int) -> Counts:
    return Counts(
        put_total=total, backend_last_commit_count=count, backend_last_commit_bytes=size
    )


@pytest.mark.parametrize(
    ("count", "size", "stale_bytes"), [(20, 200, 200), (5, 50, 5_050), (10, 100, 100)]
)
def test_commit_frees_only_the_old_write_buffer_values_that_it_overwrites(
    count: int, size: int, stale_bytes: int
) -> None:
    history = History(profile_of("3.4"))
    history.see(batch(10, 10, 10_000), is_restarted=False, rested_s=0.0)
    history.see(batch(99, count, size), is_restarted=False, rested_s=0.0)
    assert history.stale_bytes == stale_bytes
