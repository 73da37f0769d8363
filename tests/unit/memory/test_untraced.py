"""`Rows` behaves like a dict that is keyed by identity."""

from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.memory.bookkeeping.untraced import Rows

ROWS = st.tuples(*[st.integers(0, 2**32 - 1)] * 4)


@settings(derandomize=True, deadline=None)
@given(
    st.lists(ROWS, max_size=5),
    st.sampled_from([1, 256, 500]),
    st.randoms(use_true_random=True),
)
def test_full_table_returns_each_row_until_it_is_popped(some, copies, rng):
    rows, table = some * copies, Rows()
    owners = [object() for _ in rows]
    table.clear(len(rows))
    for owner, row in zip(owners, rows, strict=True):
        table.put(owner, row)
    assert table.get(object()) is None
    for number in rng.sample(range(len(rows)), len(rows)):
        table.get(owners[number])[0] = number
        assert table.pop(owners[number]) == (number, *rows[number][1:])
        assert table.get(owners[number]) is table.pop(owners[number]) is None
