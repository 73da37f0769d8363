"""`RangeQuery` and `RangeResult`, and `RangeReader`, which executes a query.

The index has all data for matching, counting, filtering and sorting, except for sorting
by value. So only the pairs of the answer are read from the backend. (etcd reads and
decodes all matching pairs first; the answers are the same.)

Source: etcd v3.4.9 etcdserver/apply.go (Range), mvcc/kvstore_txn.go (rangeKeys).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from operator import itemgetter
from typing import Final, cast

from miniet.mvcc.bulk import BarePairs
from miniet.mvcc.key_index import Found, KeyIndex, Match, Revisions
from miniet.mvcc.kv import decode_key_value, encode_key_value
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.records import read_pairs
from miniet.mvcc.tree_index import TreeIndex
from miniet.steps import Sorter, Steps, cost, drain, step_bytes, step_items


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
    limit: most pairs in the answer; 0 or less: no limit.
    revision: main revision to read at; 0 or less: the current one.
    sort_order, sort_target: with order NONE and a target other than KEY, only the first
        limit + 1 keys are sorted, ascending.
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
        """Whether to sort the largest first."""
        return self.sort_order == SortOrder.DESCEND

    @property
    def is_get(self) -> bool:
        """Whether the query asks for the whole pair of a single key."""
        return not (
            self.range_end or self.keys_only or self.count_only or self.has_filter
        )

    @property
    def has_filter(self) -> bool:
        """Whether the query filters pairs by their revisions."""
        return bool(
            self.min_mod_revision
            or self.max_mod_revision
            or self.min_create_revision
            or self.max_create_revision
        )


@dataclass(slots=True)
class RangeResult:
    """The answer to a `RangeQuery`.

    kvs: the pairs in wire format; views are valid until the next write, see `own`.
    count: number of keys in the range at that revision, without limit and filters.
    more: there are more pairs than the limit allows.
    revision: the current main revision, not the requested one.
    """

    kvs: Sequence[bytes | memoryview]
    count: int
    more: bool
    revision: int

    @property
    def has_views(self) -> bool:
        """Whether the pairs are views; only a result read in one step has them."""
        kvs = self.kvs
        return isinstance(kvs, list) and bool(kvs) and isinstance(kvs[0], memoryview)

    def own(self) -> "RangeResult":
        """Copy the pairs, so that they stay valid after the next write."""
        if self.has_views:
            self.kvs = list(map(bytes, self.kvs))
        return self


_ALL: Final = 2**62

_NUMBERS: Final[dict[SortTarget, int]] = {
    SortTarget.MOD: 0,
    SortTarget.CREATE: 2,
    SortTarget.VERSION: 3,
}
"""Sort targets whose values are in the index, with their positions in a `Found`."""

_Row = tuple[int | bytes, KeyIndex]
"""The value to sort by, and the key that has it."""


class RangeReader:
    """Executes one query: selects keys in the index, then reads their pairs.

    Args:
        at: main revision to read at; it must not be compacted between steps.
        keys_are_in_index: serve a keys-only query from the index. Its pairs then have
            no lease, unless they are sorted by value.
    """

    __slots__ = ("_at", "_index", "_is_in_index", "_query", "_tx")

    def __init__(
        self,
        query: RangeQuery,
        index: TreeIndex,
        tx: ReadTx,
        at: int,
        keys_are_in_index: bool,
    ) -> None:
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
        """Return the result of the query; without `counts`, its count may be too low.

        Cost: O(log keys + pairs in the result) in key order; sorting by another field
            visits all keys in the range.
        """
        query, needed = self._query, _needed(self._query)
        if query.count_only:
            count = yield from self._count_steps()
            return RangeResult([], count, False, current_revision)
        if query.sort_target == SortTarget.KEY:
            selected = yield from self._select_by_key(needed)
            count = len(selected)
        else:
            selected, count = yield from self._select_sorted(needed)
        more = 0 < query.limit < count
        if more:
            del selected[query.limit :]
        if counts and (query.has_filter or count == needed):
            count = yield from self._count_steps()
        kvs = yield from self._read_steps(selected)
        return RangeResult(kvs, count, more, current_revision)

    def _count_steps(self) -> Steps[int]:
        return self._index.count_steps(self._query.key, self._query.range_end, self._at)

    def _select_by_key(self, needed: int) -> Steps[list[Revisions]]:
        """Select the first `needed` keys that pass the filters; see `_locate`."""
        query = self._query
        selected: list[Revisions] = []
        for entries in self._index.scan(
            query.key, query.range_end, needed, reverse=query.is_descending
        ):
            selected += self._locate(self._filter(entries))
            yield len(entries)
            if len(selected) >= needed:
                del selected[needed:]
                break
        return selected

    def _select_sorted(self, needed: int) -> Steps[tuple[list[Revisions], int]]:
        """Sort the first `needed` keys that pass the filters.

        Pairs that compare equal stay in key order; etcd does not define their order.

        Returns:
            (the keys within the limit, see `_locate`; number of keys sorted)
        """
        query, at, count = self._query, self._at, 0
        limit = query.limit if query.limit > 0 else None
        sorter: Sorter[_Row] = Sorter(
            itemgetter(0), reverse=query.is_descending, limit=limit
        )
        place = _NUMBERS.get(query.sort_target, 0)
        for entries in self._index.scan(query.key, query.range_end, needed):
            rows: list[_Row] = []
            for entry in self._filter(entries):
                found: tuple[int, ...] | None = entry.get(at)
                if found is not None:
                    rows.append((found[place], entry))
            rows = rows[: needed - count]
            count += len(rows)
            if query.sort_target == SortTarget.VALUE:
                rows = yield from self._with_values([row[1] for row in rows])
            sorter.add(rows)
            yield len(entries)
            if count == needed:
                break
        selected: list[Revisions] = []
        ordered = yield from sorter.merge_steps()
        for batch in drain(ordered):
            selected += self._locate([row[1] for row in batch])
            yield len(batch)
        return selected, count

    def _with_values(self, entries: list[KeyIndex]) -> Steps[list[_Row]]:
        values: list[bytes] = []
        keys = self._index.backend_keys(entries, self._at)
        yield from self._take_steps(keys, lambda views: values.extend(_values(views)))
        return list(zip(values, entries, strict=True))

    def _filter(self, entries: list[KeyIndex]) -> list[KeyIndex]:
        query, at = self._query, self._at
        if not query.has_filter:
            return entries
        return [entry for entry in entries if _passes(query, entry.get(at))]

    def _locate(self, entries: list[KeyIndex]) -> Sequence[Revisions]:
        """Return the backend keys of the entries that exist at the revision.

        For a query that is served from the index, return the finished pairs instead.
        """
        at = self._at
        if not self._is_in_index:
            return self._index.backend_keys(entries, at)
        return encode_matches(
            [(found, each.key) for each in entries if (found := each.get(at))]
        )

    def _read_steps(
        self, selected: list[Revisions]
    ) -> Steps[Sequence[bytes | memoryview]]:
        """Return the pairs of the selected keys: as views, if one step reads all."""
        if self._is_in_index:
            return cast("list[bytes]", selected)
        if self._query.keys_only:
            bare = BarePairs()
            yield from self._take_steps(selected, bare.add)
            return bare if len(bare) > step_items() else bare[:]
        views = read_pairs(self._tx, selected[: step_items()], step_bytes())
        if len(views) == len(selected):
            return views
        pairs = _copies(views)
        del selected[: len(pairs)]
        yield step_items()
        yield from self._take_steps(selected, lambda more: pairs.extend(_copies(more)))
        return pairs

    def _take_steps(
        self, keys: list[Revisions], take: Callable[[list[memoryview]], None]
    ) -> Steps[None]:
        """Read stored pairs in batches, which `take` must copy; this empties `keys`."""
        for batch in drain(keys):
            while batch:
                views = read_pairs(self._tx, batch, step_bytes())
                del batch[: len(views)]
                take(views)
                yield cost(len(views), sum(map(len, views)))


def _needed(query: RangeQuery) -> int:
    """Return after how many matching keys the scan can stop."""
    is_by_key = query.sort_target == SortTarget.KEY
    if query.limit > 0 and (is_by_key or not (query.sort_order or query.has_filter)):
        # etcd reads one pair above the limit to find out whether there are more. With
        # order NONE and a sort target, that pair takes part in the sorting.
        return min(query.limit + 1, _ALL)
    return _ALL


def encode_matches(matches: Iterable[Match]) -> list[bytes]:
    """Encode pairs as the index knows them: without value and lease."""
    return [
        encode_key_value(key, created, main, version, b"", 0)
        for (main, _, created, version), key in matches
    ]


def _passes(query: RangeQuery, found: Found | None) -> bool:
    if found is None:
        return False
    mod, _, create, _ = found
    return not (
        (query.max_mod_revision and mod > query.max_mod_revision)
        or (query.min_mod_revision and mod < query.min_mod_revision)
        or (query.max_create_revision and create > query.max_create_revision)
        or (query.min_create_revision and create < query.min_create_revision)
    )


def _copies(pairs: list[memoryview]) -> list[bytes]:
    return list(map(memoryview.tobytes, pairs))


def _values(pairs: list[memoryview]) -> list[bytes]:
    return [decode_key_value(pair.tobytes())[4] for pair in pairs]
