"""`check_history` on an embedded server."""

from random import Random

import pytest

from miniet.testing import check_history
from miniet.testing.api import Compact, DeleteRange, Put, Restart, Watch
from miniet.testing.generator import random_history

LOST_EVENT = [
    Put(b"a"),
    DeleteRange(b"a"),
    Compact(3, True),
    Put(b"a"),
    Watch(b"a", b"", 3),
]


def test_after_is_called_between_the_requests(etcd):
    seen = []
    check_history(LOST_EVENT, etcd, after=lambda n: seen.append((n, len(etcd.dump()))))
    assert seen == [(0, 1), (1, 0), (2, 0), (3, 1), (4, 1)]


def test_violation_is_an_assertion_error_with_the_counterexample(etcd_factory):
    with pytest.raises(AssertionError, match=r"(?s)watch a --rev=3.*Expected: DELETE"):
        check_history(LOST_EVENT, etcd_factory(emulate="3.4"))


def test_server_with_data_is_left_alone(etcd):
    etcd.load({"a": "mine"})
    with pytest.raises(ValueError, match="empty server"):
        check_history([DeleteRange(b"a")], etcd)
    assert etcd.dump() == {"a": "mine"}


def test_restarts_keep_the_data(etcd):
    history = [*random_history(Random(1), 10), Restart(kill=True)]
    check_history([*history, Put(b"z", b"1")], etcd)
    assert etcd.dump("z") == {"z": "1"}
