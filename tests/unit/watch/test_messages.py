from collections.abc import Sequence
from itertools import pairwise

from hypothesis import example, given
from hypothesis import strategies as st

from miniet.common.protowire import varint
from miniet.watch.messages import _ENVELOPE_BYTES_MAX, WatchResponse


def pieces(sizes: list[int], limit: int) -> list[WatchResponse]:
    events = [bytes(size) for size in sizes]
    return list(WatchResponse(3, 9, events=events).fragments(limit))


def size_of(events: Sequence[bytes]) -> int:
    return _ENVELOPE_BYTES_MAX + sum(1 + len(varint(len(e))) + len(e) for e in events)


def test_response_below_the_limit_is_not_fragmented() -> None:
    (only,) = pieces([100, 100], 1000)
    assert not only.fragment
    assert len(only.events) == 2


def test_one_event_above_the_limit_is_sent_alone() -> None:
    assert [len(piece.events) for piece in pieces([10, 5000, 10], 1000)] == [1, 1, 1]


def test_all_fragments_but_the_last_have_the_fragment_flag() -> None:
    assert [piece.fragment for piece in pieces([400] * 5, 1000)] == [True, True, False]


@given(st.lists(st.integers(0, 400), min_size=1, max_size=30), st.integers(100, 2000))
@example([127, 128, 127, 127], _ENVELOPE_BYTES_MAX + 260)
@example([2**14 - 1, 2**14, 2**14 - 1, 2**14 - 1], _ENVELOPE_BYTES_MAX + 2**15 + 6)
def test_fragments_stay_below_the_limit_and_contain_all_events(
    sizes: list[int], limit: int
) -> None:
    """Covers the fragments of a response above 2 MiB, at a smaller limit."""
    parts = pieces(sizes, limit)
    assert [len(event) for part in parts for event in part.events] == sizes
    assert [part.fragment for part in parts] == [True] * (len(parts) - 1) + [False]
    for part in parts:
        assert (part.watch_id, part.revision) == (3, 9)
        assert size_of(part.events) < limit or len(part.events) == 1
    for part, following in pairwise(parts):
        assert size_of([*part.events, following.events[0]]) >= limit
