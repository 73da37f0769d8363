"""The cost of counting and paging, measured in the items that their steps report."""

import pytest

from miniet.mvcc import RangeQuery, SortOrder
from miniet.mvcc.key_log import KeyLog
from tests.support.stores import delete, new_store, put


@pytest.fixture
def store():
    """2,000 keys at revision 2; then 10 are deleted, and one of them is recreated."""
    store = new_store()
    with store.write() as txn:
        for number in range(2000):
            txn.put(b"%04d" % number, b"")
    delete(store, b"1000", b"1010")
    put(store, b"1005")
    return store


def page(revision, order=SortOrder.NONE):
    return RangeQuery(b"0100", b"1900", 5, revision, order)


@pytest.mark.parametrize("order", SortOrder)
def test_paginated_range_counts_keys_without_scanning_the_whole_range(store, order):
    for revision, count in [(2, 1800), (3, 1790), (4, 1791)]:
        assert store.read().range(page(revision, order)).count == count
        assert sum(store.read().range_steps(page(revision, order))) < 10


def test_range_at_a_revision_from_before_a_restart_counts_keys_by_scanning(store):
    store.restore()
    assert store.read().range(page(2)).count == 1800
    assert sum(store.read().range_steps(page(2))) > 1800
    assert sum(store.read().range_steps(page(4))) < 10


def test_full_log_of_key_changes_evicts_whole_revisions():
    log = KeyLog(range(500_000))
    log.add_all([b"a"] * 40_000, 2)
    log.add_all([b"b"] * 30_000, 3)
    assert (log.complete_after, log.length_after(0)) == (2, 30_000)
    for _ in range(40_000):
        log.add(b"c", 4)
    assert (log.complete_after, log.length_after(0)) == (4, 0)
