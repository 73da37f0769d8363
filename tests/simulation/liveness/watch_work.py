"""Watch delivery that must keep up with bursts of writes."""

import asyncio
from contextlib import suppress

from miniet.pb import rpc_pb2
from miniet.watch import STREAM_WATCH_ID
from tests.simulation.calls import KV
from tests.simulation.network import RefusedError
from tests.simulation.run import cancelled

_WATCH = "/etcdserverpb.Watch/Watch"
_ALWAYS_READING = 0
"""A window without a limit."""


def _txn(prefix, size):
    keys = (prefix + b"%d" % number for number in range(size))
    return rpc_pb2.TxnRequest(success=[{"request_put": {"key": key}} for key in keys])


async def _receive(stream):
    return rpc_pb2.WatchResponse.FromString(await stream.responses.get())


async def burst(connection, random):
    """A client that always has room gets one response per revision; return the bugs."""
    watcher_count, txn_size, write_count = random.choice(
        ((3, 4, 60), (50, 1, 20), (150, 1, 6), (150, 3, 3))
    )
    stream = await connection.open(_WATCH, _ALWAYS_READING)
    create = rpc_pb2.WatchCreateRequest(key=b"burst/", range_end=b"burst0")
    try:
        for _ in range(watcher_count):
            stream.send(rpc_pb2.WatchRequest(create_request=create))
            await _receive(stream)
        txn = _txn(b"burst/", txn_size)
        await asyncio.gather(
            *(connection.call(f"{KV}/Txn", txn) for _ in range(write_count))
        )
        for _ in range(watcher_count * write_count):
            if len((await _receive(stream)).events) != txn_size:
                return ["a client that keeps up got merged responses"]
    finally:
        stream.close()
    return []


async def overtake(connection):
    """Watchers at different revisions become synced while txns keep the server busy."""
    txn, revisions = _txn(b"heavy/", 8), []

    async def write():
        while True:
            with suppress(RefusedError):
                response = await connection.call(f"{KV}/Txn", txn)
                revisions.append(
                    rpc_pb2.TxnResponse.FromString(response).header.revision
                )
                if len(revisions) == 24:
                    has_history.set()

    async def ask_for_progress():
        while True:
            stream.send(rpc_pb2.WatchRequest(progress_request={}))
            await asyncio.sleep(0.1)

    has_history = asyncio.Event()
    stream = await connection.open(_WATCH, _ALWAYS_READING)
    tasks = [asyncio.create_task(write()) for _ in range(16)]
    try:
        await has_history.wait()
        for revision in revisions[:24:6]:
            create = rpc_pb2.WatchCreateRequest(key=b"heavy/0", start_revision=revision)
            stream.send(rpc_pb2.WatchRequest(create_request=create))
        tasks.append(asyncio.create_task(ask_for_progress()))
        while (await _receive(stream)).watch_id != STREAM_WATCH_ID:
            pass
    finally:
        for task in tasks:
            await cancelled(task)
        stream.close()
