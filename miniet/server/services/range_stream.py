"""`KV.RangeStream`: sends a range in chunks, so it is never all in memory.

Chunks aim for about the size of `--max-request-bytes`. The first has ten keys, and each
later chunk doubles, halves or keeps the previous key count. Merged, the chunks equal
the response to Range.

Source: etcd v3.7.1 server/etcdserver/v3_server.go, RangeStream; observed on a real
etcd.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from miniet.engine import validation
from miniet.engine.request_codec import range_query
from miniet.mvcc import KeyValue, RangeQuery, RangeResult, SortOrder, SortTarget
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.services.convert import range_stream_response
from miniet.server.services.service import Service

_FIRST_COUNT: Final = 10
_ALL: Final = 2**62
# Bytes of tag and length before each key-value pair in a response, for pairs up to 2
# MiB.
_PAIR_HEAD_BYTES: Final = 4


class RangeStreamService(Service):
    """Streams ranges; etcd has this from 3.7 on."""

    def __init__(self, driver: Driver, part_bytes: int) -> None:
        super().__init__(driver)
        self._part_bytes = part_bytes

    def methods(self) -> list[Method]:
        """Return the RangeStream method, if the emulated release has it."""
        if not self._release.streams_ranges:
            return []
        return [
            streaming(
                "/etcdserverpb.KV/RangeStream",
                Unchecked.BY_REQUEST,
                self.range_stream,
                encode=self._encode,
                is_endless=False,
            )
        ]

    async def range_stream(
        self, stream: Stream[rpc_pb2.RangeRequest, RangeResult]
    ) -> None:
        """Send a range's key-value pairs in key order, all at one revision."""
        request = await stream.receive()
        if request is None:
            return
        query = range_query(request)
        validation.check_range(query)
        _check_order(query)
        first_key, store = query.key, self._engine.store
        range_total = store.range_total

        async def send(part: RangeResult) -> None:
            """Send one chunk; report it to observers as a separate read."""
            nonlocal range_total
            self._observe(replace(query, key=first_key), part, range_total, stream)
            range_total = store.range_total
            await stream.send(part)

        if not query.serializable:
            await self._driver.read_point()
        if query.count_only or query.limit < 0:
            await send(await self._first_part(stream, query))
            return
        left = query.limit or _ALL
        query = replace(
            query, sort_target=SortTarget.KEY, limit=min(_FIRST_COUNT, left)
        )
        part = await self._first_part(stream, query)
        count, revision = part.count, part.revision
        query.revision = max(query.revision, 0) or revision
        while part.more and (left := left - len(part.kvs)):
            query.key = KeyValue.decode(part.kvs[-1]).key + b"\x00"
            query.limit = min(self._next_count(query.limit, part.kvs), left)
            await send(RangeResult(part.kvs, 0, False, 0))
            part = await self._driver.read(lambda view: view.range_steps(query, False))
        await send(RangeResult(part.kvs, count, part.more, revision))

    async def _first_part(self, call: Call, query: RangeQuery) -> RangeResult:
        """Check permission and read the first chunk, which fixes the revision."""
        return await self._read(call, query, lambda view: view.range_steps(query))

    def _next_count(self, count: int, kvs: Sequence[bytes | memoryview]) -> int:
        """Return how many keys the next chunk gets, based on the last chunk's size."""
        size = sum(map(len, kvs)) + _PAIR_HEAD_BYTES * len(kvs)
        if size < self._part_bytes / 2:
            return 2 * count
        if size > 2 * self._part_bytes:
            return max(count // 2, 1)
        return count

    def _encode(self, part: RangeResult) -> list[bytes]:
        """Encode one chunk of the range; only the last has a revision and a header."""
        header = b""
        if part.revision:
            header = self._headers.encode(part.revision, self._engine.term)
        return [range_stream_response(header, part)]


def _check_order(query: RangeQuery) -> None:
    """Reject custom sort orders and revision filters, which cannot be streamed.

    Raises:
        CallError.
    """
    is_by_key = query.sort_order == SortOrder.NONE or (
        query.sort_order == SortOrder.ASCEND and query.sort_target == SortTarget.KEY
    )
    if not is_by_key:
        text = "RangeStream does not support custom sort orders"
        raise CallError(Code.UNIMPLEMENTED, text)
    if query.has_filter:
        text = "RangeStream does not support revision filters"
        raise CallError(Code.UNIMPLEMENTED, text)
