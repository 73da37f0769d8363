"""The service `etcdserverpb.KV`."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from miniet.engine import quota, txn, validation
from miniet.engine.request_codec import (
    delete_range_request,
    range_query,
    read_put,
    txn_request,
)
from miniet.engine.requests import PutRequest, RequestKind, TxnRequest
from miniet.engine.results import DeleteRangeResult, OpResult, PutResult, TxnResult
from miniet.mvcc import RangeResult, ReadTxn
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call, Method, Unchecked, unary
from miniet.server.rpc.workers import Workers
from miniet.server.services.convert import (
    delete_range_response,
    put_response,
    range_response,
    txn_response,
)
from miniet.server.services.large_responses import is_large, response_steps
from miniet.server.services.service import Service

# Txns of at least this size are decoded on a thread, so that other clients are served
# meanwhile. A nested txn of 2 MiB can have a million empty comparisons, which take 3
# seconds to decode.
_LARGE_TXN_BYTES: Final = 64 * 1024


class KvService(Service):
    """Reads, writes and compacts keys."""

    def __init__(self, driver: Driver, txn_ops_max: int) -> None:
        super().__init__(driver)
        self._txn_ops_max = txn_ops_max
        self._workers = Workers(1)

    def methods(self) -> list[Method]:
        """Return the gRPC methods of this service."""
        by_request = Unchecked.BY_REQUEST
        is_guarded = self._release.guards_compaction_and_alarms
        compactor = self._callers.check_root if is_guarded else self._callers.identity
        return [
            unary(
                "/etcdserverpb.KV/Range",
                by_request,
                self.range,
                encode=self._unless_encoded(range_response),
            ),
            unary(
                "/etcdserverpb.KV/Put",
                by_request,
                self.put,
                parse=read_put,
                encode=self._with_header(put_response),
            ),
            unary(
                "/etcdserverpb.KV/DeleteRange",
                by_request,
                self.delete_range,
                encode=self._unless_encoded(delete_range_response),
            ),
            unary(
                "/etcdserverpb.KV/Txn",
                by_request,
                self.txn,
                encode=self._unless_encoded(txn_response),
            ),
            unary("/etcdserverpb.KV/Compact", compactor, self.compact),
        ]

    def _unless_encoded(
        self, encode: Callable[[bytes, Any], bytes]
    ) -> Callable[[Any], bytes]:
        """Wrap `encode` so that results that are already encoded pass unchanged."""
        small = self._with_header(encode)
        return lambda result: result if isinstance(result, bytes) else small(result)

    async def _encode_large(self, result: OpResult) -> bytes:
        header = self._headers.encode(result.revision, self._engine.term)
        return await self._driver.run(response_steps(header, result))

    async def range(
        self, call: Call, request: rpc_pb2.RangeRequest
    ) -> RangeResult | bytes:
        """Read keys, linearizably unless the request says serializable."""
        query = range_query(request)
        validation.check_range(query)
        store = self._engine.store
        range_total = store.range_total
        if not query.serializable:
            await self._driver.read_point()
        if not query.range_end and not store.is_loading:
            self._check_read(call, query)
            result = store.read().range(query)
            self._observe(query, result, range_total, call)
            return result
        result = await self._read(
            call, query, partial(ReadTxn.range_steps, query=query)
        )
        self._observe(query, result, range_total, call)
        return await self._encode_large(result) if is_large(result) else result

    async def put(self, call: Call, request: tuple[bytes, PutRequest]) -> PutResult:
        """Write one key."""
        body, record = request
        self._engine.check_quota(quota.put_cost_bytes(record))
        validation.check_put(record)
        identity = self._callers.identity(call) if self._auth.is_enabled else None
        result: PutResult = await self._driver.propose(
            RequestKind.PUT, body, record, identity
        )
        return result

    async def delete_range(
        self, call: Call, request: rpc_pb2.DeleteRangeRequest
    ) -> DeleteRangeResult | bytes:
        """Delete keys."""
        record = delete_range_request(request)
        validation.check_range(record)
        body = request.SerializeToString()
        identity = await self._check_write(call, RequestKind.DELETE_RANGE, body, record)
        range_total = self._engine.store.range_total
        result: DeleteRangeResult = await self._driver.propose(
            RequestKind.DELETE_RANGE, body, record, identity
        )
        self._observe(record, result, range_total, call)
        return await self._encode_large(result) if is_large(result) else result

    async def txn(self, call: Call, request: rpc_pb2.TxnRequest) -> TxnResult | bytes:
        """Compare, then run one of two branches; a read-only txn skips the raft log."""
        # Propose the re-serialized request, not the client's bytes. If a `oneof` field
        # occurs twice in those bytes, Go and Python members would parse them
        # differently.
        body = request.SerializeToString()
        if len(body) < _LARGE_TXN_BYTES:
            record = txn_request(request)
        else:
            record = await self._workers.do(partial(self._decode_large, request))
        counts_nested = self._engine.rules.counts_nested_puts
        self._engine.check_quota(quota.txn_cost_bytes(record, counts_nested))
        validation.check_txn(record, self._txn_ops_max)
        result: TxnResult
        range_total = self._engine.store.range_total
        if txn.is_read_only(record):
            if not txn.is_serializable(record):
                await self._driver.read_point()
            store, lessor = self._engine.store, self._engine.lessor
            execute = partial(txn.execute_steps, record, store, lessor, self._release)
            result = await self._read(call, record, execute)
        else:
            identity = await self._check_write(call, RequestKind.TXN, body, record)
            result = await self._driver.propose(RequestKind.TXN, body, record, identity)
        self._observe(record, result, range_total, call)
        return await self._encode_large(result) if is_large(result) else result

    def _decode_large(self, request: rpc_pb2.TxnRequest) -> TxnRequest:
        _drop_excess(request, self._txn_ops_max)
        return txn_request(request)

    async def compact(
        self, call: Call, request: rpc_pb2.CompactionRequest
    ) -> rpc_pb2.CompactionResponse:
        """Remove old revisions; with `physical`, wait until they are deleted."""
        result = await self._driver.propose(
            RequestKind.COMPACTION, request.SerializeToString()
        )
        return rpc_pb2.CompactionResponse(header=self._header(result.revision))


def _drop_excess(request: rpc_pb2.TxnRequest, count_max: int) -> None:
    """Truncate a txn's overlong lists of operations, to limit the decoding work.

    Each such list stays one item over the limit, so `check_txn` still rejects the txn.
    """
    for parts in (request.compare, request.success, request.failure):
        del parts[count_max + 1 :]
    for operation in (*request.success, *request.failure):
        if operation.HasField("request_txn"):
            _drop_excess(operation.request_txn, count_max)
