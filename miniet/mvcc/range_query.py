"""`RangeQuery` and `RangeResult`, and `run_range`, which answers a query.

The index has all data for matching, counting, filtering and sorting, except for sorting
by value. So only the pairs of the answer are read from the backend. (etcd reads and
decodes all matching pairs first; the answers are the same.)

Source: etcd v3.4.9 etcdserver/apply.go (Range), mvcc/kvstore_txn.go (rangeKeys).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from itertools import islice
from typing import Final

from miniet.errors import InvariantError
from miniet.mvcc.errors import CompactedError, FutureRevisionError
from miniet.mvcc.key_index import Found, Match, Revisions
from miniet.mvcc.kv import KeyValue, encode_key_value, without_value
from miniet.mvcc.ports import ReadTx
from miniet.mvcc.revision import parse_revision_key, revision_key
from miniet.mvcc.tree_index import TreeIndex
from miniet.schema import KEY_BUCKET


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

    def own(self) -> "RangeResult":
        """Copy the pairs, so that they stay valid after the next write."""
        self.kvs = list(map(bytes, self.kvs))
        return self


def run_range(
    query: RangeQuery,
    index: TreeIndex,
    tx: ReadTx,
    *,
    current_revision: int,
    compact_revision: int,
    keys_are_in_index: bool,
) -> RangeResult:
    """Answer `query` at its revision, or else at `current_revision`.

    Args:
        keys_are_in_index: answer a query for keys only from the index. Its pairs then
            have no lease, unless they are sorted by value.
    Raises:
        FutureRevisionError: the query's revision is above the current one.
        CompactedError: the query's revision is below the compact revision.
    Cost: O(log keys + keys in range + pairs in the answer).
    """
    at = query.revision if query.revision > 0 else current_revision
    if at > current_revision:
        raise FutureRevisionError(at, current_revision)
    if at < compact_revision:
        raise CompactedError(at, compact_revision)
    if keys_are_in_index and _is_in_index(query):
        return _range_in_index(query, index, at, current_revision)
    keys: list[Revisions]
    if query.has_filter or query.sort_target in _NUMBERS:
        matches, count, surviving = _select_by_numbers(query, index, at)
        keys = [revision_key(found[0], found[1]) for found, _ in matches]
    elif not query.range_end:
        single = index.get(query.key, at)
        keys = [] if single is None else [revision_key(single[0], single[1])]
        count = surviving = len(keys)
    else:
        keys, count = index.revision_keys(
            query.key, query.range_end, at, _needed(query)
        )
        surviving = count
    if query.count_only:
        return RangeResult([], count, False, current_revision)
    if query.sort_target == SortTarget.VALUE:
        keys.sort(key=partial(_value_at, tx), reverse=query.is_descending)
    elif query.sort_target not in _NUMBERS and query.is_descending:
        keys.reverse()
    more = 0 < query.limit < surviving
    if query.limit > 0:
        del keys[query.limit :]
    kvs: Sequence[bytes | memoryview] = _stored(tx, keys)
    if query.keys_only:
        kvs = list(map(without_value, kvs))
    return RangeResult(kvs, count, more, current_revision)


_ALL: Final = 2**63 - 1


def _needed(query: RangeQuery) -> int:
    """Return how many matching keys are needed at most, from the first one on."""
    if query.count_only:
        return 0
    if query.limit > 0 and not query.sort_order and not query.has_filter:
        # etcd reads one pair above the limit to find out whether there are more. With
        # order NONE and a sort target, that pair takes part in the sorting.
        return min(query.limit + (1 if query.sort_target else 0), _ALL)
    return _ALL


_NUMBERS: Final[dict[SortTarget, Callable[[Match], int]]] = {
    SortTarget.VERSION: lambda match: match[0][3],
    SortTarget.CREATE: lambda match: match[0][2],
    SortTarget.MOD: lambda match: match[0][0],
}
"""Sort targets whose values are in the index, with functions that return them."""


def _select_by_numbers(
    query: RangeQuery, index: TreeIndex, at: int
) -> tuple[list[Match], int, int]:
    """Filter and sort by keys, revisions and versions, which are all in the index.

    Pairs that compare equal stay in key order; etcd does not define their order.

    Returns:
        (matches, number of keys in the range, number of keys that passed the filters)
    """
    alive = index.matches(query.key, query.range_end, at)
    matches = list(islice(alive, _needed(query)))
    count = surviving = len(matches) + sum(1 for _ in alive)
    if query.has_filter:
        matches = [match for match in matches if _passes(query, match[0])]
        surviving = len(matches)
    if query.sort_target in _NUMBERS:
        matches.sort(key=_NUMBERS[query.sort_target], reverse=query.is_descending)
    return matches, count, surviving


def run_page(
    query: RangeQuery,
    index: TreeIndex,
    tx: ReadTx,
    count_max: int,
    *,
    compact_revision: int,
    keys_are_in_index: bool,
) -> tuple[list[bytes | memoryview], bytes | None]:
    """Read the first pairs of a range, in key order, without counting the others.

    Args:
        query: its revision must be set and not lie in the future; limit, filters and
            sort options have no effect.
        count_max: most pairs to return.
    Returns:
        (pairs, key at which the next page begins, or None after the last)
    Raises:
        CompactedError: the query's revision is below the compact revision.
    """
    if query.revision < compact_revision:
        raise CompactedError(query.revision, compact_revision)
    alive = index.matches(query.key, query.range_end, query.revision)
    matches = list(islice(alive, count_max + 1))
    next_key = matches.pop()[1] if len(matches) > count_max else None
    if query.keys_only and keys_are_in_index:
        return list(encode_matches(matches)), next_key
    stored = _stored(tx, [revision_key(found[0], found[1]) for found, _ in matches])
    if query.keys_only:
        return list(map(without_value, stored)), next_key
    return list(stored), next_key


def _is_in_index(query: RangeQuery) -> bool:
    """Say whether the index has all that a query asks for, except for leases."""
    is_of_keys = query.keys_only and not query.count_only
    return is_of_keys and query.sort_target != SortTarget.VALUE


def _range_in_index(
    query: RangeQuery, index: TreeIndex, at: int, current_revision: int
) -> RangeResult:
    """Answer a query for keys without reading the backend; the pairs have no lease."""
    matches, count, surviving = _select_by_numbers(query, index, at)
    if query.sort_target == SortTarget.KEY and query.is_descending:
        matches.reverse()
    more = 0 < query.limit < surviving
    if query.limit > 0:
        del matches[query.limit :]
    return RangeResult(encode_matches(matches), count, more, current_revision)


def encode_matches(matches: Iterable[Match]) -> list[bytes]:
    """Encode pairs as the index knows them: without value and lease."""
    return [
        encode_key_value(key, created, main, version, b"", 0)
        for (main, _, created, version), key in matches
    ]


def _passes(query: RangeQuery, found: Found) -> bool:
    mod, _, create, _ = found
    return not (
        (query.max_mod_revision and mod > query.max_mod_revision)
        or (query.min_mod_revision and mod < query.min_mod_revision)
        or (query.max_create_revision and create > query.max_create_revision)
        or (query.min_create_revision and create < query.min_create_revision)
    )


def _value_at(tx: ReadTx, key: Revisions) -> bytes:
    return KeyValue.decode(_stored(tx, [key])[0]).value


def _stored(tx: ReadTx, keys: list[Revisions]) -> list[memoryview]:
    """Read the pairs of these backend keys, all at once."""
    try:
        return tx.get_all(KEY_BUCKET, keys)
    except KeyError as error:
        main, sub, _ = parse_revision_key(error.args[0])
        text = f"revision {main}.{sub} is not in the backend"
        raise InvariantError(text) from error
