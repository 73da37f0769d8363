"""A watcher whose client has room keeps up with bursts, and stops no other write."""

import asyncio

import pytest

from miniet import AsyncServer
from miniet.pb import rpc_pb2
from miniet.server.transport.wire_protocol import ClientProtocol
from tests.support import http2
from tests.support.small_steps import small_steps
from tests.unit.server.services.test_turns import call

WINDOW = 2**31 - 1


class EndlessSocket(asyncio.Transport):
    """Takes all output immediately, and keeps only its size."""

    def __init__(self):
        super().__init__()
        self.size_bytes = 0

    def write(self, data):
        self.size_bytes += len(data)


def connect(server, watcher_count, window=WINDOW, **create):
    """Open a watch stream through the real transport; return its protocol."""
    protocol = ClientProtocol(server._grpc._context)
    protocol.connection_made(EndlessSocket())
    path = "/etcdserverpb.Watch/Watch"
    request = rpc_pb2.WatchRequest(create_request={"key": b"k0"} | create)
    body = http2.message(request.SerializeToString())
    protocol.data_received(
        http2.PREFACE
        + http2.frame(http2.SETTINGS, 0, 0, http2.setting(4, window))
        + http2.frame(http2.WINDOW_UPDATE, 0, 0, (WINDOW - 65_535).to_bytes(4, "big"))
        + http2.header_frames(1, http2.header_block(path))
        + http2.frame(http2.DATA, 0, 1, body * watcher_count)
    )
    return protocol


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0)


def write(server, txn_size=1, value_bytes=0):
    value = bytes(value_bytes)
    if txn_size == 1:
        return call(server, "KV/Put", rpc_pb2.PutRequest(key=b"k0", value=value))
    puts = [
        {"request_put": {"key": b"k%d" % n, "value": value}} for n in range(txn_size)
    ]
    return call(server, "KV/Txn", rpc_pb2.TxnRequest(success=puts))


def run(scenario):
    async def main():
        async with AsyncServer(max_txn_ops=2000) as server:
            protocols = []
            server._grpc.clients._count_max = 1000  # these need no file descriptors
            try:
                await scenario(server, protocols)
            finally:
                for protocol in protocols:
                    protocol.connection_lost(None)

    asyncio.run(asyncio.wait_for(main(), 100))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("streams", "watchers", "txn_size", "value_bytes", "writes", "prev_kv"),
    [
        (1, 1, 1, 100_000, 300, False),
        (1, 3, 1, 3_000, 300, True),
        (1, 63, 1, 10_000, 20, False),
        (1, 100, 1, 100_000, 20, False),  # only because the writes wait
        (2, 300, 1, 100, 10, False),
        (1, 40, 1100, 0, 5, False),
        (300, 1, 1, 100, 200, False),
    ],
)
def test_burst_of_writes_produces_one_watch_response_per_revision(
    streams, watchers, txn_size, value_bytes, writes, prev_kv
):
    async def scenario(server, protocols):
        watch, total = server._driver.engine.watch, streams * watchers
        sent = server._calls["/etcdserverpb.Watch/Watch"]._counters
        protocols += [
            connect(server, watchers, range_end=b"l", prev_kv=prev_kv)
            for _ in range(streams)
        ]
        await until(lambda: sent.sent == total)
        await asyncio.gather(
            *(write(server, txn_size, value_bytes) for _ in range(writes))
        )
        await until(
            lambda: watch.statistics().events_total == total * writes * txn_size
        )
        await until(lambda: not server._driver.watch_turns.sendable)
        assert sent.sent - total == total * writes

    run(scenario)


def test_watchers_that_overflow_the_outbox_become_victims_and_then_recover():
    async def scenario(server, protocols):
        watch, most = server._driver.engine.watch, []
        protocols.append(connect(server, 130))
        await until(lambda: watch.statistics().synced_count == 130)

        def notify(revision, events):
            watch.notify(revision, events)
            most.append(watch.statistics().victim_count)

        server._driver.engine.store.on_changes = notify
        await write(server)
        await until(lambda: watch.statistics().events_total == 130)
        assert (most, watch.statistics().victim_count) == ([2], 0)

    run(scenario)


def test_client_with_a_full_window_does_not_delay_writes():
    async def scenario(server, protocols):
        watch = server._driver.engine.watch
        protocols.append(connect(server, 1, window=100))
        await until(lambda: watch.statistics().synced_count)
        await asyncio.gather(*(write(server, 1, 10_000) for _ in range(200)))
        assert watch.statistics().victim_count == 1

    run(scenario)


@pytest.mark.extended
@pytest.mark.parametrize("key_count", [1000, 1200], ids=["one step", "several"])
def test_put_does_not_wait_until_a_stream_has_sent_a_large_delete(key_count):
    async def scenario(server, protocols):
        sent = server._calls["/etcdserverpb.Watch/Watch"]._counters
        await write(server, key_count)
        protocols.append(connect(server, 300, range_end=b"l", prev_kv=True))
        await until(lambda: sent.sent == 300)
        delete = rpc_pb2.DeleteRangeRequest(key=b"k", range_end=b"l")
        await call(server, "KV/DeleteRange", delete)
        for _ in range(3):
            before = sent.sent
            await call(server, "KV/Put", rpc_pb2.PutRequest(key=b"unwatched"))
            assert sent.sent - before <= 16
        assert server._driver.watch_turns.is_behind

    run(scenario)


def test_watch_stream_that_stays_behind_does_not_keep_slowing_a_large_txn():
    async def iterations_of_a_long_write(server):
        puts = [{"request_put": {"key": b"other%d" % n}} for n in range(100)]
        with small_steps(5):
            writing = asyncio.ensure_future(
                call(server, "KV/Txn", rpc_pb2.TxnRequest(success=puts))
            )
            await until(lambda: server._driver.engine.is_applying)
            count = 0
            while server._driver.engine.is_applying:
                count += 1
                await asyncio.sleep(0)
            await writing
        return count

    async def scenario(server, protocols):
        sent = server._calls["/etcdserverpb.Watch/Watch"]._counters
        protocols.append(connect(server, 300, range_end=b"l", prev_kv=True))
        await until(lambda: sent.sent == 300)
        before = await iterations_of_a_long_write(server)
        await write(server, 1000)
        assert await iterations_of_a_long_write(server) < 1.5 * before
        assert server._driver.watch_turns.is_behind

    run(scenario)


def test_one_event_loop_iteration_sends_a_bounded_number_of_watch_responses():
    async def scenario(server, protocols):
        sent = server._calls["/etcdserverpb.Watch/Watch"]._counters
        protocols += [connect(server, 1) for _ in range(1000)]
        await until(lambda: sent.sent == 1000)
        writing = asyncio.gather(*(write(server) for _ in range(30)))
        while (before := sent.sent) < 31_000:
            await asyncio.sleep(0)
            assert sent.sent - before < 9_000
        await writing

    run(scenario)


@pytest.mark.extended
@pytest.mark.parametrize("starts", [[2], [60, 2, 30, 90]])
def test_unsynced_watchers_catch_up_under_heavy_txn_load(starts):
    async def keep_writing(server):
        while True:
            await write(server, 128)

    async def scenario(server, protocols):
        watch = server._driver.engine.watch
        writers = [asyncio.create_task(keep_writing(server)) for _ in range(64)]
        await until(lambda: watch.current_revision > 100)
        protocols += [connect(server, 1, start_revision=each) for each in starts]
        while watch.statistics().synced_count < len(starts):
            assert watch.current_revision < 400
            await asyncio.sleep(0)
        for writer in writers:
            writer.cancel()

    run(scenario)
