"""`ObserverMember`: a member that receives the log and cannot change the cluster.

Every raft message leaves a member through `send`, so the rule is enforced there, with
an allowlist. Whatever the engine proposes or another member asks it to forward (alarms,
compactions, lease revocations, version or membership changes) is dropped.

A promoted observer still acknowledges entries and votes, because the quorum now depends
on it. It never campaigns: its pre-vote requests are dropped before its term can rise.
"""

from collections.abc import Sequence
from typing import Final

from miniet.common.terminal import get_logger
from miniet.engine.request_codec import decode
from miniet.engine.requests import MemberAttributesSetRequest
from miniet.errors import RequestError
from miniet.raft import Entry, EntryType, Message, MessageType
from miniet.server.member.cluster_member import ClusterMember

logger = get_logger(__name__)

OBSERVER_PATHS: Final = ("/raft", "/version")
"""Path prefixes that an observer's peer port serves.

`/version` is needed so that the leader can determine the cluster version.
`/members/hashkv` must stay excluded, because a hash that differs from the leader's
would raise the CORRUPT alarm. The leader skips a member that returns no hash.
"""

_RESPONSES: Final = frozenset(
    {
        MessageType.APP_RESP,
        MessageType.HEARTBEAT_RESP,
        MessageType.PRE_VOTE_RESP,
        MessageType.VOTE_RESP,
    }
)


class ObserverMember(ClusterMember):
    """Sends only responses and the proposal that publishes its own name."""

    def send(self, messages: Sequence[Message]) -> None:
        """Send the allowed raft messages and drop all others."""
        allowed = []
        for message in messages:
            if message.type in _RESPONSES:
                allowed.append(message)
            elif message.type == MessageType.PROP and (
                entries := [*filter(self._publishes_own_name, message.entries)]
            ):
                message.entries = entries
                allowed.append(message)
            else:
                logger.debug("observer dropped a message type=%s", message.type.name)
        super().send(allowed)

    def step(self, message: Message) -> None:
        """Process a raft message; ignore leadership transfers, which skip pre-vote."""
        if message.type != MessageType.TIMEOUT_NOW:
            super().step(message)

    def _publishes_own_name(self, entry: Entry) -> bool:
        if entry.type != EntryType.NORMAL:
            return False
        try:
            _, request, _ = decode(entry.data)
        except (ValueError, RequestError):
            return False
        return (
            isinstance(request, MemberAttributesSetRequest)
            and request.member_id == self._own_id
        )
