"""A minimal cluster member: a raft node with the real peer transport."""

import asyncio
import json
from collections.abc import Callable, Mapping
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Self

from miniet.peer import Identity, PeerRules
from miniet.raft import (
    ConfChangeType,
    Entry,
    EntryType,
    MemoryStorage,
    Message,
    MessageType,
    RaftConfig,
    RawNode,
    decode_conf_change,
)
from miniet.server.member.ports import Answer
from miniet.server.peers.network import PeerNetwork
from miniet.server.peers.tls import PeerTls
from miniet.server.transport.listening import listen
from tests.support.settling import rounds

WAIT_S = 20.0
POLL_S = 0.002


async def wait_until(claim: Callable[[], object]) -> None:
    """Wait until `claim` holds."""
    async with asyncio.timeout(WAIT_S):
        while not claim():  # noqa: ASYNC110 (there is no event to wait for)
            await asyncio.sleep(POLL_S)


class RaftMember:
    """Keeps a raft log in memory, and acts only on membership changes.

    The constructor opens the listening socket, and `join` starts the member. Everything
    happens on the running event loop.

    entries: the applied entries.
    url: its peer URL.
    """

    def __init__(self, snap_dir: Path, scheme: str = "http") -> None:
        self._snap_dir = snap_dir
        self._listening = listen((f"{scheme}://127.0.0.1:0",))
        self.url = self._listening[0].url
        self.entries: list[Entry] = []
        self.snapshots: list[tuple[Message, Path]] = []
        self.received: set[MessageType] = set()
        self.heard: dict[int, PeerRules] = {}
        self.is_removed_here = False
        self.failure = ""
        self._peers: dict[int, tuple[str, ...]] = {}
        self._removed: set[int] = set()

    def join(
        self,
        member_id: int,
        cluster_id: int,
        peers: Mapping[int, tuple[str, ...]],
        version: str = "3.6.14",
        tls: PeerTls | None = None,
    ) -> None:
        """Start with an empty log, as a member that was added."""
        self._identity = Identity(member_id, cluster_id, version, (self.url,))
        self.network = PeerNetwork(self._identity, self, self._snap_dir, tls)
        self.network.take(self._listening)
        self._peers = dict(peers)
        self.network.set_members(self._peers)
        self.network.start()

    @cached_property
    def _storage(self) -> MemoryStorage:
        return MemoryStorage()

    @cached_property
    def node(self) -> RawNode:
        config = RaftConfig(self._identity.member_id, Random(1), pre_vote=True)
        return RawNode(config, self._storage)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.network.stop()

    async def wait_applied(self, data: bytes) -> None:
        """Wait until an entry with `data` inside is applied."""
        await wait_until(lambda: any(data in entry.data for entry in self.entries))

    def propose(self, data: bytes) -> None:
        """Propose an entry; a follower forwards it."""
        self.node.propose(data)
        self._work()

    # ---- callbacks of the peer transport

    def step(self, message: Message) -> None:
        self.received.add(message.type)
        self.node.step(message)
        self._work()

    def report_unreachable(self, member_id: int) -> None:
        self.node.report_unreachable(member_id)

    def report_snapshot(self, member_id: int, succeeded: bool) -> None:
        self.node.report_snapshot(member_id, is_sent=succeeded)

    async def receive_snapshot(self, message: Message, database: Path) -> None:
        self.snapshots.append((message, database))
        self.step(message)

    def hear(self, member_id: int, rules: PeerRules) -> None:
        self.heard[member_id] = rules

    def is_removed(self, member_id: int) -> bool:
        return member_id in self._removed

    def removed(self) -> None:
        self.is_removed_here = True

    def failed(self, reason: str) -> None:
        self.failure = reason

    def members_json(self) -> Answer:
        members = {self._identity.member_id: (self.url,), **self._peers}
        return 200, json.dumps(
            [{"id": each, "peerURLs": members[each]} for each in sorted(members)]
        ).encode()

    def versions(self) -> Answer:
        version = self._identity.version
        cluster = version.rpartition(".")[0] + ".0"
        answer = {"etcdserver": version, "etcdcluster": cluster}
        return 200, json.dumps(answer).encode()

    async def downgrade_enabled(self) -> Answer:
        return 200, b"false"

    async def renew_lease(self, lease_id: int) -> Answer:
        return 404, b"lease not found\n"

    async def lease_time_to_live(self, lease_id: int, with_keys: bool) -> Answer:
        return 404, b"lease not found\n"

    async def promote(self, member_id: int, authorization: str) -> Answer:
        return 404, b"membership: ID not found\n"

    async def hash_kv(self, revision: int) -> Answer:
        return 400, b"mvcc: required revision is a future revision\n"

    # ---- raft

    def _work(self) -> None:
        """Process each pending `Ready`: persist, send, apply and advance."""
        for _ in rounds(self.node.has_ready, "raft's Ready loop"):
            ready = self.node.ready()
            if ready.snapshot is not None:
                self._storage.apply_snapshot(ready.snapshot)
            self._storage.append(ready.entries)
            if ready.hard_state is not None:
                self._storage.set_hard_state(ready.hard_state)
            self.network.send(ready.messages)
            for entry in ready.committed_entries:
                self._apply(entry)
            self.node.advance()

    def _apply(self, entry: Entry) -> None:
        self.entries.append(entry)
        if entry.type != EntryType.CONF_CHANGE:
            return
        change = decode_conf_change(entry.data)
        self.node.apply_conf_change(change)
        if change.type == ConfChangeType.REMOVE_NODE:
            self._peers.pop(change.node_id, None)
            self._removed.add(change.node_id)
        elif change.node_id != self._identity.member_id:
            urls = json.loads(change.context).get("peerURLs")
            if urls:  # a learner's promotion has no URLs
                self._peers[change.node_id] = tuple(urls)
        self.network.set_members(self._peers)
