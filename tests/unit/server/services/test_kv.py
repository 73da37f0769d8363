"""What a call of the service KV does to other calls."""

import asyncio
import json

import pytest

from miniet import AsyncServer
from miniet.engine.errors import TooManyOperationsError
from miniet.pb import rpc_pb2
from miniet.server.gateway.json_reader import read_first
from miniet.server.services.kv import KvService
from tests.support.small_steps import small_steps


def test_decoding_a_large_txn_yields_to_the_event_loop() -> None:
    txn = rpc_pb2.TxnRequest(compare=100 * [rpc_pb2.Compare()])
    for count in (100, 30):
        txn = rpc_pb2.TxnRequest(success=count * [{"request_txn": txn}])

    async def rounds() -> int:
        """Count the rounds of the event loop until the txn is refused."""
        async with AsyncServer() as server:
            service = KvService(server._driver, txn_ops_max=128)
            call = asyncio.create_task(service.txn(None, txn))  # type: ignore[arg-type]
            count = 0
            while not call.done():
                await asyncio.sleep(0)
                count += 1
            with pytest.raises(TooManyOperationsError):
                call.result()
            return count

    assert asyncio.run(rounds()) > 10


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize("name", ["compare", "success", "failure"])
def test_overlong_txn_is_rejected_without_decoding_all_parts(name, is_nested):
    def txn(count):
        inner = {name: count * [{}]}
        return {"failure": [{"request_txn": inner}]} if is_nested else inner

    async def main():
        async with AsyncServer() as server:
            with pytest.raises(TooManyOperationsError, match="129"):
                await KvService(server._driver, 128).txn(None, request)

    request = rpc_pb2.TxnRequest(**txn(40_000))
    asyncio.run(main())
    encoded = read_first(json.dumps(txn(1000)).encode(), type(request), txn_ops_max=128)
    assert encoded == rpc_pb2.TxnRequest(**txn(129)).SerializeToString()


EVERYTHING = {"key": b"\0", "range_end": b"\0"}


async def filled(server):
    """Return the server's KV service, after putting 100 keys."""
    service = KvService(server._driver, txn_ops_max=128)
    puts = [{"request_put": {"key": b"%d" % number}} for number in range(100)]
    await service.txn(None, rpc_pb2.TxnRequest(success=puts))
    return service


async def begin_range(service):
    request = rpc_pb2.RangeRequest(serializable=True, **EVERYTHING)
    reading = asyncio.create_task(service.range(None, request))
    await asyncio.sleep(0)
    assert not reading.done()
    return reading


def test_a_cancelled_range_stops_and_releases_its_revision():
    async def main():
        async with AsyncServer() as server:
            reading = await begin_range(await filled(server))
            store = server._driver.engine.store
            assert store._pins
            reading.cancel()
            await asyncio.wait([reading])
            assert (store._pins, store.backend.statistics().read_bytes_total) == ([], 0)

    with small_steps(2):
        asyncio.run(main())


def test_a_range_starts_over_if_the_store_is_replaced():
    async def main():
        async with AsyncServer() as server:
            reading = await begin_range(await filled(server))
            await server.reset()
            result = await reading
            assert (result.kvs, result.revision) == ([], 1)

    with small_steps(2):
        asyncio.run(main())


def test_a_stop_completes_a_running_delete(tmp_path):
    async def main():
        async with AsyncServer(tmp_path) as server:
            service = await filled(server)
            request = rpc_pb2.DeleteRangeRequest(**EVERYTHING)
            deleting = asyncio.create_task(service.delete_range(None, request))
            while not server._driver.engine.is_applying:  # noqa: ASYNC110
                await asyncio.sleep(0)
        assert (await deleting).deleted == 100
        async with server:
            assert server.statistics().store.key_count == 0

    with small_steps(2):
        asyncio.run(main())
