"""`Peer`: one other member, and all connections to it."""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from functools import partial
from typing import Final

from miniet.clock import monotonic
from miniet.peer import AppendWriter, MessageWriter, StreamKind
from miniet.raft import Message, MessageType
from miniet.server.peers.activity import Activity
from miniet.server.peers.client import request
from miniet.server.peers.context import Context, Urls
from miniet.server.peers.incoming import IncomingStream
from miniet.server.peers.outgoing import OutgoingStream
from miniet.server.peers.pool import ConnectionPool
from miniet.server.peers.posts import Posts
from miniet.server.rpc.statistics import PeerStatistics

_WRITERS: Final[Mapping[StreamKind, type[AppendWriter] | type[MessageWriter]]] = {
    StreamKind.APPEND: AppendWriter,
    StreamKind.MESSAGE: MessageWriter,
}


class Peer:
    """Sends to a peer on the best open connection, and receives its messages.

    ::

        APP         stream of APP messages ──► stream of all others ──► post
        all others                             stream of all others ──► post
    """

    def __init__(
        self, context: Context, member_id: int, peer_urls: tuple[str, ...]
    ) -> None:
        self._context = context
        self._member_id = member_id
        self.urls = Urls(peer_urls)
        self.activity = Activity(member_id)
        self.pool = ConnectionPool(context.tls)
        self._posts = Posts(context, member_id, self.urls, self.activity)
        self._outgoing: dict[StreamKind, OutgoingStream] = {}
        self._incoming = [
            IncomingStream(context, member_id, kind, self.urls, self.activity)
            for kind in StreamKind
        ]
        self._tasks: list[asyncio.Task[None]] = []
        self._round_trip_s: float | None = None
        self._failures_total = 0
        # Bytes of closed outgoing streams, received POST messages, and snapshot
        # databases. The other streams and the sent POST messages have their own
        # counters.
        self._sent_bytes = self._received_bytes = 0
        self._snapshots_sent_total = self._snapshots_failed_total = 0
        self._snapshots_received_total = 0

    def start(self) -> None:
        """Open the incoming streams from the peer, on the running event loop."""
        loop = asyncio.get_running_loop()
        self._tasks += (loop.create_task(each.run()) for each in self._incoming)

    def close(self) -> None:
        """Close all connections to the peer."""
        for task in self._tasks:
            task.cancel()
        self._posts.close()
        self.pool.close()
        self.end_streams()

    def end_streams(self) -> None:
        """End the outgoing streams; messages are posted until the peer reopens them."""
        while self._outgoing:
            self._outgoing.popitem()[1].close()

    def send(self, message: Message) -> bool:
        """Queue a message; return False if it was dropped by a full queue."""
        stream = self._outgoing.get(StreamKind.MESSAGE)
        if message.type == MessageType.APP:
            stream = self._outgoing.get(StreamKind.APPEND, stream)
        is_queued = (stream or self._posts).send(message)
        self._failures_total += not is_queued
        return is_queued

    def open_stream(self, kind: StreamKind) -> AsyncGenerator[bytes]:
        """Open an outgoing stream, replacing any earlier one; return its body."""
        stream = OutgoingStream(_WRITERS[kind](), partial(self._lost, kind))
        earlier = self._outgoing.get(kind)
        if earlier is not None:
            earlier.close()
        self._outgoing[kind] = stream
        self.activity.succeeded()
        return stream.frames()

    def _lost(self, kind: StreamKind, stream: OutgoingStream) -> None:
        """Handle the end of an outgoing stream, whose queued messages are lost."""
        self._sent_bytes += stream.sent_bytes
        if self._outgoing.get(kind) is stream:
            del self._outgoing[kind]
            self.activity.failed("the peer closed a raft stream")
        if stream.queued_count:
            self._failures_total += stream.queued_count
            self._context.member.report_unreachable(self._member_id)

    def count_sent_snapshot(self, size_bytes: int, *, is_sent: bool) -> None:
        """Count a successful or failed attempt to send the peer a database."""
        self._snapshots_sent_total += is_sent
        self._snapshots_failed_total += not is_sent
        self._sent_bytes += size_bytes if is_sent else 0

    def count_received_message(self, size_bytes: int) -> None:
        """Count a message that the peer has posted; streams count their own bytes."""
        self._received_bytes += size_bytes

    def count_received_snapshot(self, size_bytes: int) -> None:
        """Count a database that the member has sent."""
        self._snapshots_received_total += 1
        self._received_bytes += size_bytes

    def beat(self) -> None:
        """Send link heartbeats and close dead streams; call this every 5/3 s."""
        for stream in self._outgoing.values():
            stream.beat()
        for incoming in self._incoming:
            incoming.beat()

    async def probe(self) -> None:
        """Measure the round-trip time to the peer."""
        begun_s = monotonic()
        try:
            await request(
                self.urls.current, self._context.tls(), "GET", "/raft/probing", {}
            )
        except OSError:
            self._round_trip_s = None
        else:
            self._round_trip_s = monotonic() - begun_s

    def is_silent(self) -> bool:
        """Return whether the peer failed to respond to the last probe."""
        return self._round_trip_s is None

    def statistics(self) -> PeerStatistics:
        """Return the counts of queued, sent and received data for this peer."""
        streams = self._outgoing.values()
        return PeerStatistics(
            member_id=self._member_id,
            active_since_s=self.activity.since_s,
            lost_total=self.activity.lost_total,
            queued_count=self._posts.queued_count
            + sum(stream.queued_count for stream in streams),
            sent_bytes_total=self._sent_bytes
            + self._posts.sent_bytes
            + sum(stream.sent_bytes for stream in streams),
            received_bytes_total=self._received_bytes
            + sum(each.received_bytes for each in self._incoming),
            failures_total=self._failures_total + self._posts.failures_total,
            round_trip_s=self._round_trip_s,
            snapshots_sent_total=self._snapshots_sent_total,
            snapshots_failed_total=self._snapshots_failed_total,
            snapshots_received_total=self._snapshots_received_total,
        )
