"""`check_history` on a toy node."""

from contextlib import nullcontext
from unittest.mock import patch

import pytest

from miniet import ToyNode
from miniet.mvcc import KeyIndex
from miniet.releases import CURRENT
from miniet.testing import check_history
from miniet.testing.api import (
    Compact,
    MeasureSpace,
    OpenWatcher,
    Put,
    Range,
    Txn,
    Watch,
)
from tests.unit.testing.test_check_history import BY_RELEASE, ERRORS, LOST_EVENT

OVERWRITE = [Put("a", "1"), Put("a", "2"), Compact(2, True), Range("a", revision=2)]


@pytest.fixture
def node():
    with ToyNode() as node:
        yield node


@pytest.mark.parametrize("release", CURRENT)
def test_check_history_uses_the_rules_of_the_release_that_the_node_emulates(release):
    with ToyNode(emulate=release) as node:
        check_history([*LOST_EVENT, *BY_RELEASE, *ERRORS, MeasureSpace()], node)
        assert len(node.watchers) == 0


def test_watch_reads_more_than_one_batch_of_history(node):
    check_history([*[Put("a")] * 1_100, Watch("a")], node)
    assert node.watchers.statistics().events_total == 1_100


@pytest.mark.patching
def test_check_history_prints_the_same_counterexample_for_a_node_and_a_server(
    node, etcd
):
    compact, texts = KeyIndex.compact, []
    with patch.object(
        KeyIndex, "compact", lambda key, at, *rest: compact(key, at + 1, *rest)
    ):
        for member in node, etcd:
            with pytest.raises(AssertionError, match="Violated: A read") as error:
                check_history(OVERWRITE, member)
            texts.append(str(error.value))
    assert texts[0] == texts[1]


@pytest.mark.patching
def test_check_history_reports_a_counterexample_if_the_node_raises_an_exception(node):
    with (
        patch.object(KeyIndex, "compact", side_effect=IndexError("planted")),
        pytest.raises(AssertionError, match=r"(?s)compact 2.*IndexError: planted"),
    ):
        check_history(OVERWRITE, node)


def test_network_only_features_are_rejected_before_any_request(node):
    with pytest.raises(NotImplementedError, match=r"outage; use miniet\.Server"):
        check_history(OVERWRITE, node, outage=nullcontext)
    with pytest.raises(NotImplementedError, match=r"OpenWatcher.*watchers=True"):
        check_history([*OVERWRITE, OpenWatcher(1, "a")], node)
    assert node.revision() == 1


def test_user_errors_are_not_reported_as_violations(node):
    for invalid in Put(""), Txn(success=(Put("a"), Put("a"))), Watch("b", "a"):
        with pytest.raises(ValueError, match="not valid: the server rejects"):
            check_history([invalid], node)
    with pytest.raises(ValueError, match="neither `after` nor another client"):
        check_history(OVERWRITE, node, after=lambda position: node.put("other"))
    with pytest.raises(ValueError, match="empty toy node"):
        check_history(OVERWRITE, node)


def test_check_history_rejects_a_node_that_has_a_lease(node):
    node.lease(60)
    with pytest.raises(ValueError, match="empty toy node"):
        check_history(OVERWRITE, node)


def test_history_is_any_iterable_of_requests(node):
    with pytest.raises(TypeError, match="not a request"):
        check_history([*OVERWRITE, Put], node)
    check_history(iter(OVERWRITE), node)
    assert node.revision() == 3
