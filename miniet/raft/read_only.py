"""`ReadOnly`: read requests that wait until a quorum confirms the leader."""

from dataclasses import dataclass
from typing import Final

from miniet.raft.messages import ConfState
from miniet.raft.quorum import committed_index

_CONTEXT_BYTES: Final = 8


@dataclass(slots=True, frozen=True)
class ReadRequest:
    """A request for a read index."""

    sender: int
    """Id of the node that made the request."""

    context: bytes
    """The application's identifier for the request."""


class ReadOnly:
    """Numbers the read requests of a term, and tracks which of them are confirmed.

    A leader may have been replaced without knowing it. So a read waits until a quorum
    has responded to a heartbeat that was sent after the request. Every heartbeat
    carries the number of the newest request, and a response confirms all requests up to
    that number.

    Memory: the context and commit index of each waiting request.
    Source: etcd-io/raft v3.7.0 read_only.go. Until v3.6 the heartbeats carried the
    application's context. The two versions are compatible, because followers echo
    whatever context they receive.
    """

    __slots__ = ("_acknowledged", "_confirmed_total", "_waiting")

    def __init__(self) -> None:
        # (commit index at the time of the request, request), oldest first.
        self._waiting: list[tuple[int, ReadRequest]] = []
        # Number of the last confirmed request. The first request has number 1.
        self._confirmed_total = 0
        # Highest request number that each node has echoed in a heartbeat response.
        self._acknowledged: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, committed: int, request: ReadRequest) -> None:
        """Add a request that arrived when the leader's commit index was `committed`."""
        self._waiting.append((committed, request))

    @property
    def newest(self) -> int:
        """Number of the newest request; 0 if there has been none."""
        return self._confirmed_total + len(self._waiting)

    def heartbeat_context(self) -> bytes:
        """Return the newest request's number as bytes; empty if no request waits."""
        if not self._waiting:
            return b""
        return self.newest.to_bytes(_CONTEXT_BYTES, "little")

    def acknowledge(self, node_id: int, context: bytes) -> None:
        """Record that a node has echoed the context of a heartbeat."""
        if len(context) != _CONTEXT_BYTES:
            return
        number = int.from_bytes(context, "little")
        if self._acknowledged.get(node_id, 0) < number <= self.newest:
            self._acknowledged[node_id] = number

    def take_confirmed(self, conf_state: ConfState) -> list[tuple[int, ReadRequest]]:
        """Remove and return the confirmed requests with their commit indexes."""
        if not self._waiting:
            return []
        number = committed_index(conf_state.voters, self._acknowledged)
        count = max(0, number - self._confirmed_total)
        confirmed, self._waiting = self._waiting[:count], self._waiting[count:]
        self._confirmed_total += len(confirmed)
        return confirmed
