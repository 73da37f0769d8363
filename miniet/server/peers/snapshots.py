"""Send and receive the snapshot databases for members that are too far behind.

Files are read and written on a thread, 1 MiB at a time.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from tempfile import mkstemp
from typing import Any, Final

from miniet.peer import SnapshotHead, encode_framed
from miniet.raft import Message
from miniet.server.member.ports import SnapshotSource
from miniet.server.peers.client import AnswerError, connect
from miniet.server.peers.context import Context
from miniet.server.peers.posts import ACCEPTED
from miniet.server.rpc.workers import in_thread

_PIECE_BYTES: Final = 1024 * 1024
SILENCE_S_MAX: Final = 30.0
"""Interval at which a snapshot transfer is checked, and aborted if the peer is
unresponsive."""
PAUSE_S_MAX: Final = 5.0
"""Longest wait for more data from a peer that is sending a database, as in etcd."""


async def send_database(
    context: Context, url: str, message: Message, database: SnapshotSource
) -> None:
    """Post a SNAP message with its database; return when the member has both.

    Raises:
        OSError: the member is unreachable or rejects the snapshot. Another snapshot may
            be sent later.
    """
    head = encode_framed(message)
    headers = context.identity.request_headers() | {
        "Content-Type": "application/octet-stream",
        "Content-Length": str(len(head) + database.size_bytes),
        "Connection": "close",
    }
    chunks = database.chunks()
    exchange = await connect(url, context.tls(), lambda head: len)
    try:
        exchange.send_head("POST", "/raft/snapshot", headers)
        await exchange.send(head)
        while piece := await in_thread(partial(_next_piece, chunks)):
            await exchange.send(piece)
        answer = await exchange.head
        if answer.status != ACCEPTED:
            raise AnswerError(
                f"the snapshot was rejected with HTTP status {answer.status}"
            )
    finally:
        exchange.close()


async def unless_silent(
    sending: Coroutine[Any, Any, None], is_silent: Callable[[], bool]
) -> None:
    """Run a snapshot transfer, and abort it if the peer stops responding.

    The raft log is not truncated during a transfer. So a peer that has stopped must not
    stall the transfer forever, as it can in etcd.

    Args:
        is_silent: returns whether the peer failed to respond to the last probe.

    Raises:
        OSError: the peer is unresponsive, or `sending` failed.
    """
    task = asyncio.get_running_loop().create_task(sending)
    try:
        while not task.done():
            await asyncio.wait((task,), timeout=SILENCE_S_MAX)
            if not task.done() and is_silent():
                raise TimeoutError("the member has stopped")
        task.result()
    finally:
        task.cancel()
        await asyncio.wait((task,))


def _next_piece(chunks: Iterator[bytes]) -> bytes:
    piece = bytearray()
    for chunk in chunks:
        piece += chunk
        if len(piece) >= _PIECE_BYTES:
            break
    return bytes(piece)


async def read_message(body: AsyncIterator[bytes]) -> tuple[Message, bytes]:
    """Read the raft message at the beginning of a snapshot request's body.

    Returns:
        The message, and the first bytes of the database, which were read along with it.
    Raises:
        ValueError: the body does not begin with a message.
        TimeoutError: the member pauses for more than 5 s.
    """
    head = SnapshotHead()
    while data := await _next_data(body):
        message = head.receive(data)
        if message is not None:
            return message, head.take_rest()
    raise ValueError("unexpected EOF")


async def save_database(
    directory: Path, begin: bytes, body: AsyncIterator[bytes]
) -> Path:
    """Write an incoming database to a new file, without fsync; return its path.

    Each transfer has its own file, because a leader may send two snapshots
    concurrently. After a crash, the backend removes the file along with its own
    unfinished copies.

    Args:
        begin: the first bytes of the database; `body` has the rest.

    Raises:
        OSError: the disk is full, or the sender pauses for more than 5 s. The file is
            removed, as it is if the caller is cancelled.
    """
    descriptor, name = mkstemp(prefix="db.tmp.", dir=directory)
    try:
        with os.fdopen(descriptor, "wb") as file:
            await in_thread(partial(file.write, begin))
            while data := await _next_data(body):
                await in_thread(partial(file.write, data))
    except BaseException:
        os.unlink(name)
        raise
    return Path(name)


async def _next_data(body: AsyncIterator[bytes]) -> bytes:
    """Return the next data of a body; empty at its end."""
    async with asyncio.timeout(PAUSE_S_MAX):
        return await anext(body, b"")
