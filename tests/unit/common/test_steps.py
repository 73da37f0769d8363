from operator import itemgetter

from hypothesis import given
from hypothesis import strategies as st

from miniet.common.steps import Sorter, Work, drain, finish
from tests.support.small_steps import small_steps


def test_incremental_work_pauses_once_it_has_processed_step_size_items():
    done = []

    def steps():
        for items in (1, 1, 1, 5, 1):
            done.append(items)
            yield items
        return "result"

    with small_steps(3):
        work = Work(steps())
        progress = [(work.step(), len(done)) for _ in range(3)]
    assert progress == [(False, 3), (False, 4), (True, 5)]
    assert work.result == "result"


def test_drain_removes_each_batch_before_yielding_it():
    items = [1, 2, 3, 4, 5]
    with small_steps(2):
        seen = [(batch, len(items)) for batch in drain(items)]
    assert seen == [([1, 2], 3), ([3, 4], 1), ([5], 0)]


@given(st.lists(st.integers(0, 4)), st.booleans(), st.none() | st.integers(1, 8))
def test_sorter_is_a_stable_sort(numbers, reverse, limit):
    rows, key = list(enumerate(numbers)), itemgetter(1)
    sorter = Sorter(key, reverse=reverse, limit=limit)
    with small_steps(3):
        for batch in drain(rows.copy()):
            sorter.add(batch)
        result = finish(sorter.merge_steps())
    assert result == sorted(rows, key=key, reverse=reverse)[:limit]
