"""A failed snapshot transfer over a socket is reported, and can be repeated.

Each fault is a context manager that yields the database to send.
"""

import asyncio
import errno
from contextlib import contextmanager, suppress
from unittest.mock import patch

import pytest

from miniet.raft import Message, MessageType, Snapshot
from miniet.server.peers import snapshots
from miniet.server.peers.peer import Peer
from tests.support.raft_member import wait_until
from tests.unit.server.peers.listeners import Database, pair

CHUNKS = [bytes(1 << 20), b"second piece"]
MESSAGE = Message(MessageType.SNAP, 2, 1, 5, snapshot=Snapshot(9, 5, data=b"{}"))


@contextmanager
def sender_cannot_read_its_database(sender, receiver):
    yield Database(CHUNKS, OSError(errno.EIO, "disk error"))


@contextmanager
def sender_stalls(sender, receiver):
    database = Database(CHUNKS)
    database.size_bytes += 1
    with patch.object(snapshots, "PAUSE_S_MAX", 0.02):
        yield database


@contextmanager
def receiver_is_not_a_member(sender, receiver):
    sender.network.set_members({})
    yield Database(CHUNKS)
    sender.network.set_members({2: (receiver.url,)})


@contextmanager
def receiver_has_a_full_disk(sender, receiver):
    async def fail(message, path):
        path.unlink()
        raise OSError(errno.ENOSPC, "disk full")

    with patch.object(receiver, "receive_snapshot", fail):
        yield Database(CHUNKS)


@contextmanager
def receiver_stops_responding(sender, receiver):
    hangs, resumes = asyncio.Event(), asyncio.Event()

    async def hang(message, path):
        path.unlink()
        hangs.set()
        await resumes.wait()

    with (
        patch.object(receiver, "receive_snapshot", hang),
        patch.object(snapshots, "SILENCE_S_MAX", 0.002),
        patch.object(Peer, "is_silent", lambda _: hangs.is_set()),
    ):
        yield Database(CHUNKS)
    resumes.set()


async def _require(condition, problem):
    with suppress(TimeoutError):
        await wait_until(condition)
    assert condition(), problem


async def _send(sender, database, expected):
    sender.reports.clear()
    sender.network.send_snapshot(MESSAGE, database)
    await _require(
        lambda: database.closed_count,
        "The sender never closes the database's read transaction.",
    )
    assert sender.reports, (
        f"The sender ends the transfer without reporting its {expected} to raft. The "
        "leader would never send this member another snapshot, nor truncate its log."
    )
    found = ["success" if is_sent else "failure" for _, is_sent in sender.reports]
    assert found == [expected], f"The sender reports {found}, not one {expected}."
    assert not sender.network.statistics().snapshots_sending_count, (
        "The transfer has ended, but still counts as running."
    )


@pytest.mark.parametrize(
    "fault",
    [
        sender_cannot_read_its_database,
        sender_stalls,
        receiver_is_not_a_member,
        receiver_has_a_full_disk,
        receiver_stops_responding,
    ],
)
def test_failed_snapshot_transfer_is_reported_and_can_be_repeated(fault, tmp_path):
    story = [f"A snapshot transfer fails: the {fault.__name__.replace('_', ' ')}."]

    async def main():
        async with pair(tmp_path) as (sender, receiver):
            with fault(sender, receiver) as database:
                await _send(sender, database, "failure")
            story.append("The fault ends, and a smaller database is sent.")
            await _send(sender, Database([b"new"]), "success")
            found = [path.read_bytes() for _, path in receiver.snapshots]
            assert found == [b"new"], f"The receiver gets other data: {found!r:.60}"
            await _require(
                lambda: len([*(tmp_path / "two").iterdir()]) == 1,
                "The receiver keeps the file of the failed transfer.",
            )

    try:
        asyncio.run(main())
    except AssertionError as error:
        story.append(str(error).partition("\n")[0])
    else:
        return
    pytest.fail("\n".join(story), pytrace=False)
