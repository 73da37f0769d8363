"""Encode large responses in short steps, so that they do not block the event loop.

The bytes are the same as those that `convert` produces. The encoders empty the lists of
a result as they go, so that its key-value pairs are also freed in steps.
"""

from collections.abc import Sequence
from dataclasses import replace
from io import BytesIO

from miniet.common.protowire import varint
from miniet.common.steps import Steps, cost, drain, step_bytes, step_items
from miniet.engine.results import DeleteRangeResult, OpResult, PutResult, TxnResult
from miniet.mvcc import RangeResult
from miniet.mvcc.bulk import BarePairs
from miniet.server.services import convert
from miniet.watch import WatchResponse


def is_large(result: OpResult) -> bool:
    """Return whether encoding a result takes more than one step."""
    return _items(result) > step_items()


def _items(result: OpResult) -> int:
    if isinstance(result, PutResult):
        return cost(1, len(result.prev_kv or b""))
    if isinstance(result, TxnResult):
        return sum(map(_items, result.responses))
    if isinstance(result, RangeResult) and result.has_views:
        # Report no work, so that the result is encoded without yielding to the event
        # loop. A yield could invalidate the result's views of the backend's memory.
        return 0
    pairs = result.kvs if isinstance(result, RangeResult) else result.prev_kvs
    count = len(pairs)
    return count if count > step_items() else cost(count, sum(map(len, pairs)))


def response_steps(header: bytes, result: OpResult) -> Steps[bytes]:
    """Encode the response to a range, delete or txn."""
    parts = yield from _parts_steps(header, result)
    return (yield from _join_steps(parts))


def watch_response_steps(header: bytes, response: WatchResponse) -> Steps[bytes]:
    """Encode a response to a single watcher."""
    head = [convert.watch_response(header, replace(response, events=()))]
    return (yield from append_repeated_steps(head, convert.EVENTS, response.events))


def append_repeated_steps(
    head: list[bytes], tag: bytes, items: Sequence[bytes]
) -> Steps[bytes]:
    """Encode a message: the parts in `head`, then a repeated field with this tag."""
    parts = yield from _repeated_steps(tag, items)
    return (yield from _join_steps(head + parts))


def _parts_steps(header: bytes, result: OpResult) -> Steps[list[bytes]]:
    if isinstance(result, PutResult):
        yield _items(result)
        return [convert.put_response(header, result)]
    if isinstance(result, RangeResult):
        if isinstance(result.kvs, BarePairs):
            kvs, result.kvs = result.kvs.chunks, ()
        else:
            kvs = yield from _repeated_steps(convert.FIELD_2, result.kvs)
        return [header, *kvs, convert.range_response(b"", replace(result, kvs=()))]
    if isinstance(result, DeleteRangeResult):
        head = convert.delete_range_response(header, replace(result, prev_kvs=()))
        kvs = yield from _repeated_steps(convert.FIELD_3, result.prev_kvs)
        return [head, *kvs]
    parts = [convert.txn_response(header, replace(result, responses=[]))]
    for each in result.responses:
        inner = yield from _parts_steps(convert.op_header(each), each)
        parts += _embedded(
            convert.FIELD_3, _embedded(convert.OP_TAGS[type(each)], inner)
        )
    return parts


def _embedded(tag: bytes, parts: list[bytes]) -> list[bytes]:
    return [tag + varint(sum(map(len, parts))), *parts]


def _repeated_steps(
    tag: bytes, messages: Sequence[bytes | memoryview]
) -> Steps[list[bytes]]:
    parts: list[bytes] = []
    for batch in drain(messages if isinstance(messages, list) else list(messages)):
        fields: list[bytes | memoryview] = []
        convert.add_repeated(fields, tag, batch)
        if sum(map(len, batch)) <= step_bytes():
            parts.append(b"".join(fields))
        else:
            # Skip the join, so that large values are copied only once, by
            # `_join_steps`.
            parts += map(bytes, fields)
        yield len(batch)
    return parts


def _join_steps(parts: list[bytes]) -> Steps[bytes]:
    """Concatenate the parts of a large response; this empties `parts`.

    A response is one gRPC message, so all of its values are in memory together. etcd
    has them twice: decoded in the response's struct, and marshalled for gRPC.
    """
    response = BytesIO()  # grows in place, and `getvalue` does not copy
    parts.reverse()
    while parts:
        yield cost(1, response.write(parts.pop()))  # until the client reads it
    return response.getvalue()  # a large response, until the client reads it
