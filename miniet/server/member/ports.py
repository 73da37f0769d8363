"""The interfaces between a member and its peer port.

The driver calls `Network`, and the peer port calls `Member`. A single member has no
`Network`. Everything runs on the event loop; only the chunks of a `SnapshotSource` may
be read in a thread.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from miniet.raft import Message, Snapshot
from miniet.server.rpc.statistics import NetworkStatistics

if TYPE_CHECKING:
    from miniet.peer import PeerRules

Answer = tuple[int, bytes]
"""Status and body of an HTTP response on the peer port."""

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
        """Release the data; call this exactly once, even after a failure."""
        ...


class Network(Protocol):
    """The connections to the other members. Only `fetch` waits for I/O."""

    def send(self, messages: Sequence[Message]) -> None:
        """Queue raft messages, other than `SNAP`, for their recipients.

        If a queue is full, drop the message and call `Member.report_unreachable`.
        """
        ...

    def send_snapshot(self, message: Message, database: SnapshotSource) -> None:
        """Post a `SNAP` message with its database; then call `report_snapshot`.

        Always closes `database`.
        """
        ...

    def set_members(self, peers: Mapping[int, tuple[str, ...]]) -> None:
        """Connect to these members, and to no others.

        Args:
            peers: peer URLs by member id, without this member.
        """
        ...

    def announce(self, follows: str, member_ids: Iterable[int]) -> None:
        """Change `Identity.follows`; these members get it with the next message."""
        ...

    def active_since_s(self, member_id: int) -> float | None:
        """Return the monotonic time at which a member connected.

        None if the member is not connected now.
        """
        ...

    def statistics(self) -> NetworkStatistics:
        """Return the counts of queued and sent data for each peer."""
        ...

    async def fetch(
        self,
        member_id: int,
        method: str,
        path: str,
        body: bytes = b"",
        headers: Mapping[str, str] = NO_HEADERS,
    ) -> Answer:
        """Send one request to a member's peer port and return the response.

        Raises:
            OSError: the member responds on none of its peer URLs.
        """
        ...


class Link(Protocol):
    """The driver's interface to the other members; `ClusterMember` implements it."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send raft messages."""
        ...

    async def install(self, snapshot: Snapshot) -> None:
        """Replace the member's state with the database received for a snapshot."""
        ...

    def end_turn(self) -> None:
        """React to the changes from the entries and messages of a driver turn."""
        ...


class Member(Protocol):
    """This member, as the peer port sees it."""

    def hear(self, member_id: int, rules: "PeerRules") -> None:
        """Learn a peer's rules; call this before its messages are processed."""
        ...

    def step(self, message: Message) -> None:
        """Process a peer's raft message; ignore an unacceptable one.

        Raises:
            RaftInvariantError: the message contradicts this member's committed entries.
                The caller should close the connection.
        """
        ...

    def report_unreachable(self, member_id: int) -> None:
        """Report to raft that a message to a member was probably lost."""
        ...

    def report_snapshot(self, member_id: int, succeeded: bool) -> None:
        """Report to raft whether a snapshot was sent successfully."""
        ...

    async def receive_snapshot(self, message: Message, database: Path) -> None:
        """Handle a `SNAP` message whose database has arrived.

        Args:
            database: a complete bbolt file in the member's `snap` directory. The member
                owns the file from now on.
        Raises:
            DataError, OSError: the database is corrupt, or the disk is full. The
                message is not passed to raft.
        """
        ...

    def is_removed(self, member_id: int) -> bool:
        """Return whether a member was removed from the cluster."""
        ...

    def removed(self) -> None:
        """Stop this member, because its peers report that it was removed."""
        ...

    def failed(self, reason: str) -> None:
        """Stop this member, because its log lacks entries it has acknowledged.

        Args:
            reason: raft's error message.
        """
        ...

    # Handlers of the peer port's HTTP requests; each returns a status and a body.

    def members_json(self) -> Answer:
        """Serve `/members`: the member list as JSON."""
        ...

    def versions(self) -> Answer:
        """Serve `/version`: the server and cluster versions."""
        ...

    async def downgrade_enabled(self) -> Answer:
        """Serve `/downgrade/enabled`, after a linearizable read."""
        ...

    async def renew_lease(self, lease_id: int) -> Answer:
        """Serve `/leases`; the response body is a `LeaseKeepAliveResponse`."""
        ...

    async def lease_time_to_live(self, lease_id: int, with_keys: bool) -> Answer:
        """Serve `/leases/internal`; the response is a `LeaseInternalResponse`."""
        ...

    async def promote(self, member_id: int, authorization: str) -> Answer:
        """Serve `/members/promote/<id>`: promote a learner to a voter."""
        ...

    async def hash_kv(self, revision: int) -> Answer:
        """Serve `/members/hashkv`: the hash of the store up to `revision`."""
        ...
