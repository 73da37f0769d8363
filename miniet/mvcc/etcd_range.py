"""Run a range request as etcd does: load the values, then filter, sort and limit.

That order is why a request with a tiny response can take as much memory as all values
of its range. The toy node reads in this way. The server gives the same responses with
`RangeReader`, which loads only the values that it returns.

Source: etcd v3.6.14 server/etcdserver/txn/txn.go (executeRange).
"""

from itertools import islice
from operator import attrgetter
from typing import Final

from miniet.common.steps import Steps
from miniet.mvcc.key_space import KeySpace
from miniet.mvcc.kv import KeyValue
from miniet.mvcc.range_query import RangeQuery, RangeResult, SortTarget, passes_filters
from miniet.mvcc.records import read_pairs
from miniet.mvcc.revision import revision_key
from miniet.releases import Release

_SORT_FIELDS: Final = {
    SortTarget.KEY: "key",
    SortTarget.VERSION: "version",
    SortTarget.CREATE: "create_revision",
    SortTarget.MOD: "mod_revision",
    SortTarget.VALUE: "value",
}


def loads_values(query: RangeQuery, release: Release) -> bool:
    """Return whether etcd reads the backend for a query, and not only the keyIndex."""
    if query.count_only:
        return False
    needs_values = not query.keys_only or query.sort_target == SortTarget.VALUE
    return needs_values or release.reads_values_for_keys


def ignores_limit(query: RangeQuery, release: Release) -> bool:
    """Return whether etcd loads the whole range, in order to filter or sort it."""
    is_key_order = query.sort_target == SortTarget.KEY and not query.is_descending
    if is_key_order and release.limits_range_in_key_order:
        return query.has_filter
    return query.has_filter or bool(query.sort_order)


def loaded_count(query: RangeQuery, release: Release, key_count: int) -> int:
    """Return how many keys of a range etcd loads, given that `loads_values` is true."""
    if query.limit <= 0 or ignores_limit(query, release):
        return key_count
    return min(key_count, query.limit + 1)  # one more shows whether the range goes on


def etcd_range_steps(
    store: KeySpace, query: RangeQuery, at: int, current_revision: int
) -> Steps[RangeResult]:
    """Run a query at main revision `at`; `loads_values` must be true for the query."""
    count = yield from store.index.count_steps(query.key, query.range_end, at)
    revisions = store.index.alive(query.key, query.range_end, at)
    loaded = []
    for main, sub, _, _ in islice(revisions, loaded_count(query, store.release, count)):
        (record,) = read_pairs(store.batch_tx, [revision_key(main, sub)])
        loaded.append(KeyValue.decode(record))  # copies the value to the heap

    selected = [kv for kv in loaded if _passes_filters(query, kv)]
    field = _SORT_FIELDS[query.sort_target]
    selected.sort(key=attrgetter(field), reverse=query.is_descending)
    more = 0 < query.limit < len(selected)
    if more:
        del selected[query.limit :]
    if query.keys_only:
        for kv in selected:
            kv.value = b""
    encoded = [kv.encode() for kv in selected]  # the response is a second copy
    return RangeResult(encoded, count, more, current_revision)


def _passes_filters(query: RangeQuery, kv: KeyValue) -> bool:
    return passes_filters(query, (kv.mod_revision, 0, kv.create_revision, kv.version))
