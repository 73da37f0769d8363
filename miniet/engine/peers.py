"""`Peers`: the raft messages between this member and the other members."""

from contextlib import suppress
from typing import Final

from miniet.engine.errors import (
    BadLeaderTransfereeError,
    LearnerNotReadyError,
    NotLeaderError,
)
from miniet.engine.membership import Membership
from miniet.errors import RequestError
from miniet.raft import Message, MessageType, RawNode
from miniet.raft.log_slice import EntryId, LogSlice

SNAPSHOT_REQUESTS_MAX: Final = 16
_READY_SHARE: Final = 0.9
"""The fraction of the leader's log that a learner needs before it can be promoted."""


class Peers:
    """Filters the messages to and from other members.

    snapshot_requests: raft's `SNAP` messages, one for each member that needs a
        snapshot. The driver removes them, and sends the current state instead.
    """

    def __init__(self, raft: RawNode, membership: Membership, own_id: int) -> None:
        self._raft = raft
        self._membership = membership
        self._own_id = own_id
        self.snapshot_requests: list[Message] = []

    def step(self, message: Message) -> None:
        """Pass a peer's message to raft, unless it is misaddressed or malformed.

        Messages from removed members are ignored too.

        Raises:
            RaftInvariantError: the message contradicts what is committed here.
        """
        if message.to != self._own_id or message.sender in self._membership.removed:
            return
        if message.type == MessageType.APP:
            before = EntryId(message.log_term, message.index)
            if not LogSlice(message.term, before, message.entries).is_valid():
                return
        # Ignore responses from unknown members, and proposals while there is no leader.
        with suppress(RequestError, ValueError):
            self._raft.step(message)

    def sort_out(self, messages: list[Message]) -> list[Message]:
        """Return the messages to send now; move `SNAP`s to `snapshot_requests`.

        Of several append responses (`APP_RESP`), only the last is sent. Messages to
        removed members are dropped.
        """
        kept: list[Message] = []
        answered = False
        for message in reversed(messages):
            if message.to in self._membership.removed:
                continue
            if message.type == MessageType.SNAP:
                if len(self.snapshot_requests) < SNAPSHOT_REQUESTS_MAX:
                    self.snapshot_requests.append(message)
                else:
                    self._raft.report_snapshot(message.to, is_sent=False)
                continue
            if message.type == MessageType.APP_RESP:
                if answered:
                    continue
                answered = True
            kept.append(message)
        kept.reverse()
        return kept

    def report_unreachable(self, member_id: int) -> None:
        """Report to raft that a message to a member was probably lost."""
        self._raft.report_unreachable(member_id)

    def match_index(self, member_id: int) -> int:
        """Return a member's last replicated index; 0 unless this member leads."""
        progress = self._raft.status().progress.get(member_id)
        return 0 if progress is None else progress.match

    def transfer_leader(self, member_id: int) -> None:
        """Start to transfer leadership to a voter.

        Raises:
            NotLeaderError: this member is not the leader.
            BadLeaderTransfereeError: the member is unknown, or a learner.
        """
        if self._raft.leader_id != self._own_id:
            raise NotLeaderError
        member = self._membership.get(member_id)
        if member is None or member.is_learner:
            raise BadLeaderTransfereeError(member_id)
        self._raft.transfer_leader(member_id)

    def check_learner(self, member_id: int) -> None:
        """Check that a learner has nearly all of the log.

        Raises:
            NotLeaderError: only the leader tracks the learner's progress.
            LearnerNotReadyError: the learner is too far behind, or is unknown.
        """
        progress = self._raft.status().progress
        # Raft tracks this member's progress only while it is the leader and has not
        # been removed.
        if self._own_id not in progress:
            raise NotLeaderError
        if member_id not in progress:
            raise LearnerNotReadyError(member_id)
        leader_match = progress[self._own_id].match
        if progress[member_id].match < leader_match * _READY_SHARE:
            raise LearnerNotReadyError(member_id)
