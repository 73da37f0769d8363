"""`PeerNetwork`: tracks the peers, and routes each message to a connection."""

import asyncio
from asyncio.tasks import sleep
from collections.abc import (
    AsyncGenerator,
    Callable,
    Coroutine,
    Iterable,
    Mapping,
    Sequence,
)
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from miniet.common.terminal import get_logger
from miniet.peer import Identity, StreamKind
from miniet.raft import Message
from miniet.server.member.ports import NO_HEADERS, Answer, Member, SnapshotSource
from miniet.server.peers.activity import Activity
from miniet.server.peers.context import Context, Urls
from miniet.server.peers.pages import PeerPages
from miniet.server.peers.peer import Peer
from miniet.server.peers.posts import Posts
from miniet.server.peers.snapshots import send_database, unless_silent
from miniet.server.peers.tls import PeerTls
from miniet.server.rpc.statistics import NetworkStatistics
from miniet.server.transport.http_protocol import HttpProtocol
from miniet.server.transport.listening import Listening
from miniet.server.transport.port import Port

logger = get_logger(__name__)

BEAT_S: Final = 5 / 3
"""Interval between link heartbeats; an etcd 3.4 peer times out after 5 s without
data."""
_PROBE_S: Final = 4.0
_STOP_GRACE_S: Final = 0.2
_STRANGERS_MAX: Final = 32


class PeerNetwork:
    """Implements `ports.Network` over sockets; see the package docstring.

    Args:
        identity: this member's identity.
        snap_dir: directory for received databases.
        tls: certificates for https URLs; None: there are none.
    """

    def __init__(
        self,
        identity: Identity,
        member: Member,
        snap_dir: Path,
        tls: PeerTls | None = None,
    ) -> None:
        self._context = Context(
            identity=identity,
            member=member,
            tls=(lambda: None) if tls is None else tls.client_context,
        )
        self._peers: dict[int, Peer] = {}
        # The most recent senders that are not known members, by ID.
        self._strangers: dict[int, Posts] = {}
        self._pages = PeerPages(self._context, self, snap_dir)
        self._port = Port(None if tls is None else tls.server)
        self._tasks: set[asyncio.Task[None]] = set()
        self._snapshots: set[asyncio.Task[None]] = set()
        self._is_running = False

    # ---- start and stop

    def take(self, listening: Iterable[Listening]) -> None:
        """Take over listening sockets; new connections wait until `start`."""
        self._port.take(listening)

    def start(self) -> None:
        """Begin to serve and to dial the other members, on the running event loop."""
        self._is_running = True
        routes = self._pages.routes()
        self._port.start(lambda clients: HttpProtocol(clients, routes))
        for peer in self._peers.values():
            peer.start()
        self._spawn(self._tasks, self._every(BEAT_S, self._beat))
        self._spawn(self._tasks, self._every(_PROBE_S, self._probe))

    async def stop(self) -> None:
        """Close all connections, dropping any queued messages."""
        self._is_running = False
        tasks = [*self._tasks, *self._snapshots]
        for task in tasks:
            task.cancel()
        for peer in self._peers.values():
            peer.close()
        for stranger in self._strangers.values():
            stranger.close()
        self._peers.clear()
        self._strangers.clear()
        # Stop the port before waiting for the tasks, or a peer that reconnects would be
        # rejected as unknown.
        await self._port.stop(_STOP_GRACE_S)
        await asyncio.gather(*tasks, return_exceptions=True)

    def _spawn(
        self, tasks: set[asyncio.Task[None]], work: Coroutine[Any, Any, None]
    ) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    # ---- called by the driver

    def send(self, messages: Sequence[Message]) -> None:
        """Queue raft messages; see `ports.Network`."""
        for message in messages:
            receiver: Peer | Posts | None = self._peers.get(message.to)
            if receiver is None:
                receiver = self._strangers.get(message.to)
            if receiver is None:
                logger.debug(
                    "dropped a message for an unknown member peer=%x", message.to
                )
            elif not receiver.send(message):
                logger.debug(
                    "dropped a message: send queue is full peer=%x", message.to
                )
                # Defer the report, because raft may be in the middle of an iteration of
                # the raft loop.
                report = self._context.member.report_unreachable
                asyncio.get_running_loop().call_soon(report, message.to)

    def send_snapshot(self, message: Message, database: SnapshotSource) -> None:
        """Post a SNAP message with its database; see `ports.Network`."""
        sending = self._spawn(self._snapshots, self._send_snapshot(message, database))
        # Close in a callback, because a task that is cancelled before it starts runs
        # none of its code.
        sending.add_done_callback(lambda _: database.close())

    async def _send_snapshot(self, message: Message, database: SnapshotSource) -> None:
        member, peer = self._context.member, self._peers.get(message.to)
        is_sent = False
        try:
            if peer is None:
                raise ConnectionError(
                    "the snapshot's recipient is not a cluster member"
                )
            url = peer.urls.current
            logger.info(
                "sending snapshot peer=%x bytes=%d", message.to, database.size_bytes
            )
            sending = send_database(self._context, url, message, database)
            await unless_silent(sending, peer.is_silent)
            is_sent = True
            peer.activity.succeeded()
        except OSError as error:
            logger.warning(
                "failed to send snapshot peer=%x error=%s", message.to, error
            )
            if peer is not None:
                peer.urls.failed(url)
                peer.activity.failed(error)
            member.report_unreachable(message.to)
        if peer is not None:
            peer.count_sent_snapshot(database.size_bytes, is_sent=is_sent)
        member.report_snapshot(message.to, is_sent)

    def set_members(self, peers: Mapping[int, tuple[str, ...]]) -> None:
        """Connect to these members, and to no others; see `ports.Network`."""
        for member_id, peer in list(self._peers.items()):
            if peers.get(member_id) != peer.urls.all:
                peer.close()
                del self._peers[member_id]
        for member_id in peers.keys() - self._peers.keys():
            peer = Peer(self._context, member_id, peers[member_id])
            self._peers[member_id] = peer
            stranger = self._strangers.pop(member_id, None)
            if stranger is not None:
                stranger.close()
            if self._is_running:
                peer.start()

    def announce(self, follows: str, member_ids: Iterable[int]) -> None:
        """Change the header that names the followed release; see `ports.Network`."""
        self._context.identity = replace(self._context.identity, follows=follows)
        for member_id in self._peers.keys() & member_ids:
            self._peers[member_id].end_streams()

    def active_since_s(self, member_id: int) -> float | None:
        """Return the monotonic time at which a member connected, or None."""
        peer = self._peers.get(member_id)
        return None if peer is None else peer.activity.since_s

    async def fetch(
        self,
        member_id: int,
        method: str,
        path: str,
        body: bytes = b"",
        headers: Mapping[str, str] = NO_HEADERS,
    ) -> Answer:
        """Send one request to a member; see `ports.Network`."""
        peer = self._peers.get(member_id)
        failure = OSError(f"member {member_id:x} has no peer URL")
        own = {"X-Etcd-Cluster-ID": f"{self._context.identity.cluster_id:x}"}
        if peer is None:
            raise failure
        for url in peer.urls.all:
            try:
                head, answer = await peer.pool.request(
                    url, method, path, own | dict(headers), body
                )
            except OSError as error:
                failure = error
            else:
                return head.status, answer
        raise failure

    def statistics(self) -> NetworkStatistics:
        """Return the counts of queued and sent data for each peer."""
        return NetworkStatistics(
            peers=[peer.statistics() for peer in self._peers.values()],
            snapshots_sending_count=len(self._snapshots),
        )

    # ---- called by the peer port's handlers

    def is_known(self, member_id: int) -> bool:
        """Return whether `member_id` is a known peer."""
        return member_id in self._peers

    def open_stream(self, member_id: int, kind: StreamKind) -> AsyncGenerator[bytes]:
        """Open a stream to a peer, and return it as an HTTP response body."""
        return self._peers[member_id].open_stream(kind)

    def count_message(self, member_id: int, size_bytes: int) -> None:
        """Count a message that a peer has posted; ignore unknown senders."""
        peer = self._peers.get(member_id)
        if peer is not None:
            peer.count_received_message(size_bytes)

    def count_snapshot(self, member_id: int, size_bytes: int) -> None:
        """Count a database that a peer has sent; ignore unknown senders."""
        peer = self._peers.get(member_id)
        if peer is not None:
            peer.count_received_snapshot(size_bytes)

    def meet(self, member_id: int, peer_urls: tuple[str, ...]) -> None:
        """Record the URLs of an unknown sender, so that it can get responses."""
        known = self._strangers.pop(member_id, None)
        if known is None:
            activity = Activity(member_id)
            known = Posts(self._context, member_id, Urls(peer_urls), activity)
        self._strangers[member_id] = known
        if len(self._strangers) > _STRANGERS_MAX:
            self._strangers.pop(next(iter(self._strangers))).close()

    # ---- periodic work

    async def _every(self, period_s: float, step: Callable[[], None]) -> None:
        while True:
            await sleep(period_s)
            step()

    def _beat(self) -> None:
        for peer in self._peers.values():
            peer.beat()

    def _probe(self) -> None:
        for peer in self._peers.values():
            self._spawn(self._tasks, peer.probe())
            peer.pool.close_unused()
