"""`miniet.AsyncServer`: a member on a loop that others use too."""

import asyncio
from collections.abc import Callable, Coroutine
from itertools import count
from pathlib import Path

import grpc
import grpc.aio
import pytest

import miniet
from miniet.pb import rpc_pb2
from tests.support.api_client import ApiClient
from tests.support.http2 import SETTINGS, WINDOW_UPDATE, Wire, call, frame, setting
from tests.support.served import wait_until

MIB = 1 << 20
INITIAL_WINDOW_SIZE = 4


async def put(channel: grpc.aio.Channel, key: bytes) -> int:
    call = channel.unary_unary(
        "/etcdserverpb.KV/Put",
        request_serializer=rpc_pb2.PutRequest.SerializeToString,
        response_deserializer=rpc_pb2.PutResponse.FromString,
    )
    return (await call(rpc_pb2.PutRequest(key=key), timeout=10)).header.revision


def run(main: Callable[[], Coroutine[object, object, None]]) -> None:
    """Run it in asyncio's debug mode; no task of ours may be left at its end."""

    async def alone() -> None:
        await main()
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(alone(), debug=True)


def test_server_and_client_share_a_loop() -> None:
    async def main() -> None:
        async with (
            miniet.AsyncServer() as etcd,
            grpc.aio.insecure_channel(etcd.endpoint) as channel,
        ):
            assert await put(channel, b"k") == 2
            assert etcd.statistics().store.key_count == 1
            await etcd.reset()
            assert await put(channel, b"k") == 2

    run(main)


def test_two_servers_share_a_loop() -> None:
    async def main() -> None:
        async with (
            miniet.AsyncServer() as one,
            miniet.AsyncServer() as other,
            grpc.aio.insecure_channel(one.endpoint) as channel,
        ):
            await put(channel, b"k")
            assert one.statistics().store.key_count == 1
            assert other.statistics().store.key_count == 0

    run(main)


def test_asyncio_client_can_use_a_server_that_runs_on_a_thread() -> None:
    async def main() -> None:
        with miniet.Server() as etcd:
            async with grpc.aio.insecure_channel(etcd.endpoint) as channel:
                revisions = await asyncio.gather(
                    *(put(channel, b"k%d" % n) for n in range(50))
                )
        assert sorted(revisions) == list(range(2, 52))

    run(main)


def test_blocking_client_in_another_thread_can_call_an_async_server() -> None:
    def use(endpoint: str) -> int:
        with ApiClient(endpoint) as client:
            return client.put(b"k")

    async def main() -> None:
        async with miniet.AsyncServer() as etcd:
            assert await asyncio.to_thread(use, etcd.endpoint) == 2

    run(main)


def test_server_can_be_restarted_on_another_loop(tmp_path: Path) -> None:
    etcd = miniet.AsyncServer(tmp_path)

    async def main() -> None:
        async with etcd, grpc.aio.insecure_channel(etcd.endpoint) as channel:
            revisions.append(await put(channel, b"k"))

    revisions: list[int] = []
    for _ in range(3):
        run(main)
    assert revisions == [2, 3, 4]


def test_second_start_raises_and_stop_is_idempotent() -> None:
    async def main() -> None:
        etcd = miniet.AsyncServer()
        await etcd.stop()
        await etcd.start()
        with pytest.raises(miniet.StartError, match="already running"):
            await etcd.start()
        async with grpc.aio.insecure_channel(etcd.endpoint) as channel:
            await put(channel, b"k")
        await etcd.stop()
        await etcd.stop()
        with pytest.raises(miniet.NotRunningError):
            etcd.statistics()
        with pytest.raises(miniet.NotRunningError):
            await etcd.reset()

    run(main)


def test_cancelled_start_leaves_the_server_restartable() -> None:
    """However far it came when the cancellation arrives."""

    async def main() -> None:
        for turns in count():
            etcd = miniet.AsyncServer()
            starting = asyncio.ensure_future(etcd.start())
            for _ in range(turns):
                await asyncio.sleep(0)
            starting.cancel()
            await asyncio.wait([starting])
            if not starting.cancelled():
                await etcd.stop()
                break
            async with etcd:
                pass
        assert turns > 2

    run(main)


def test_server_can_stop_right_after_a_client_has_left() -> None:
    """From Python 3.12 on, `writelines` of a closed transport fails."""

    async def main() -> None:
        for _ in range(5):
            async with (
                miniet.AsyncServer() as etcd,
                grpc.aio.insecure_channel(etcd.endpoint) as channel,
            ):
                await put(channel, b"k")

    run(main)


def test_unread_responses_do_not_accumulate_in_the_transport() -> None:
    """Answers in the transport's buffer count as taken; it must ask to pause."""
    window = setting(INITIAL_WINDOW_SIZE, 2**31 - 1)
    opening = (
        frame(SETTINGS, payload=window),
        frame(WINDOW_UPDATE, payload=(2**31 - 2**16).to_bytes(4, "big")),
    )
    request = rpc_pb2.RangeRequest(key=b"large").SerializeToString()
    calls = [call(2 * n + 1, "/etcdserverpb.KV/Range", request) for n in range(20)]

    def ask_and_not_read(port: int) -> Wire:
        with ApiClient(f"127.0.0.1:{port}") as client:
            client.put(b"large", bytes(MIB))
        return Wire.http2(port, *opening, *calls)

    def all_asked(etcd: miniet.AsyncServer) -> bool:
        return etcd.statistics().requests.response_in_flight_bytes_max > 9 * MIB

    async def main() -> None:
        async with miniet.AsyncServer() as etcd:
            wire = await asyncio.to_thread(ask_and_not_read, etcd.port)
            with wire:
                await asyncio.to_thread(
                    wait_until, lambda: all_asked(etcd), "the calls"
                )
                # Sockets take up to 10 MiB between them.
                assert etcd.statistics().requests.response_in_flight_bytes > 5 * MIB

    run(main)


def test_in_flight_calls_succeed_or_fail_as_unavailable_on_stop() -> None:
    async def main() -> None:
        etcd = miniet.AsyncServer()
        await etcd.start()
        async with grpc.aio.insecure_channel(etcd.endpoint) as channel:
            await put(channel, b"k")
            calls = [asyncio.ensure_future(put(channel, b"k")) for _ in range(100)]
            await asyncio.sleep(0)
            await etcd.stop()
            answers = await asyncio.gather(*calls, return_exceptions=True)
        for answer in answers:
            if isinstance(answer, BaseException):
                assert isinstance(answer, grpc.aio.AioRpcError)
                assert answer.code() is grpc.StatusCode.UNAVAILABLE

    run(main)
