"""`histories()` reaches every shape of keyIndex that a compaction can meet.

The shapes are computed from the model, and share no code with the generator.
"""

from random import Random
from typing import NamedTuple

import pytest
from hypothesis import Phase, find, given, seed, settings

from miniet.testing import Model, histories
from miniet.testing.api import Compact, DeleteRange, Put
from tests.support.retained import retained_by_key

BEFORE = "before the first revision"
CREATION = "on a creation"
INSIDE = "inside a generation"
TOMBSTONE = "on a tombstone"
BETWEEN = "between a tombstone and the next creation"
AFTER = "after the last tombstone"


class Shape(NamedTuple):
    """One key's generations just before a compaction, and where the compaction falls.

    closed: the number of closed generations; 3 means three or more.
    is_live: whether a live generation follows them.
    dropped: how many of them end at or before the compaction; 2 means two or more.
    """

    closed: int
    is_live: bool
    place: str
    dropped: int


def possible_shapes():
    for closed in range(4):
        for is_live in (True, False) if closed else (True,):
            yield Shape(closed, is_live, BEFORE, 0)
            for dropped in range(closed + 1):
                has_next = is_live or dropped < closed
                places = [CREATION, INSIDE] if has_next else []
                if dropped:
                    places += [TOMBSTONE, BETWEEN if has_next else AFTER]
                for place in places:
                    yield Shape(closed, is_live, place, min(dropped, 2))


def shape_of(changes, at):
    past = [each for each in changes if each.revision <= at]
    if not past:
        place = BEFORE
    elif not past[-1].is_deletion:
        place = CREATION if past[-1].create_revision == at else INSIDE
    elif past[-1].revision == at:
        place = TOMBSTONE
    else:
        place = AFTER if past == changes else BETWEEN
    closed = sum(each.is_deletion for each in changes)
    dropped = sum(each.is_deletion for each in past)
    return Shape(min(closed, 3), not changes[-1].is_deletion, place, min(dropped, 2))


def shapes_in(history):
    """Return the shape of each key at each compaction that a server accepts."""
    model, shapes = Model(), set()
    for request in history:
        oldest = model.compact_revision
        model.apply(request)
        if (at := model.compact_revision) != oldest:
            index = retained_by_key(model, oldest)
            shapes |= {shape_of(changes, at) for changes in index.values()}
    return shapes


def shapes_reached(seed_value):
    shapes = set()

    @seed(seed_value)
    @settings(max_examples=100)
    @given(histories())
    def record(history):
        shapes.update(shapes_in(history))

    record()
    return shapes


@pytest.mark.parametrize(
    ("at", "place", "dropped"),
    [
        (2, BEFORE, 0),
        (3, CREATION, 0),
        (4, INSIDE, 0),
        (5, TOMBSTONE, 1),
        (6, BETWEEN, 1),
        (8, TOMBSTONE, 2),
        (9, AFTER, 2),
    ],
)
def test_shapes_of_a_key_with_two_closed_generations(at, place, dropped):
    put, delete, other = Put("a"), DeleteRange("a"), Put("b")
    history = [other, put, put, delete, other, put, delete, other, Compact(at)]
    shapes = {shape for shape in shapes_in(history) if shape.closed}
    assert shapes == {Shape(2, False, place, dropped)}


def places(shapes):
    """Return each shape's place, and whether it has 0, 1 or more closed generations."""
    return {(min(shape.closed, 2), shape.place) for shape in shapes}


def test_default_histories_reach_every_shape():
    """Each run of 100 examples reaches every place; all runs reach every shape."""
    possible, runs = {*possible_shapes()}, [*map(shapes_reached, range(3))]
    assert (len(places(possible)), len(possible)) == (15, 58)
    assert [*map(places, runs)] == [places(possible)] * 3
    assert set().union(*runs) == possible


@pytest.mark.extended
def test_history_that_drops_two_generations_shrinks_to_a_few_requests():
    def drops_two(history):
        return any(shape.dropped == 2 for shape in shapes_in(history))

    options = settings(max_examples=100, phases=[Phase.generate, Phase.shrink])
    assert len(find(histories(), drops_two, settings=options, random=Random(0))) <= 10
