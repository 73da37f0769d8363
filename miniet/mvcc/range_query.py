"""`RangeQuery` and `RangeResult`, and `RangeReader`, which executes a query.

A range first finds revisions in the index, and then reads their values from the
backend. The index has all data for matching, counting, filtering and sorting, except
for sorting by value, so only the values in the response are read. (etcd reads and
decodes all matching pairs first, as `etcd_range` shows; the responses are the same.)

Source: etcd v3.4.9 etcdserver/apply.go (Range), mvcc/kvstore_txn.go (rangeKeys).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from operator import itemgetter
from typing import Final

from miniet.common.steps import Sorter, Steps, cost, drain, step_bytes, step_items
from miniet.mvcc.bulk import BarePairs
from miniet.mvcc.key_index import (
    CREATE_REVISION,
    MOD_REVISION,
    VERSION,
    Found,
    KeyIndex,
)
from miniet.mvcc.kv import decode_key_value, encode_key_value
from miniet.mvcc.packed import BackendKey
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.records import read_pairs
from miniet.mvcc.tree_index import TreeIndex


class SortOrder(IntEnum):
    """Sort order; the numbers are those of `RangeRequest.SortOrder`."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    """Field to sort by; the numbers are those of `RangeRequest.SortTarget`."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


@dataclass(slots=True)
class RangeQuery:
    """One range request.

    key, range_end: the keys from `key` up to, but not including, `range_end`, compared
        as bytes. `range_end` `b""` means only `key`; `b"\\x00"` means all keys from
        `key` on. If `range_end` is not above `key`, the range is empty.
    limit: maximum number of key-value pairs returned; 0 or less: no limit.
    revision: main revision to read at; 0 or less: the current one.
    sort_order, sort_target: order NONE sorts ascending. As in etcd, a query with order
        NONE, a limit and no filter sorts only the first limit + 1 keys.
    serializable: used by the caller; the store ignores it.
    keys_only: return the pairs without their values.
    count_only: return only the count; limit and filters have no effect.
    min_mod_revision and the other filters: 0 means no filter.
    """

    key: bytes
    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    serializable: bool = False
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0

    @property
    def is_descending(self) -> bool:
        """Whether to sort in descending order."""
        return self.sort_order == SortOrder.DESCEND

    @property
    def is_get(self) -> bool:
        """Whether the query reads one complete key-value pair, without filters."""
        return not (
            self.range_end or self.keys_only or self.count_only or self.has_filter
        )

    @property
    def has_filter(self) -> bool:
        """Whether the query filters keys by mod revision or create revision."""
        return bool(
            self.min_mod_revision
            or self.max_mod_revision
            or self.min_create_revision
            or self.max_create_revision
        )


@dataclass(slots=True)
class RangeResult:
    """The result of a `RangeQuery`.

    kvs: the key-value pairs in wire format, for `KeyValue.decode`. If the store
        `returns_views`, they may be views that are valid only until the next write; see
        `own`.
    count: number of keys in the range at that revision, ignoring limit and filters.
    more: there are more pairs than the limit allows.
    revision: the current main revision, not the requested one.
    """

    kvs: Sequence[bytes | memoryview]
    count: int
    more: bool
    revision: int

    @property
    def has_views(self) -> bool:
        """Whether `kvs` holds memoryviews instead of copies.

        Only a read that finished without yielding to other work returns views.
        """
        kvs = self.kvs
        return isinstance(kvs, list) and bool(kvs) and isinstance(kvs[0], memoryview)

    def own(self) -> RangeResult:
        """Copy any views in `kvs`, so that they stay valid after the next write."""
        if self.has_views:
            self.kvs = list(map(bytes, self.kvs))
        return self


_ALL: Final = 2**62

_FIELDS: Final[dict[SortTarget, int]] = {
    SortTarget.MOD: MOD_REVISION,
    SortTarget.CREATE: CREATE_REVISION,
    SortTarget.VERSION: VERSION,
}
"""For each sort target that the index stores, its position in the tuple that
`KeyIndex.get` returns."""


_Row = tuple[int | bytes, KeyIndex]
"""A row to sort: the value of the sort target, and the key's index entry."""


class RangeReader:
    """Executes one query: finds revisions in the index, then reads their records.

    Args:
        at: main revision to read at; it must not be compacted between steps.
        keys_are_in_index: serve a keys-only query from the index. The returned
            key-value pairs then have no lease, unless they are sorted by value.
        count_copied: called with the size in bytes of each batch that is copied to the
            heap.
        returns_views: do not copy the pairs if one step reads them all.
    """

    __slots__ = (
        "_at",
        "_count_copied",
        "_index",
        "_is_in_index",
        "_query",
        "_returns_views",
        "_tx",
    )

    def __init__(
        self,
        query: RangeQuery,
        index: TreeIndex,
        tx: ReadTx,
        at: int,
        keys_are_in_index: bool,
        count_copied: Callable[[int], None],
        returns_views: bool = False,
    ) -> None:
        self._count_copied = count_copied
        self._returns_views = returns_views
        self._query = query
        self._index = index
        self._tx = tx
        self._at = at
        self._is_in_index = (
            keys_are_in_index
            and query.keys_only
            and query.sort_target != SortTarget.VALUE
        )

    def steps(self, current_revision: int, counts: bool) -> Steps[RangeResult]:
        """Return the result of the query.

        Args:
            counts: count all keys of the range, even if the limit ends the scan early.
        Cost: O(log keys + pairs in the result) in key order; sorting by another field
            visits all keys in the range.
        """
        kvs: Sequence[bytes | memoryview]
        if self._query.count_only:
            kvs, more = [], False
            count = yield from self._count_steps()
        elif self._is_in_index:
            kvs, count, more = yield from self._find_steps(self._bare_pairs, counts)
        else:
            keys, count, more = yield from self._find_steps(self._backend_keys, counts)
            kvs = yield from self._read_steps(keys)
        return RangeResult(kvs, count, more, current_revision)

    # Finding revisions

    def _backend_keys(self, entries: list[KeyIndex]) -> list[BackendKey]:
        """Return the backend key of each entry that exists at the read revision."""
        return self._index.backend_keys(entries, self._at)

    def _bare_pairs(self, entries: list[KeyIndex]) -> list[bytes]:
        """Encode each key that exists at the read revision, without value or lease."""
        at, pairs = self._at, []
        for entry in entries:
            if found := entry.get(at):
                mod, _, create, version = found
                pairs.append(encode_key_value(entry.key, create, mod, version, b"", 0))
        return pairs

    def _find_steps[T](
        self, look_up: Callable[[list[KeyIndex]], list[T]], counts: bool
    ) -> Steps[tuple[list[T], int, bool]]:
        """Filter, sort and limit the keys of the range.

        Args:
            look_up: returns one item for each entry that exists at the revision.
        Returns:
            The items of the selected keys, and the result's `count` and `more`.
        """
        query, needed = self._query, _needed(self._query)
        if query.sort_target == SortTarget.KEY:
            selected: list[T] = []
            for entries in self._index.scan(
                query.key, query.range_end, needed, reverse=query.is_descending
            ):
                selected += look_up(self._filter(entries))
                yield len(entries)
                if len(selected) >= needed:
                    break
            count = min(len(selected), needed)
        else:
            selected = []
            ordered, count = yield from self._sort_steps(needed)
            for rows in drain(ordered):
                selected += look_up([entry for _, entry in rows])
                yield len(rows)
        more = 0 < query.limit < count
        if more:
            del selected[query.limit :]
        has_skipped_keys = query.has_filter or count == needed
        if counts and has_skipped_keys:
            count = yield from self._count_steps()
        return selected, count, more

    def _count_steps(self) -> Steps[int]:
        return self._index.count_steps(self._query.key, self._query.range_end, self._at)

    def _filter(self, entries: list[KeyIndex]) -> list[KeyIndex]:
        query, at = self._query, self._at
        if not query.has_filter:
            return entries
        return [entry for entry in entries if passes_filters(query, entry.get(at))]

    def _sort_steps(self, needed: int) -> Steps[tuple[list[_Row], int]]:
        """Sort the first `needed` keys that pass the filters.

        Rows that compare equal stay in key order; etcd does not define their order.

        Returns:
            The rows within the limit, and the number of keys sorted.
        """
        query, at, count = self._query, self._at, 0
        limit = query.limit if query.limit > 0 else None
        sorter: Sorter[_Row] = Sorter(
            itemgetter(0), reverse=query.is_descending, limit=limit
        )
        field = _FIELDS.get(query.sort_target, MOD_REVISION)
        for entries in self._index.scan(query.key, query.range_end, needed):
            rows: list[_Row] = []
            for entry in self._filter(entries):
                found: tuple[int, ...] | None = entry.get(at)
                if found is not None:
                    rows.append((found[field], entry))
            rows = rows[: needed - count]
            count += len(rows)
            if query.sort_target == SortTarget.VALUE:
                rows = yield from self._with_values([entry for _, entry in rows])
            sorter.add(rows)
            yield len(entries)
            if count == needed:
                break
        ordered = yield from sorter.merge_steps()
        return ordered, count

    # Reading values

    def _read_steps(
        self, keys: list[BackendKey]
    ) -> Steps[Sequence[bytes | memoryview]]:
        """Return the key-value pairs at these backend keys, as copies or views."""
        if self._query.keys_only:
            bare = BarePairs()
            yield from self._take_steps(keys, bare.add)
            return bare if len(bare) > step_items() else bare[:]
        views = read_pairs(self._tx, keys[: step_items()], step_bytes())
        if len(views) == len(keys):
            return views if self._returns_views else self._copies(views)
        pairs = self._copies(views)
        del keys[: len(pairs)]
        yield step_items()  # this step is full
        yield from self._take_steps(keys, lambda more: pairs.extend(self._copies(more)))
        return pairs

    def _with_values(self, entries: list[KeyIndex]) -> Steps[list[_Row]]:
        values: list[bytes] = []
        keys = self._backend_keys(entries)
        yield from self._take_steps(
            keys, lambda views: values.extend(_values(self._copies(views)))
        )
        return list(zip(values, entries, strict=True))

    def _copies(self, views: list[memoryview]) -> list[bytes]:
        self._count_copied(sum(map(len, views)))
        return list(map(memoryview.tobytes, views))

    def _take_steps(
        self, keys: list[BackendKey], take: Callable[[list[memoryview]], None]
    ) -> Steps[None]:
        """Read the records at `keys` in batches, and pass each batch to `take`.

        `take` must copy the views that it receives. This method empties `keys`.
        """
        for batch in drain(keys):
            while batch:
                views = read_pairs(self._tx, batch, step_bytes())
                del batch[: len(views)]
                take(views)
                yield cost(len(views), sum(map(len, views)))


def _needed(query: RangeQuery) -> int:
    """Return the number of matching keys after which the scan can stop."""
    is_by_key = query.sort_target == SortTarget.KEY
    can_stop_early = is_by_key or not (query.sort_order or query.has_filter)
    if query.limit > 0 and can_stop_early:
        # etcd reads one key-value pair beyond the limit to find out whether there are
        # more. With order NONE and a sort target, that pair takes part in the sorting.
        return min(query.limit + 1, _ALL)
    return _ALL


def passes_filters(query: RangeQuery, found: Found | None) -> bool:
    """Return whether a key exists, and is within the query's revision bounds."""
    if found is None:
        return False
    mod, _, create, _ = found
    return not (
        (query.max_mod_revision and mod > query.max_mod_revision)
        or (query.min_mod_revision and mod < query.min_mod_revision)
        or (query.max_create_revision and create > query.max_create_revision)
        or (query.min_create_revision and create < query.min_create_revision)
    )


def _values(pairs: list[bytes]) -> list[bytes]:
    return [value for _, _, _, _, value, _ in map(decode_key_value, pairs)]
