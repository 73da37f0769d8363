import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.errors import InvariantError
from miniet.lease.lease_queue import LeaseExpiredNotifier, LeaseQueue
from tests.support.invariants import check_invariants


def drain(notifier: LeaseExpiredNotifier) -> list[tuple[int, float]]:
    drained = []
    while (first := notifier.peek()) is not None:
        drained.append(first)
        notifier.unregister()
        check_invariants(notifier)
    return drained


def test_peek_of_an_empty_notifier_returns_none() -> None:
    assert LeaseExpiredNotifier().peek() is None


def test_update_moves_the_element_instead_of_adding_one() -> None:
    notifier = LeaseExpiredNotifier()
    for lease_id, time_s in [(1, 5.0), (2, 3.0), (3, 9.0), (2, 7.0), (3, 1.0)]:
        notifier.register_or_update(lease_id, time_s)
        check_invariants(notifier)
    assert len(notifier) == 3
    assert drain(notifier) == [(3, 1.0), (1, 5.0), (2, 7.0)]


def test_equal_times_are_popped_in_heap_order() -> None:
    # Go's container/heap, same calls: 1 goes, the last (4) is moved to the top.
    notifier = LeaseExpiredNotifier()
    for lease_id in (1, 2, 3, 4):
        notifier.register_or_update(lease_id, 5.0)
    assert [lease_id for lease_id, _ in drain(notifier)] == [1, 4, 3, 2]


def test_sift_down_prefers_the_left_child_on_a_tie() -> None:
    notifier = LeaseExpiredNotifier()
    for lease_id, time_s in [(1, 1.0), (2, 2.0), (3, 2.0), (4, 5.0)]:
        notifier.register_or_update(lease_id, time_s)
    assert [lease_id for lease_id, _ in drain(notifier)] == [1, 2, 3, 4]


def test_removing_the_last_element_keeps_the_heap_valid() -> None:
    notifier = LeaseExpiredNotifier()
    for lease_id, time_s in [(1, 3.0), (2, 1.0), (3, 2.0)]:
        notifier.register_or_update(lease_id, time_s)
    assert notifier.unregister_last() == 3
    check_invariants(notifier)
    assert drain(notifier) == [(2, 1.0), (1, 3.0)]


def test_check_detects_a_heap_order_violation() -> None:
    queue = LeaseQueue()
    queue.push(1, 1.0)
    queue.push(2, 2.0).time_s = 0.0
    with pytest.raises(InvariantError, match="before its parent"):
        check_invariants(queue)


lease_ids = st.integers(1, 12)
times = st.integers(0, 20).map(float)


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.tuples(lease_ids, times), max_size=8),
    st.lists(st.one_of(st.none(), st.tuples(lease_ids, times)), max_size=60),
)
def test_notifier_agrees_with_a_dict(
    filled: list[tuple[int, float]], steps: list[tuple[int, float] | None]
) -> None:
    notifier = LeaseExpiredNotifier()
    model = dict(filled)
    for lease_id, time_s in filled:
        notifier.register_or_update(lease_id, time_s)
    for step in steps:
        first = notifier.peek()
        assert (first is None) == (not model)
        if step is not None:
            notifier.register_or_update(*step)
            model[step[0]] = step[1]
        elif first is not None:
            assert first[1] == model.pop(first[0]) <= min(model.values(), default=99)
            notifier.unregister()
        check_invariants(notifier)
        assert len(notifier) == len(model)
    assert dict(drain(notifier)) == model
