"""How much work the model and `check_history` do for a request."""

from collections import UserList

import pytest

from miniet import ToyNode
from miniet.testing import Model, check_history, properties
from miniet.testing.api import Put, Range, Watch
from miniet.testing.watchers import promised


class CountedHistory(UserList):
    read_count = 0

    def __iter__(self):
        self.read_count += 1
        return iter(self.data)


def count_reads(model):
    """Return a function that gives the keys whose histories were read since now."""
    counted = {key: CountedHistory(each) for key, each in model.histories.items()}
    model.histories = counted
    return lambda: {key for key, history in counted.items() if history.read_count}


@pytest.fixture
def model():
    model = Model()
    for key in "cbadb":
        model.apply(Put(key))
    return model


def test_watch_reads_only_the_histories_of_its_range(model):
    read_keys = count_reads(model)
    events = model.apply(Watch("b", "d")).events
    assert [change.key for change, _ in events] == [b"c", b"b", b"b"]
    assert read_keys() == {b"b", b"c"}


def test_check_of_events_reads_only_the_histories_of_their_keys(model):
    events = model.apply(Watch("b")).events
    read_keys = count_reads(model)
    assert promised(model, events) == events
    assert read_keys() == {b"b"}


def test_response_that_equals_the_expected_one_is_not_formatted(monkeypatch):
    formatted = []
    monkeypatch.setattr(properties, "describe", formatted.append)
    with ToyNode() as node:
        check_history([Put("a", b"\xff"), Range("a"), Watch("a")], node)
    assert formatted == []
