"""A leader's record of each follower's `Progress`, and of its `Inflights`."""

from collections import deque
from enum import IntEnum
from typing import Final

from miniet.raft.errors import RaftInvariantError


class ProgressState(IntEnum):
    """How a leader sends entries to a follower; see `Progress`."""

    PROBE = 0
    REPLICATE = 1
    SNAPSHOT = 2


PROGRESS_TRANSITIONS: Final = frozenset(
    {
        # The follower has acknowledged an entry.
        (ProgressState.PROBE, ProgressState.REPLICATE),
        # The follower rejected entries, or a message to it was lost.
        (ProgressState.REPLICATE, ProgressState.PROBE),
        # The entries that the follower needs are compacted.
        (ProgressState.PROBE, ProgressState.SNAPSHOT),
        (ProgressState.REPLICATE, ProgressState.SNAPSHOT),
        # The snapshot arrived, failed, or is no longer needed.
        (ProgressState.SNAPSHOT, ProgressState.PROBE),
    }
)
"""Allowed changes as (state, next state); any other change is a bug."""


class Inflights:
    """Unacknowledged messages with entries, sent to one follower; oldest first.

    Memory: a tuple per message until it is acknowledged, at most `count_max`.
    """

    __slots__ = ("_window", "count_max", "payload_bytes")

    def __init__(self, count_max: int) -> None:
        # (index of the last entry, payload bytes) of each message.
        self._window: deque[tuple[int, int]] = deque()
        self.count_max = count_max
        # Sum over all messages in the window.
        self.payload_bytes = 0

    def __len__(self) -> int:
        return len(self._window)

    @property
    def is_full(self) -> bool:
        """Whether the window has reached its limit."""
        return len(self._window) >= self.count_max

    def add(self, last_index: int, payload_bytes: int) -> None:
        """Add a message whose last entry is at `last_index`.

        Raises:
            RaftInvariantError: the window is full.
        """
        if self.is_full:
            raise RaftInvariantError("cannot add into a Full inflights")
        self._window.append((last_index, payload_bytes))
        self.payload_bytes += payload_bytes

    def free_to(self, index: int) -> None:
        """Remove the messages whose last entry is at `index` or below."""
        while self._window and self._window[0][0] <= index:
            self.payload_bytes -= self._window.popleft()[1]

    def clear(self) -> None:
        """Remove all messages."""
        self._window.clear()
        self.payload_bytes = 0


class Progress:
    """The leader's view of how much of the log a follower has.

    ::

                 acknowledged                entries are compacted
        PROBE ----------------> REPLICATE --------------------> SNAPSHOT
          ^  |                      |                            ^    |
          |  +----------------------|----------------------------+    |
          +-------------------------+---------------------------------+
            rejected, or unreachable             arrived, or failed

    - `PROBE`: the leader sends one message with entries, then waits for a response.
    - `REPLICATE`: the leader sends without waiting, until the window of messages is
      full.
    - `SNAPSHOT`: the leader sends nothing, because a snapshot is in flight.

    `PROGRESS_TRANSITIONS` lists the allowed changes.
    Source: etcd-io/raft v3.6.0 tracker/progress.go.
    """

    __slots__ = (
        "inflights",
        "is_learner",
        "is_stalled",
        "match",
        "next",
        "pending_snapshot",
        "recent_active",
        "sent_commit",
        "state",
    )

    def __init__(self, match: int, next: int, inflights: Inflights) -> None:
        # Highest index known to match the leader's log and to be durable on the
        # follower.
        self.match = match
        # Index of the next entry to send. Invariant: match < next.
        self.next = next
        # Highest commit index sent to the follower. It is lowered when the follower may
        # lack the entries up to that index.
        self.sent_commit = 0
        self.state = ProgressState.PROBE
        # Index of the snapshot in flight; 0 = none. Set only in state `SNAPSHOT`.
        self.pending_snapshot = 0
        # Whether the follower has responded since the last quorum check.
        self.recent_active = False
        # If True, the leader sends no entries until the follower's next response.
        self.is_stalled = False
        self.inflights = inflights
        self.is_learner = False

    @property
    def is_paused(self) -> bool:
        """Whether the leader must not send entries now."""
        return self.is_stalled or self.state == ProgressState.SNAPSHOT

    # State changes

    def become_probe(self) -> None:
        """Enter `PROBE`: send one message at a time, and wait for its response."""
        # Resume after the last index that the follower should have: its last
        # acknowledged entry, or the snapshot that was just sent to it.
        known = max(self.match, self.pending_snapshot)
        self._change_state(ProgressState.PROBE)
        self.next = known + 1
        self.sent_commit = min(self.sent_commit, known)

    def become_replicate(self) -> None:
        """Enter `REPLICATE`: send entries without waiting for responses."""
        self._change_state(ProgressState.REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        """Enter `SNAPSHOT`: wait until the follower has the snapshot at `index`."""
        self._change_state(ProgressState.SNAPSHOT)
        self.pending_snapshot = self.sent_commit = index
        self.next = index + 1

    def _change_state(self, state: ProgressState) -> None:
        if (self.state, state) not in PROGRESS_TRANSITIONS:
            names = f"{self.state.name.lower()} -> {state.name.lower()}"
            raise RaftInvariantError(f"invalid progress transition [{names}]")
        self.state = state
        self.is_stalled = False
        self.pending_snapshot = 0
        self.inflights.clear()

    # Sent messages, and the follower's responses

    def sent_entries(self, count: int, payload_bytes: int) -> None:
        """Record that a message was sent with `count` entries, starting at `next`."""
        if self.state == ProgressState.REPLICATE:
            if count:
                self.next += count
                self.inflights.add(self.next - 1, payload_bytes)
            # Pause while the inflights window is full, even if this message had no
            # entries. The leader then waits for a heartbeat response before it sends
            # another empty message.
            self.is_stalled = self.inflights.is_full
        elif self.state == ProgressState.PROBE:
            if count:
                self.is_stalled = True
        else:
            raise RaftInvariantError("sending append in unhandled state StateSnapshot")

    def can_bump_commit(self, commit: int) -> bool:
        """Whether sending `commit` could advance the follower's commit index."""
        return commit > self.sent_commit and self.sent_commit < self.next - 1

    def maybe_update(self, index: int) -> bool:
        """Record that the follower acknowledged `index`; True if `match` grew."""
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.is_stalled = False
        return True

    def maybe_decrease(self, rejected: int, hint: int) -> bool:
        """Lower `next` after a rejection; return False if the rejection is stale.

        Args:
            rejected: index of the entry that the follower did not have.
            hint: highest index at which the two logs may match.
        """
        if self.state == ProgressState.REPLICATE:
            if rejected <= self.match:
                return False
            self.next = self.match + 1
        else:
            if self.next - 1 != rejected:
                return False
            self.next = max(min(rejected, hint + 1), self.match + 1)
            self.is_stalled = False
        self.sent_commit = min(self.sent_commit, self.next - 1)
        return True
