"""Converts requests, responses and errors between the model and miniet."""

from collections.abc import Callable, Iterable
from typing import Any

from miniet.engine.errors import KeyNotFoundError
from miniet.engine.results import DeleteRangeResult, PutResult, TxnResult
from miniet.errors import RequestError
from miniet.lease import LeaseExpiredError, LeaseNotFoundError, NotPrimaryError
from miniet.lease.errors import LeaseExistsError, LeaseTtlTooLargeError
from miniet.mvcc import (
    CompactedError,
    FutureRevisionError,
    KeyValue,
    RangeQuery,
    RangeResult,
    SortOrder,
    SortTarget,
)
from miniet.testing.api import (
    Change,
    DeleteAnswer,
    PutAnswer,
    Range,
    RangeAnswer,
    Reason,
    Refused,
    TxnAnswer,
)

REFUSALS: dict[type[RequestError], Reason] = {
    CompactedError: Reason.COMPACTED,
    FutureRevisionError: Reason.FUTURE_REVISION,
    KeyNotFoundError: Reason.KEY_NOT_FOUND,
    LeaseNotFoundError: Reason.LEASE_NOT_FOUND,
    LeaseExistsError: Reason.LEASE_EXISTS,
    LeaseTtlTooLargeError: Reason.LEASE_TTL_TOO_LARGE,
    LeaseExpiredError: Reason.LEASE_EXPIRED,
    NotPrimaryError: Reason.NOT_PRIMARY,
}


def outcome(call: Callable[[], Any]) -> Any:
    """Call the model or miniet, and return the result in a comparable form.

    A key-value response becomes a tuple, and an error becomes the model's `Reason`.
    """
    try:
        return plain(call())
    except Refused as refused:
        return refused.reason
    except RequestError as error:
        return plain(error)


def plain(answer: Any) -> Any:
    """Convert a response or error of the model or of miniet to their common form."""
    match answer:
        case RequestError():
            return REFUSALS[type(answer)]
        case RangeAnswer():
            pairs = [key_value(pair) for pair in answer.pairs]
            return ("range", answer.revision, pairs, answer.count, answer.more)
        case RangeResult():
            pairs = _decoded(answer.kvs)
            return ("range", answer.revision, pairs, answer.count, answer.more)
        case PutAnswer():
            previous = [] if answer.previous is None else [key_value(answer.previous)]
            return ("put", answer.revision, previous)
        case PutResult():
            previous = [] if answer.prev_kv is None else _decoded([answer.prev_kv])
            return ("put", answer.revision, previous)
        case DeleteAnswer():
            previous = [key_value(pair) for pair in answer.previous]
            return ("delete", answer.revision, answer.deleted, previous)
        case DeleteRangeResult():
            previous = _decoded(answer.prev_kvs)
            return ("delete", answer.revision, answer.deleted, previous)
        case TxnAnswer():
            return (answer.revision, *_plain_txn(answer.succeeded, answer.answers))
        case TxnResult():
            return (answer.revision, *_plain_txn(answer.succeeded, answer.responses))
    return answer


def _plain_txn(succeeded: bool, answers: Iterable[Any]) -> tuple[Any, ...]:
    """Convert a txn response, omitting nested txns' revisions, which no client gets."""
    parts = [
        _plain_txn(answer.succeeded, answer.answers)
        if isinstance(answer, TxnAnswer)
        else _plain_txn(answer.succeeded, answer.responses)
        if isinstance(answer, TxnResult)
        else plain(answer)
        for answer in answers
    ]
    return ("txn", succeeded, parts)


def _decoded(kvs: Iterable[bytes | memoryview]) -> list[KeyValue]:
    return [KeyValue.decode(kv) for kv in kvs]


def key_value(pair: Change) -> KeyValue:
    """Convert a key-value pair of the model to miniet's `KeyValue`."""
    assert pair.value is not None
    return KeyValue(
        pair.key,
        pair.create_revision,
        pair.revision,
        pair.version,
        pair.value,
        pair.lease,
    )


def query(request: Range) -> RangeQuery:
    """Convert the model's `Range` request to the store's `RangeQuery`."""
    fields: dict[str, Any] = vars(request) | {
        "sort_order": SortOrder(request.sort_order),
        "sort_target": SortTarget(request.sort_target),
    }
    del fields["serializable"]  # handled by the server, not by the store
    return RangeQuery(**fields)
