"""`len`, iteration, `in` and `[]` on the five structures."""

import tracemalloc
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.backend import Backend
from miniet.backend.errors import BackendClosedError
from miniet.clock import ManualClock
from miniet.common.compiled import is_compiled
from miniet.lease import Lessor
from miniet.mvcc import KeyValue, Store
from miniet.mvcc.key_index import KeyIndex
from miniet.raft import Entry, MemoryStorage
from miniet.watch import WatchableStore, WatchCreate
from tests.support.stores import ETCD_3_6, compact, delete, put


@pytest.fixture
def store(tmp_path):
    """The history: a@2 a@3 a-del@4, one txn b@5.0 a@5.1, then b@6."""
    backend = Backend(tmp_path / "db", quota_bytes=0, durable=False)
    backend.open()
    store = Store(backend, Lessor(ManualClock()), ETCD_3_6)
    put(store, b"a", b"first")
    put(store, b"a")
    delete(store, b"a")
    with store.write() as txn:
        txn.put(b"b", b"v")
        txn.put(b"a", b"again")
    put(store, b"b")
    yield store
    backend.close()


def test_raft_log_behaves_like_a_list_of_its_entries():
    log = MemoryStorage()
    assert (len(log), list(log), log[:]) == (0, [], [])
    entries = [Entry(term=1, index=n, data=b"%d" % n) for n in range(1, 6)]
    log.append(entries)
    log.compact(2)
    kept = entries[2:]
    assert (len(log), list(log), list(reversed(log))) == (3, kept, kept[::-1])
    assert [log[n] for n in range(-3, 3)] == kept + kept
    assert log[-2:] == kept[-2:]
    assert [entry in log for entry in entries] == [False, False, True, True, True]
    for position in (3, -4):
        with pytest.raises(IndexError, match="among 3 entries"):
            log[position]
    with pytest.raises(TypeError, match="got bytes" if is_compiled() else "`data`"):
        assert b"3" in log


def test_index_behaves_like_a_sorted_dict(store):
    index = store.index
    put(store, "é".encode())
    assert list(index) == [b"a", b"b", "é".encode()]
    assert [key in index for key in ("a", b"a", "é", "c")] == [True, True, True, False]
    assert index["a"] is index[b"a"] is index.entry("a")
    assert index.get("a", 3) == index.get(b"a", 3) == (3, 0, 2, 2)
    with pytest.raises(KeyError):
        index["c"]
    with pytest.raises(TypeError, match=r"str.* bytes"):
        index[0]


def test_keys_can_be_removed_while_iterating_over_the_index(store):
    visited = []
    for key in store.index:
        visited.append(key)
        delete(store, key)
        compact(store, put(store, b"last"))
    assert (visited, list(store.index)) == ([b"a", b"b"], [b"last"])


def test_key_index_and_generations_behave_like_lists_of_revisions(store):
    history = store.index["a"]
    assert list(history) == [(2, 0), (3, 0), (4, 0), (5, 1)]
    assert (len(history), history[0], history[-1]) == (4, (2, 0), (5, 1))
    assert list(reversed(history)) == history[::-1]
    assert [n for n in range(8) if n in history] == [2, 3, 4, 5]
    assert ((5, 1) in history, (5, 0) in history) == (True, False)
    closed, newest = history.generations()
    assert (len(closed), closed[-1], list(newest)) == (3, (4, 0), [(5, 1)])
    assert (4 in closed, 4 in newest) == (True, False)


def test_backend_behaves_like_a_dict_keyed_by_revision(store):
    backend = store.backend
    assert list(backend) == [(2, 0), (3, 0), (4, 0), (5, 0), (5, 1), (6, 0)]
    first = backend[2]
    assert backend[4] == KeyValue(b"a")
    assert (backend[5, 0].key, backend[5, 1].key, 5 in backend) == (b"b", b"a", True)
    with pytest.raises(KeyError, match="several records"):
        backend[5]
    compact(store, 6)
    backend.defragment()
    assert first == KeyValue(b"a", 2, 2, 1, b"first")
    assert (len(backend), backend[5].value) == (2, b"again")
    assert [n for n in (-1, 0, 4, 5, 6, 7, 2**70) if n in backend] == [5, 6]
    with pytest.raises(KeyError):
        backend[5, 0]
    with pytest.raises(TypeError, match="got str" if is_compiled() else "by revision"):
        backend["a"]
    backend.close()
    for read in (len, list, lambda closed: closed[5]):
        with pytest.raises(BackendClosedError):
            read(backend)


def test_revoked_lease_is_in_the_expiry_heap_but_not_in_the_lessor():
    lessor = Lessor(ManualClock())
    lessor.promote(extend_s=0)
    for lease_id, ttl_s in {7: 30, 8: 10, 9: 20}.items():
        lessor.grant(lease_id, ttl_s)
    lessor.revoke(9)
    assert (len(lessor), list(lessor), lessor[7].ttl_s) == (2, [7, 8], 30)
    heap = lessor.heap
    assert (len(heap), list(heap), heap[9].time_s) == (3, [8, 9, 7], 20)
    assert (9 in lessor, 9 in heap, 1 in heap) == (False, True, False)
    with pytest.raises(KeyError, match="peek"):
        heap[0]


def test_mappings_support_dict_items_values_and_reversed(store):
    lessor = store.lessor
    lessor.promote(extend_s=0)
    for lease_id in (1, 2):
        put(store, b"k%d" % lease_id, lease=lessor.grant(lease_id, 10 - lease_id).id)
    for structure in (store.index, store.backend, lessor, lessor.heap):
        expected = {key: structure[key] for key in structure}
        assert dict(structure) == expected
        assert structure.items() == list(expected.items())
        assert structure.values() == list(expected.values())
        assert list(reversed(structure)) == list(reversed(expected))


def test_watchable_store_behaves_like_a_list_of_watchers_with_lookup_by_key(store):
    watchers = WatchableStore(store, ManualClock(), Random(0), ETCD_3_6)
    first, second = (watchers.new_stream(lambda: None) for _ in range(2))
    first.create(WatchCreate(b"a"))
    first.create(WatchCreate(b"b", start_revision=2))
    second.create(WatchCreate(b"\0", b"\0"))
    compact(store, 5)
    watchers.step_unsynced()
    states = [each.state.value for each in watchers]
    assert (len(watchers), states) == (3, ["synced", "compacted", "synced"])
    assert watchers["b"] is watchers[1] is first.watcher(1)
    assert watchers[:2] == list(first.watchers())
    everything = watchers[""]
    assert everything in watchers
    second.close()
    assert [each in watchers for each in ("a", "c", everything)] == [True, False, False]
    with pytest.raises(KeyError):
        watchers["c"]


def test_watcher_lookups_follow_new_and_canceled_watchers(store):
    watchers = WatchableStore(store, ManualClock(), Random(0), ETCD_3_6)
    first, second = (watchers.new_stream(lambda: None) for _ in range(2))
    second.create(WatchCreate(b"a"))
    assert watchers[0] is watchers["a"] is second.watcher(0)
    first.create(WatchCreate(b"a"))
    assert watchers[0] is watchers["a"] is first.watcher(0)
    first.cancel(0)
    assert watchers[0] is watchers["a"] is second.watcher(0)


@given(
    changes=st.lists(st.booleans(), min_size=1, max_size=12),
    wanted=st.integers(-15, 15) | st.slices(15),
)
def test_key_index_is_indexed_and_sliced_as_a_list_is(changes, wanted):
    history = KeyIndex(b"key", 1, 0, 1, 1)
    for main, deletes in enumerate(changes, 2):
        (history.tombstone if deletes and history.revisions else history.put)(main, 0)
    for view in (history, *history.generations()):
        if isinstance(wanted, slice) or -len(view) <= wanted < len(view):
            assert view[wanted] == list(view)[wanted]
        else:
            with pytest.raises(IndexError, match=f"among {len(view)} revisions"):
                view[wanted]


def test_indexing_does_not_copy_the_structure(store):
    count = 5000
    history, log = KeyIndex(b"key", 1, 0, 1, 1), MemoryStorage()
    watchers = WatchableStore(store, ManualClock(), Random(0), ETCD_3_6)
    stream = watchers.new_stream(lambda: None)
    for number in range(1, count):
        history.put(1 + number, 0)
        log.append([Entry(term=1, index=number)])
        stream.create(WatchCreate(b"%d" % number))
    views = log, history, history.generations()[0], watchers
    lookups = [(view, each) for view in views for each in (7, -7, slice(7, 9))]
    for view, wanted in [*lookups, (watchers, "4000")]:
        view[wanted]
        tracemalloc.start()
        try:
            view[wanted]
            assert tracemalloc.get_traced_memory()[1] < count, (view, wanted)
        finally:
            tracemalloc.stop()
