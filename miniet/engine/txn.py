"""Execute a txn: choose the branches, check their operations, then run them.

All comparisons, also nested ones, use the state before the txn. Nothing is written
before all operations have passed their checks.
Source: etcd v3.4.9 etcdserver/apply.go, applyV3.Txn.
"""

import operator
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import repeat
from typing import Any, Final

from miniet.common.steps import Steps, cost, drain, finish
from miniet.engine.errors import KeyNotFoundError
from miniet.engine.requests import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    EmptyOp,
    PutRequest,
    TxnRequest,
)
from miniet.engine.results import (
    DeleteRangeResult,
    OpResult,
    PutResult,
    TxnResult,
)
from miniet.errors import InvariantError
from miniet.lease import LeaseNotFoundError, Lessor
from miniet.mvcc import (
    CompactedError,
    FutureRevisionError,
    KeyValue,
    RangeQuery,
    RangeResult,
    ReadTxn,
    Store,
    WriteTxn,
)
from miniet.mvcc.key_index import CREATE_REVISION, MOD_REVISION, VERSION
from miniet.releases import Release


@dataclass(slots=True)
class Branch:
    """The chosen branch of a txn, with the operations that will run."""

    succeeded: bool
    operations: list[PutRequest | DeleteRangeRequest | RangeQuery | Branch]


def is_read_only(request: TxnRequest) -> bool:
    """Return whether a txn has only ranges, so that it needs no log entry."""
    for operation in (*request.success, *request.failure):
        if not isinstance(operation, RangeQuery):
            return False
    return True


def is_serializable(request: TxnRequest) -> bool:
    """Return whether a read-only txn may be served without a read index."""
    return all(
        operation.serializable
        for operation in (*request.success, *request.failure)
        if isinstance(operation, RangeQuery)
    )


def execute(
    request: TxnRequest, store: Store, lessor: Lessor, release: Release
) -> TxnResult:
    """Execute a txn. If this raises an error, nothing was written.

    Args:
        release: decides which error is raised if several operations are invalid.
    Raises:
        KeyNotFoundError, LeaseNotFoundError: a put in a chosen branch fails.
        CompactedError, FutureRevisionError: a range in a chosen branch fails.
    """
    return finish(execute_steps(request, store, lessor, release, store.read()))


def execute_steps(
    request: TxnRequest, store: Store, lessor: Lessor, release: Release, view: ReadTxn
) -> Steps[TxnResult]:
    """Execute a txn, pausing so that other work can run; see `execute`.

    `view` reads the state from before the txn.
    """
    compares = request.compare
    if len(compares) == 1 and not compares[0].range_end:
        # Fast path: most txns compare one key and put one key, which needs no pauses.
        succeeded = _holds_for_key(view, compares[0])
        operations = request.success if succeeded else request.failure
        if len(operations) == 1 and isinstance(only := operations[0], PutRequest):
            _check_put(view, only, lessor, release.checks_lease_of_put_first)
            with store.write() as txn:
                response = put(txn, only)
            return TxnResult(response.revision, succeeded, [response])
    else:
        succeeded = yield from _compare_steps(view, request)
    branch = yield from _choose(view, request, succeeded)
    checks = _Checks(view, lessor, release.checks_lease_of_put_first)
    if release.checks_txn_in_order:
        checks.run(branch, puts=True, ranges=True)
    else:
        checks.run(branch, puts=True)
        checks.run(branch, ranges=True)
    if not _writes(branch):
        return (yield from _run(view, branch))
    with store.write() as txn:
        result = yield from _run(txn, branch)
        yield from txn.prepare_end_steps()
    # Read the revision only after the write has ended, because a txn that changed
    # nothing creates no new revision.
    result.revision = store.current_revision
    return result


def _compare_steps(view: ReadTxn, request: TxnRequest) -> Steps[bool]:
    """Return whether all comparisons of a txn are true."""
    for compare in request.compare:
        if compare.range_end:
            holds = yield from _holds_for_range(view, compare)
        else:
            holds = _holds_for_key(view, compare)
            yield 1
        if not holds:
            return False
    return True


def _choose(view: ReadTxn, request: TxnRequest, succeeded: bool) -> Steps[Branch]:
    """Return the branch that runs, with the chosen branches of its nested txns."""
    branch = Branch(succeeded, [])
    for operation in request.success if succeeded else request.failure:
        if isinstance(operation, TxnRequest):
            holds = yield from _compare_steps(view, operation)
            nested = yield from _choose(view, operation, holds)
            branch.operations.append(nested)
        elif isinstance(operation, EmptyOp):
            raise KeyNotFoundError(b"")
        else:
            branch.operations.append(operation)
    return branch


def _holds_for_range(view: ReadTxn, compare: Compare) -> Steps[bool]:
    """Evaluate a comparison that must be true for every key of a range."""
    key, range_end = compare.key, compare.range_end
    place = _PLACES.get(compare.target)
    holds = True
    if place is not None:
        numbers = yield from view.find_steps(key, range_end, place)
        for some in drain(numbers or [0]):
            holds = holds and _holds(compare, some)
            yield len(some)
        return holds
    result = yield from view.range_steps(RangeQuery(key, range_end))
    pairs, result.kvs = list(result.own().kvs), ()
    if not pairs:
        return _holds(compare, _fields_of(pairs, compare))
    while pairs:
        pair = pairs.pop()
        holds = holds and _holds(compare, _fields_of([pair], compare))
        yield cost(1, len(pair))
    return holds


def _holds(compare: Compare, actuals: list[Any]) -> bool:
    compares = _OPERATORS.get(compare.result)
    if compares is None or not actuals:
        return bool(actuals)
    return all(map(compares, actuals, repeat(compare.operand)))


_OPERATORS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    CompareResult.EQUAL: operator.eq,
    CompareResult.NOT_EQUAL: operator.ne,
    CompareResult.GREATER: operator.gt,
    CompareResult.LESS: operator.lt,
}

# The compare targets that can be evaluated from the keyIndex, without reading the
# backend. Each maps to its position in the `Found` tuple that an index lookup returns.
_PLACES: Final[dict[int, int]] = {
    CompareTarget.MOD: MOD_REVISION,
    CompareTarget.CREATE: CREATE_REVISION,
    CompareTarget.VERSION: VERSION,
}


def _holds_for_key(view: ReadTxn, compare: Compare) -> bool:
    """Evaluate a comparison of a single key."""
    place = _PLACES.get(compare.target)
    if place is None:
        pairs = view.range(RangeQuery(compare.key)).kvs
        return _holds(compare, _fields_of(pairs, compare))
    found = view.find(compare.key)
    return _holds(compare, [found[place] if found else 0])


def _fields_of(kvs: Sequence[bytes | memoryview], compare: Compare) -> list[Any]:
    """Return the field that `compare` tests, for each key-value pair.

    If `kvs` is empty, the key does not exist. Its lease is then `[0]`, and its value is
    `[]`.
    """
    pairs, target = map(KeyValue.decode, kvs), compare.target
    if target == CompareTarget.VALUE:
        # A key that does not exist has no value, not even an empty one.
        return [pair.value for pair in pairs]
    if target == CompareTarget.LEASE:
        return [pair.lease for pair in pairs] or [0]
    return [compare.operand]


class _Checks:
    """Checks the operations of a txn before the first of them runs."""

    __slots__ = ("_deleted_from", "_lease_first", "_lessor", "_view")

    def __init__(self, view: ReadTxn, lessor: Lessor, lease_first: bool) -> None:
        self._view = view
        self._lessor = lessor
        self._lease_first = lease_first
        # The start keys of the txn's earlier open-ended deletes (`--from-key`). Other
        # deletes need no tracking: validation rejects a txn in which one overlaps a
        # put.
        self._deleted_from: list[bytes] = []

    def run(self, branch: Branch, *, puts: bool = False, ranges: bool = False) -> None:
        """Reject each operation that would fail once the earlier ones have run."""
        for operation in branch.operations:
            if isinstance(operation, Branch):
                self.run(operation, puts=puts, ranges=ranges)
            elif isinstance(operation, RangeQuery):
                if ranges and operation.revision != 0:
                    self._check_revision(operation.revision)
            elif not puts:
                continue
            elif isinstance(operation, PutRequest):
                self._check_put(operation)
            elif operation.range_end == b"\x00":
                self._deleted_from.append(operation.key)

    def _check_put(self, request: PutRequest) -> None:
        _check_put(self._view, request, self._lessor, self._lease_first)
        keeps = request.ignore_value or request.ignore_lease
        if keeps and any(key <= request.key for key in self._deleted_from):
            # The put wants to keep the key's value or lease, but an earlier delete in
            # this txn removes the key. Reject the put; etcd would accept it and then
            # panic.
            raise KeyNotFoundError(request.key)

    def _check_revision(self, revision: int) -> None:
        # In a txn, a range with a negative revision fails as compacted; outside a txn
        # it does not.
        view = self._view
        if revision > view.revision:
            raise FutureRevisionError(revision, view.revision)
        if revision < view.first_revision:
            raise CompactedError(revision, view.first_revision)


def _check_put(
    view: ReadTxn, request: PutRequest, lessor: Lessor, lease_first: bool
) -> None:
    if lease_first:
        check_lease(request.lease, lessor)
    check_put_applies(view, request, lessor)


def check_lease(lease: int, lessor: Lessor) -> None:
    """Reject a lease that does not exist; 0 means no lease.

    Raises:
        LeaseNotFoundError.
    """
    if lease and lessor.lookup(lease) is None:
        raise LeaseNotFoundError(lease)


def check_put_applies(view: ReadTxn, request: PutRequest, lessor: Lessor) -> None:
    """Reject a put that needs a key or a lease that does not exist.

    With `ignore_lease`, the key's current lease is checked too. Data from another
    server can contain a key whose lease was deleted.

    Raises:
        KeyNotFoundError, LeaseNotFoundError.
    """
    lease = request.lease
    if request.ignore_value or request.ignore_lease:
        pairs = view.range(RangeQuery(key=request.key)).kvs
        if not pairs:
            raise KeyNotFoundError(request.key)
        if request.ignore_lease:
            lease = KeyValue.decode(pairs[0]).lease
    check_lease(lease, lessor)


def _writes(branch: Branch) -> bool:
    return any(
        _writes(operation)
        if isinstance(operation, Branch)
        else not isinstance(operation, RangeQuery)
        for operation in branch.operations
    )


def _run(txn: ReadTxn, branch: Branch) -> Steps[TxnResult]:
    responses: list[OpResult] = []
    response: OpResult
    for operation in branch.operations:
        if isinstance(operation, Branch):
            response = yield from _run(txn, operation)
        elif isinstance(operation, RangeQuery):
            response = yield from _range_steps(txn, operation)
        elif not isinstance(txn, WriteTxn):
            raise InvariantError(f"a read-only txn has a write: {operation!r}")
        elif isinstance(operation, PutRequest):
            response = put(txn, operation)
        else:
            response = yield from delete_range_steps(txn, operation)
        responses.append(response)
        yield 1
    return TxnResult(txn.revision, branch.succeeded, responses)


def _range_steps(txn: ReadTxn, query: RangeQuery) -> Steps[RangeResult]:
    result = txn.range(query) if query.is_get else (yield from txn.range_steps(query))
    if result.has_views:
        # Copy the values out of the backend, which may change before they are sent.
        result.own()
        yield cost(0, sum(map(len, result.kvs)))
    return result


def put(txn: WriteTxn, request: PutRequest) -> PutResult:
    """Write one key; call `check_put_applies` first."""
    value: bytes | memoryview = request.value
    lease = request.lease
    prev_kv = None
    if request.prev_kv or request.ignore_value or request.ignore_lease:
        pairs = txn.range(RangeQuery(key=request.key)).kvs
        if pairs:
            previous = KeyValue.decode(pairs[0])
            value = previous.value if request.ignore_value else value
            lease = previous.lease if request.ignore_lease else lease
            prev_kv = bytes(pairs[0]) if request.prev_kv else None
    return PutResult(txn.put(request.key, value, lease), prev_kv)


def delete_range_steps(
    txn: WriteTxn, request: DeleteRangeRequest
) -> Steps[DeleteRangeResult]:
    """Delete a range of keys, first reading their old values if requested."""
    prev_kvs: Sequence[bytes | memoryview] = []
    if request.prev_kv:
        query = RangeQuery(key=request.key, range_end=request.range_end)
        previous = yield from _range_steps(txn, query)
        prev_kvs = previous.kvs
    deleted, revision = yield from txn.delete_range_steps(
        request.key, request.range_end
    )
    return DeleteRangeResult(revision, deleted, prev_kvs)
