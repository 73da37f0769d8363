"""`RaftLog` beyond etcd's own cases."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.raft import NO_LIMIT, Entry, MemoryStorage, Snapshot
from miniet.raft.errors import CompactedError, RaftInvariantError
from miniet.raft.log import RaftLog
from miniet.raft.log_slice import EntryId, LogSlice
from miniet.raft.sizes import encoded_bytes
from tests.support.invariants import check_invariants


def _log(stable: list[int], unstable: list[int]) -> RaftLog:
    """Build a log of term 1 whose entries have data of the given lengths."""
    storage = MemoryStorage()
    entries = [
        Entry(1, index, data=b"x" * size)
        for index, size in enumerate([*stable, *unstable], 1)
    ]
    storage.append(entries[: len(stable)])
    log = RaftLog(storage)
    log.append(entries[len(stable) :])
    check_invariants(log)
    return log


def test_slice_omits_unstable_entries_if_stable_entries_reach_the_size_limit() -> None:
    log = _log([1, 100], [1])
    assert [entry.index for entry in log.slice(1, 4, 50)] == [1]


@pytest.mark.extended
@settings(max_examples=200, deadline=None)
@given(
    st.lists(st.integers(0, 40), max_size=6),
    st.lists(st.integers(0, 40), max_size=6),
    st.integers(0, 200),
    st.data(),
)
def test_slice_returns_as_many_entries_as_fit_the_size_limit(
    stable: list[int], unstable: list[int], bytes_max: int, data: st.DataObject
) -> None:
    log = _log(stable, unstable)
    last = log.last_index()
    lo = data.draw(st.integers(1, last + 1))
    hi = data.draw(st.integers(lo, last + 1))
    found = log.slice(lo, hi, bytes_max)
    assert [entry.index for entry in found] == list(range(lo, lo + len(found)))
    assert len(found) <= 1 or encoded_bytes(found) <= bytes_max
    if len(found) < hi - lo:
        longer = log.slice(lo, lo + len(found) + 1, NO_LIMIT)
        assert found
        assert encoded_bytes(longer) > bytes_max


def test_maybe_commit_returns_false_for_a_committed_index() -> None:
    log = _log([1, 1], [])
    assert log.maybe_commit(EntryId(1, 2))
    assert not log.maybe_commit(EntryId(1, 2))
    assert not log.maybe_commit(EntryId(1, 1))


@pytest.mark.parametrize("at", [EntryId(0, 1), EntryId(2, 1), EntryId(1, 3)])
def test_maybe_commit_requires_a_matching_index_and_term(at: EntryId) -> None:
    log = _log([1, 1], [])
    assert not log.maybe_commit(at)
    assert log.committed == 0


def test_next_committed_entries_include_unstable_entries() -> None:
    log = _log([1, 1], [1, 1])
    log.commit_to(3)
    found = log.next_committed_entries()
    assert [entry.index for entry in found] == [1, 2, 3]


def test_conflicting_stable_entry_is_replaced() -> None:
    log = _log([1, 1], [])
    run = LogSlice(2, EntryId(1, 1), [Entry(2, 2)])
    assert log.maybe_append(run, 0) == 2
    assert log.unstable.offset == 2


def test_restore_resets_the_log() -> None:
    log = _log([1], [])
    log.restore(Snapshot(7, 3))
    assert log.snapshot() == Snapshot(7, 3)
    assert (log.first_index(), log.last_index(), log.committed) == (8, 7, 7)


def test_committed_entry_is_never_replaced() -> None:
    log = _log([1, 1], [])
    log.commit_to(2)
    with pytest.raises(RaftInvariantError, match=r"after\(1\) is out of range"):
        log.append([Entry(2, 2)])


@pytest.mark.parametrize("index", [0, 3])
def test_applied_index_can_neither_decrease_nor_exceed_the_commit_index(
    index: int,
) -> None:
    log = _log([1, 1, 1], [])
    log.commit_to(2)
    log.applied_to(1, 0)
    with pytest.raises(RaftInvariantError, match="is out of range"):
        log.applied_to(index, 0)


def test_applying_index_cannot_exceed_committed() -> None:
    log = _log([1, 1], [])
    log.commit_to(1)
    with pytest.raises(RaftInvariantError, match=r"applying\(2\) is out of range"):
        log.accept_applying(2, 0)


def test_unapplied_entries_compacted_away_are_an_error() -> None:
    log = _log([1, 1, 1], [])
    log.commit_to(3)
    assert isinstance(log.storage, MemoryStorage)
    log.storage.compact(2)
    with pytest.raises(RaftInvariantError, match="unapplied entries"):
        log.next_committed_entries()
    with pytest.raises(RaftInvariantError):
        check_invariants(log)
    with pytest.raises(CompactedError):
        list(log.scan(1, 3, 10))


def test_entries_being_applied_count_against_the_size_limit() -> None:
    log = _log([10, 10, 10, 10], [])
    size = encoded_bytes(log.entries(1)[:1])
    log.applying_bytes_max = 3 * size
    log.commit_to(2)
    log.accept_applying(2, 2 * size)
    log.commit_to(4)
    found = log.next_committed_entries()
    assert [entry.index for entry in found] == [3]
