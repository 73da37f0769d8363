"""Databases for members that are too far behind: send one, and save one that arrives.

Files are read and written on a thread, 1 MiB at a time.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from tempfile import mkstemp
from typing import Any, Final

from miniet.peer import SnapshotHead, encode_snapshot_head
from miniet.raft import Message
from miniet.server.member.ports import SnapshotSource
from miniet.server.peers.client import AnswerError, connect
from miniet.server.peers.context import Context
from miniet.server.peers.posts import ACCEPTED
from miniet.server.rpc.workers import in_thread

_PIECE_BYTES: Final = 1024 * 1024
SILENCE_S_MAX: Final = 30.0
"""A member that does not answer after this time does not get the database."""
PAUSE_S_MAX: Final = 5.0
"""Longest pause of a member that sends a database, as in etcd."""


async def send_database(
    context: Context, url: str, message: Message, database: SnapshotSource
) -> None:
    """Post a SNAP message with its database; return when the member has both.

    Raises:
        OSError: the member cannot be reached or refuses; it may be sent another one.
    """
    head = encode_snapshot_head(message)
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
    """Send a database, but give up a member that has stopped meanwhile.

    While a database is being sent, the raft log drops no entries. So a member that has
    stopped must not hold up the sending for ever, as it does in etcd.

    Args:
        is_silent: whether the member has not answered the last probe.
    Raises:
        OSError: the member is silent, or what `sending` raises.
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
    """Read the message at the beginning of a snapshot.

    Returns:
        The message, and the bytes of the database that came with it.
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
    """Write a database that arrives to a new file, not synced; return its path.

    Each arrival has its own file, because a leader may send a snapshot twice at once.
    After a crash the backend removes the file with its own unfinished copies.

    Args:
        begin: the first bytes of the database; `body` has the rest.
    Raises:
        OSError: the disk is full, or the member pauses for more than 5 s; nothing is
            left of the file. The same if the caller is cancelled.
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
