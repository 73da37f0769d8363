"""What the member and its peer port need of each other.

`Network` is what the driver calls, `Member` what the peer port calls. A single member
has no `Network`. Everything runs on the event loop; only the chunks of a
`SnapshotSource` may be read in a thread.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from miniet.raft import Message, Snapshot
from miniet.server.rpc.statistics import NetworkStatistics

Answer = tuple[int, bytes]
"""Status and body of an HTTP answer on the peer port."""

NO_HEADERS: Mapping[str, str] = {}


class SnapshotSource(Protocol):
    """A database to send: a bbolt file, as etcd sends it after a `SNAP` message."""

    @property
    def size_bytes(self) -> int:
        """Length of the file."""
        ...

    def chunks(self) -> Iterator[bytes]:
        """Yield the bytes of the file in order; may read the disk, so use a thread."""
        ...

    def close(self) -> None:
        """Release the data; call this exactly once, also after a failure."""
        ...


class Network(Protocol):
    """The connections to the other members. No method but `fetch` waits."""

    def send(self, messages: Sequence[Message]) -> None:
        """Queue raft messages for their receivers; none is a `SNAP` message.

        If a queue is full, drop the message and call `Member.report_unreachable`.
        """
        ...

    def send_snapshot(self, message: Message, database: SnapshotSource) -> None:
        """Post a `SNAP` message with its database; then call `report_snapshot`.

        Closes `database` in any case.
        """
        ...

    def set_members(self, peers: Mapping[int, tuple[str, ...]]) -> None:
        """Connect to these members, and to no others.

        Args:
            peers: peer URLs by member id, without this member.
        """
        ...

    def active_since_s(self, member_id: int) -> float | None:
        """Return since when a member is connected, by the monotonic clock.

        None: it is not connected now.
        """
        ...

    def statistics(self) -> NetworkStatistics:
        """Count what waits for other members, and what was sent."""
        ...

    async def fetch(
        self,
        member_id: int,
        method: str,
        path: str,
        body: bytes = b"",
        headers: Mapping[str, str] = NO_HEADERS,
    ) -> Answer:
        """Send one request to a member's peer port and return the answer.

        Raises:
            OSError: no peer URL of the member answers.
        """
        ...


class Link(Protocol):
    """What the driver leaves to `ClusterMember`, if there are other members."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send raft messages."""
        ...

    async def install(self, snapshot: Snapshot) -> None:
        """Replace the state by the database that came with a snapshot."""
        ...

    def end_turn(self) -> None:
        """Do what the applied entries and the messages of a turn ask for."""
        ...


class Member(Protocol):
    """This member, as the peer port sees it."""

    def step(self, message: Message) -> None:
        """Take a raft message; ignore it if it is not acceptable.

        Raises:
            RaftInvariantError: it contradicts what is committed here; close the
                connection.
        """
        ...

    def report_unreachable(self, member_id: int) -> None:
        """Note that a message to a member was probably lost."""
        ...

    def report_snapshot(self, member_id: int, succeeded: bool) -> None:
        """Note how the sending of a snapshot ended."""
        ...

    async def receive_snapshot(self, message: Message, database: Path) -> None:
        """Take a `SNAP` message whose database has arrived.

        Args:
            database: a complete bbolt file in the member's `snap` directory. The member
                owns the file from now on.
        Raises:
            DataError, OSError: the database is damaged, or the disk is full. Raft has
                not got the message.
        """
        ...

    def is_removed(self, member_id: int) -> bool:
        """Say whether a member was removed from the cluster."""
        ...

    def removed(self) -> None:
        """Stop: the other members say that this member was removed."""
        ...

    def failed(self, reason: str) -> None:
        """Stop: this member's log lacks entries that it has acknowledged.

        Args:
            reason: raft's words.
        """
        ...

    # Answers to requests at the peer port; each returns a status and a body.

    def members_json(self) -> Answer:
        """Answer `/members`: the member list as JSON."""
        ...

    def versions(self) -> Answer:
        """Answer `/version`: of this member and of the cluster."""
        ...

    async def downgrade_enabled(self) -> Answer:
        """Answer `/downgrade/enabled`, after a linearizable read."""
        ...

    async def renew_lease(self, lease_id: int) -> Answer:
        """Answer `/leases`; the body is a `LeaseKeepAliveResponse`."""
        ...

    async def lease_time_to_live(self, lease_id: int, with_keys: bool) -> Answer:
        """Answer `/leases/internal`; the body is a `LeaseInternalResponse`."""
        ...

    async def promote(self, member_id: int, authorization: str) -> Answer:
        """Answer `/members/promote/<id>`: make a learner a voter."""
        ...

    async def hash_kv(self, revision: int) -> Answer:
        """Answer `/members/hashkv`."""
        ...
