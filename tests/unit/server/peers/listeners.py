"""Members that note what they hear, connected over real sockets."""

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

from miniet.raft import Message
from miniet.server.peers.tls import PeerTls
from tests.support.raft_member import RaftMember

CLUSTER_ID = 0xC1


class Listener(RaftMember):
    """Notes messages and reports instead of giving them to raft."""

    def __init__(self, snap_dir: Path, scheme: str = "http") -> None:
        super().__init__(snap_dir, scheme)
        self.messages: list[Message] = []
        self.unreachable: list[int] = []
        self.reports: list[tuple[int, bool]] = []
        self.error: Exception | None = None
        """What `step` raises after it has noted a message."""

    def step(self, message: Message) -> None:
        self.messages.append(message)
        if self.error is not None:
            raise self.error

    def report_unreachable(self, member_id: int) -> None:
        self.unreachable.append(member_id)

    def report_snapshot(self, member_id: int, succeeded: bool) -> None:
        self.reports.append((member_id, succeeded))


@asynccontextmanager
async def pair(
    directory: Path, tls: PeerTls | None = None
) -> AsyncGenerator[tuple[Listener, Listener]]:
    """Connect members 1 and 2; each has a directory for snapshots."""
    scheme = "http" if tls is None else "https"
    members = []
    for name in ("one", "two"):
        directory.joinpath(name).mkdir()
        members.append(Listener(directory / name, scheme))
    one, two = members
    one.join(1, CLUSTER_ID, {2: (two.url,)}, tls=tls)
    two.join(2, CLUSTER_ID, {1: (one.url,)}, tls=tls)
    async with one, two:
        yield one, two


class Database:
    """A database to send; it may fail, or stop, after some chunks."""

    def __init__(self, chunks: list[bytes], error: OSError | None = None) -> None:
        self._chunks = chunks
        self._error = error
        self.closed_count = 0
        self.size_bytes = sum(map(len, chunks)) + (error is not None)

    def chunks(self) -> Iterator[bytes]:
        yield from self._chunks
        if self._error is not None:
            raise self._error

    def close(self) -> None:
        self.closed_count += 1


async def talk(url: str, data: bytes) -> bytes:
    """Send bytes to a peer URL; return all that comes until the end."""
    host, _, port = url.rpartition("/")[2].partition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(data)
        async with asyncio.timeout(10):
            return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()
