"""`ClusterMember`: connects the driver of a member with the other members.

driver ── messages, snapshot requests, membership ──► network
driver ◄── messages, databases ─────────────────────  network
"""

import asyncio
import json
import math
from asyncio.tasks import sleep
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from itertools import chain
from pathlib import Path
from typing import Any, Final

from miniet.backend import (
    Backend,
    BoltSnapshot,
    ReadTx,
)
from miniet.backend.mapped_file import preload
from miniet.clock import monotonic
from miniet.common.terminal import get_logger
from miniet.engine.errors import NotLeaderError
from miniet.engine.request_codec import needs_v3_facts
from miniet.engine.versions import check_peer_version
from miniet.errors import DataError
from miniet.peer import PeerRules
from miniet.raft import EntryType, Message, MessageType, Snapshot
from miniet.server.errors import LostEntriesError
from miniet.server.member.driver import Driver
from miniet.server.member.followed import FollowedRelease
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.member.peer_answers import PeerAnswers
from miniet.server.member.ports import Network
from miniet.server.member.received import ReceivedDatabases
from miniet.server.rpc.workers import in_thread

logger = get_logger(__name__)

_HURRY_PAUSE_S: Final = 0.05
_HURRY_TRIES: Final = 100
_TRANSFER_POLL_S: Final = 0.01
_VERSIONS_PERIOD_S: Final = 4.0
_VERSION_TIMEOUT_S: Final = 7.0


class DatabaseSource:
    """Implements `ports.SnapshotSource`: streams a read transaction as a bbolt file."""

    def __init__(self, read_tx: ReadTx) -> None:
        self._read_tx = read_tx
        self._file = BoltSnapshot(read_tx)

    @property
    def size_bytes(self) -> int:
        """Length of the file."""
        return self._file.size_bytes

    def chunks(self) -> Iterator[bytes]:
        """Yield the bytes of the file in order."""
        return iter(self._file)

    def close(self) -> None:
        """End the read transaction."""
        self._read_tx.close()


class ClusterMember(PeerAnswers):
    """Connects the driver to the other members; implements `ports.Member`."""

    def __init__(
        self,
        driver: Driver,
        backend: Backend,
        leader_calls: LeaderCalls,
        followed: FollowedRelease | None = None,
        *,
        is_durable: bool,
    ) -> None:
        super().__init__(driver, leader_calls)
        self._backend = backend
        self._followed = followed
        self._must_drop_log = False
        self._received = ReceivedDatabases(backend, is_durable=is_durable)
        self._own_id = self._engine.config.member.member_id
        self.first_peers: Mapping[int, tuple[str, ...]] = {}
        """Peer URLs, by member ID, that a new member dials until it has applied the
        entry that adds it to the cluster. The leader sends messages over the resulting
        streams, even if the leader cannot dial the new member."""
        # `Membership.changes_total` when the network's member list was last updated.
        self._told_changes = -1
        self._was_primary = self._is_stopped = False
        self._leads_now = asyncio.Event()
        self._has_leader = asyncio.Event()
        self._checked_versions: set[str] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        # Buffers proposals during `hand_over`.
        self._kept_proposals: list[Message] | None = None

    def start(self, network: Network, *, hurries: bool) -> None:
        """Start communicating with the other members.

        Args:
            hurries: whether to shorten the first election timeout.
        """
        self._network = network
        self._leader_calls.network = network
        self._engine.quorum_checks.connections = network
        self._driver.link = self
        self._tell_members()
        self._engine.versions.expect_peers()
        self.spawn(self._run_versions())
        if hurries:
            self.spawn(self._hurry_election())

    async def hand_over(self, heartbeat_s: float) -> None:
        """As leader, transfer the leadership to the longest-connected voter.

        Source: etcd v3.6.14 server/etcdserver/server.go (Stop).
        """
        engine, driver = self._engine, self._driver
        successors = self._successors()
        if not (engine.is_leader and successors) or driver.failed or driver.was_removed:
            return
        target, term = min(successors, key=successors.__getitem__), engine.term
        try:
            engine.peers.transfer_leader(target)
        except NotLeaderError:
            return  # raft has stepped down; the engine learns that from the next Ready
        # Buffer forwarded proposals. Raft drops them during a transfer, and their
        # clients would time out.
        kept = self._kept_proposals = []
        driver.wake()
        deadline_s = monotonic() + engine.config.election_timeout_s
        while target in self._successors() and monotonic() < deadline_s:
            is_electing = engine.term > term and not engine.leader_id
            if not (is_electing or engine.raft_status().transferee):
                break
            await sleep(_TRANSFER_POLL_S)
        self._kept_proposals = None
        if engine.is_leader or not engine.leader_id:
            logger.warning("leadership transfer failed transferee=%x", target)
            return
        logger.info("leadership transfer finished leader=%x", engine.leader_id)
        for proposal in kept:
            self._step(proposal)
        # Allow time to forward these proposals, and any still in transit, to the new
        # leader.
        await sleep(heartbeat_s)

    def _successors(self) -> dict[int, float]:
        """Map each connected voter to its connect time; empty without a quorum."""
        if not self._engine.quorum_checks.has_quorum_since(math.inf):
            return {}
        return {
            voter.member_id: since_s
            for voter in self._engine.membership.voters
            if (since_s := self._network.active_since_s(voter.member_id)) is not None
        }

    async def stop(self) -> None:
        """Cancel the background tasks, and send no more snapshots."""
        self._is_stopped = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `work` in a background task that `stop` cancels."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # ---- called by the driver

    def send(self, messages: Sequence[Message]) -> None:
        """Send raft messages."""
        if self._followed is not None and not self._engine.rules.reads_v3_facts:
            readable = [each for each in messages if self._is_readable(each)]
            self._must_drop_log |= len(readable) < len(messages)
            messages = readable
        self._network.send(messages)

    def _is_readable(self, message: Message) -> bool:
        """Return False if a message has an entry on which its recipient would panic.

        The log has such entries if an initial member runs etcd 3.4, and has started
        after the others. That member gets a snapshot instead.
        """
        assert self._followed is not None
        peer = self._followed.peers.get(message.to)
        if message.type != MessageType.APP or peer is None or not peer.is_fixed:
            return True
        return (peer.release is None or peer.release.reads_v3_facts) or not any(
            each.type == EntryType.NORMAL and needs_v3_facts(each.data)
            for each in message.entries
        )

    async def install(self, snapshot: Snapshot) -> None:
        """Replace the member's state with the database received for a snapshot."""
        await self._received.install(snapshot.index)
        self.spawn(in_thread(partial(preload, self._backend.path)))
        self._engine.begin_install(snapshot)
        logger.info("applied snapshot index=%d", snapshot.index)

    def end_turn(self) -> None:
        """React to the changes from the entries and messages of a driver turn.

        This updates the peer list, sends requested snapshots, and signals leader
        changes.
        """
        engine = self._engine
        if engine.membership.changes_total != self._told_changes:
            self._tell_members()
        self._received.drop_up_to(engine.applied_index)
        if self._must_drop_log and not engine.is_applying:
            self._must_drop_log = False
            engine.drop_applied()
        requests = engine.peers.snapshot_requests
        if requests and not engine.is_applying:
            engine.peers.snapshot_requests = []
            for request in requests:
                self._send_snapshot(request)
        if engine.leader_id:
            self._has_leader.set()
        if engine.lessor.is_primary != self._was_primary:
            self._was_primary = engine.lessor.is_primary
            if self._was_primary:
                self._leads_now.set()

    def _tell_members(self) -> None:
        membership = self._engine.membership
        self._told_changes = membership.changes_total
        if self._own_id in membership.removed:
            self.removed()
            return
        if membership.get(self._own_id) is not None:
            self.first_peers = {}
        self._network.set_members({**self.others(), **self.first_peers})
        self._follow()

    def _follow(self, *senders: int) -> None:
        """Choose the rules again; `senders` count even if they are not members yet."""
        followed, members = self._followed, {*self.others(), *self.first_peers}
        try:
            if followed is None or not followed.choose(members.union(senders)):
                return
        except OSError as error:
            self._driver.fail(DataError(f"cannot save the followed release: {error}"))
            return
        assert followed.release is not None
        logger.info("applying entries by the rules of etcd %s", followed.name)
        self._engine.follow(followed.release)
        others = [key for key, each in followed.peers.items() if not each.is_fixed]
        self._network.announce(followed.name, others)

    def others(self) -> dict[int, tuple[str, ...]]:
        """Return the peer URLs of the other members, by member ID."""
        return {
            member.member_id: member.peer_urls
            for member in self._engine.membership.members
            if member.member_id != self._own_id
        }

    def _send_snapshot(self, request: Message) -> None:
        # During shutdown, this object stops before the driver, so the driver may still
        # request a snapshot.
        if self._is_stopped:
            return
        message = self._engine.snapshot_for(request)
        read_tx = self._backend.read_tx()

        # A task that is cancelled before it starts runs none of its code, so the
        # transaction is closed in a callback.
        def close_if_cancelled(task: asyncio.Task[None]) -> None:
            if task.cancelled():
                read_tx.close()

        sending = self.spawn(self._send_database(message, read_tx))
        sending.add_done_callback(close_if_cancelled)

    async def _send_database(self, message: Message, read_tx: ReadTx) -> None:
        try:
            database = await in_thread(lambda: DatabaseSource(read_tx))
        except Exception:
            read_tx.close()
            self.report_snapshot(message.to, succeeded=False)
            raise
        self._network.send_snapshot(message, database)

    # ---- called by the peer port

    def hear(self, member_id: int, rules: PeerRules) -> None:
        """Learn a peer's rules; see `ports.Member`."""
        if self._followed is not None and self._followed.peers.get(member_id) != rules:
            self._followed.peers[member_id] = rules
            self._follow(member_id)

    def step(self, message: Message) -> None:
        """Pass a peer's raft message to the engine; ignore an unacceptable one.

        Raises:
            RaftInvariantError: see `ports.Member`.
        """
        if self._kept_proposals is not None and message.type == MessageType.PROP:
            self._kept_proposals.append(message)
        # Ignore a `SNAP` here: raft would replace the log with a snapshot whose
        # database is missing.
        elif message.type != MessageType.SNAP:
            self._step(message)

    def _step(self, message: Message) -> None:
        self._engine.peers.step(message)
        self._driver.wake()

    def report_unreachable(self, member_id: int) -> None:
        """Report to raft that a message to a member was probably lost."""
        self._engine.peers.report_unreachable(member_id)

    def report_snapshot(self, member_id: int, succeeded: bool) -> None:
        """Report to raft whether a snapshot was sent successfully."""
        self._engine.report_snapshot(member_id, is_sent=succeeded)
        self._driver.wake()

    async def receive_snapshot(self, message: Message, database: Path) -> None:
        """Handle a `SNAP` message whose database has arrived; see `ports.Member`."""
        assert message.snapshot is not None
        await self._received.add(message.snapshot.index, database)
        self._step(message)

    def is_removed(self, member_id: int) -> bool:
        """Return whether a member was removed from the cluster."""
        return member_id in self._engine.membership.removed

    def removed(self) -> None:
        """Stop the driver, because this member was removed from the cluster."""
        self._driver.removed()

    def failed(self, reason: str) -> None:
        """Fail the driver, because the log lacks entries it has acknowledged."""
        self._driver.fail(LostEntriesError(reason))

    async def _hurry_election(self) -> None:
        """Skip most of the first election timeout once two peers are connected."""
        others = self._network.active_since_s
        for _ in range(_HURRY_TRIES):
            members = self._engine.membership.members or self._engine.config.founders
            connected = [each for each in members if others(each.member_id) is not None]
            if len(connected) > 1:
                self._engine.advance_election()
                return
            await sleep(_HURRY_PAUSE_S)

    # ---- member versions

    async def _run_versions(self) -> None:
        try:
            await self._learn_versions()
            await self._watch_versions()
        except DataError as error:
            self._driver.fail(error)

    async def _watch_versions(self) -> None:
        """As leader, keep the cluster version at one that all members support."""
        while True:
            try:
                async with asyncio.timeout(_VERSIONS_PERIOD_S):
                    await self._leads_now.wait()
            except TimeoutError:
                pass
            self._leads_now.clear()
            if not self._engine.lessor.is_primary:
                continue
            pages = await self._ask_versions(self.others())
            found = [server for server, _ in pages]
            if self._engine.lessor.is_primary:
                self._engine.step_versions(found)
                self._driver.wake()

    async def _learn_versions(self) -> None:
        """Fetch the peers' versions, then publish this member's attributes.

        The versions determine which entry formats the peers can read.
        """
        engine = self._engine
        if not engine.versions.awaits_peers:
            return
        await self._has_leader.wait()
        while engine.versions.awaits_peers:
            # A new member knows the leader before it knows the membership.
            peers = {engine.leader_id, *self.others()} - {0, self._own_id}
            pages = await self._ask_versions(peers)
            if any(server for server, _ in pages):
                engine.versions.hear(chain.from_iterable(pages))
            else:
                await sleep(_HURRY_PAUSE_S)
        engine.step_publication()
        self._driver.wake()

    async def _ask_versions(self, peers: Iterable[int]) -> list[tuple[str, str]]:
        pages = await asyncio.gather(*map(self._versions_of, peers))
        for version in sorted({server for server, _ in pages} - self._checked_versions):
            self._checked_versions.add(version)
            check_peer_version(version, self._engine.config.release)
        return pages

    async def _versions_of(self, member_id: int) -> tuple[str, str]:
        """Return a member's server and cluster version; empty without a response."""
        try:
            async with asyncio.timeout(_VERSION_TIMEOUT_S):
                status, body = await self._network.fetch(member_id, "GET", "/version")
            if status != HTTPStatus.OK:
                return "", ""
            page = json.loads(body)
            return str(page["etcdserver"]), str(page["etcdcluster"])
        except OSError, TimeoutError, ValueError, KeyError, TypeError:
            return "", ""
