"""Watch delivery must keep up with bursts of writes, and must not stop other writes."""

import asyncio
from contextlib import asynccontextmanager, suppress

from miniet.pb import rpc_pb2
from miniet.watch.messages import STREAM_WATCH_ID
from tests.simulation.calls import KV
from tests.simulation.network import RefusedError
from tests.simulation.run import cancelled
from tests.support.small_steps import small_steps

_WATCH = "/etcdserverpb.Watch/Watch"
_ALWAYS_READING = 0
"""A window without a limit."""
_HISTORY_TXNS = 64
_BYSTANDER_PUTS = 5
_SHARE_MIN = 0.5
_WAIT_RATIO_MAX = 3
"""The bystander's longest wait, relative to the longest when it is alone."""


def _txn(prefix, size):
    keys = (prefix + b"%d" % number for number in range(size))
    return rpc_pb2.TxnRequest(success=[{"request_put": {"key": key}} for key in keys])


async def _receive(stream):
    return rpc_pb2.WatchResponse.FromString(await stream.responses.get())


async def burst(connection, random):
    """A client that always has room gets one response per revision; return the bugs."""
    # Writes wait only briefly, so no response may take more than a step.
    watcher_count, txn_size, write_count = random.choice(
        ((3, 2, 60), (50, 1, 20), (150, 1, 6), (150, 2, 3))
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
    """Watchers at different revisions overtake txns without end; return the bugs."""
    txn, revisions = _txn(b"heavy/", 8), []

    async def write():
        while True:
            with suppress(RefusedError):
                response = await connection.call(f"{KV}/Txn", txn)
                revisions.append(
                    rpc_pb2.TxnResponse.FromString(response).header.revision
                )
                if len(revisions) == _HISTORY_TXNS:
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
        for revision in revisions[: _HISTORY_TXNS : _HISTORY_TXNS // 4]:
            create = rpc_pb2.WatchCreateRequest(key=b"heavy/0", start_revision=revision)
            stream.send(rpc_pb2.WatchRequest(create_request=create))
        tasks.append(asyncio.create_task(ask_for_progress()))
        while (await _receive(stream)).watch_id != STREAM_WATCH_ID:
            pass
    finally:
        for task in tasks:
            await cancelled(task)
        stream.close()
    if len(revisions) > 3 * _HISTORY_TXNS:
        return ["writes were nearly as fast as the catch-up"]
    return []


async def stand_by(connection, random):
    """A writer of an unwatched key goes on beside costly watchers; return the bugs."""
    alone_s, bugs = await _put_waits_s(connection), []
    for disturbance in (_large_delete, _reconnecting_watcher):
        # With these steps, the streams have work for seconds of simulated time.
        with small_steps(5, 0.002):
            async with disturbance(connection, random) as name:
                waits_s = await _put_waits_s(connection)
        share = sum(alone_s) / sum(waits_s)
        if share < _SHARE_MIN or max(waits_s) > _WAIT_RATIO_MAX * max(alone_s):
            bugs.append(f"a bystander's puts waited for {name}")
    return bugs


async def _put_waits_s(connection):
    now, waits_s = asyncio.get_running_loop().time, []
    for _ in range(_BYSTANDER_PUTS):
        begun_s = now()
        with suppress(RefusedError):
            await connection.call(f"{KV}/Put", rpc_pb2.PutRequest(key=b"unwatched"))
        waits_s.append(now() - begun_s)
    return waits_s


@asynccontextmanager
async def _large_delete(connection, random):
    keys = {"key": b"large/", "range_end": b"large0"}
    await connection.call(f"{KV}/Txn", _txn(b"large/", random.choice((20, 40))))
    stream = await connection.open(_WATCH, _ALWAYS_READING)
    try:
        for _ in range(random.choice((150, 300))):
            stream.send(rpc_pb2.WatchRequest(create_request=keys | {"prev_kv": True}))
            await _receive(stream)
        await connection.call(f"{KV}/DeleteRange", rpc_pb2.DeleteRangeRequest(**keys))
        yield "the events of a large delete"
    finally:
        stream.close()


@asynccontextmanager
async def _reconnecting_watcher(connection, random):
    response = await connection.call(f"{KV}/Txn", _txn(b"again/", 40))
    create = rpc_pb2.WatchCreateRequest(
        key=b"again/",
        range_end=b"again0",
        start_revision=rpc_pb2.TxnResponse.FromString(response).header.revision,
        prev_kv=True,
    )
    watcher_count = random.choice((1, 150))

    async def reconnect():
        while True:
            stream = await connection.open(_WATCH, _ALWAYS_READING)
            try:
                for _ in range(watcher_count):
                    stream.send(rpc_pb2.WatchRequest(create_request=create))
                for _ in range(2 * watcher_count):  # created, then the history
                    await _receive(stream)
            finally:
                stream.close()

    reconnecting = asyncio.create_task(reconnect())
    try:
        yield "a watcher that reconnects"
    finally:
        await cancelled(reconnecting)
