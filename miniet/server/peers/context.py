"""`Context`: state shared by all peer connections. `Urls`: a peer's URLs."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field

from miniet.common.terminal import get_logger
from miniet.peer import Identity
from miniet.raft import Message, RaftInvariantError
from miniet.server.member.ports import Member

logger = get_logger(__name__)


@dataclass(slots=True, kw_only=True)
class Context:
    """The parts of this member that its peer connections need.

    tls: returns the client TLS context, or None if all peer URLs are http.
    """

    identity: Identity
    member: Member
    tls: Callable[[], ssl.SSLContext | None]
    # (peer ID, request kind) of each report that this member was removed.
    _removals: set[tuple[int, str]] = field(default_factory=set)
    # Peers that have already sent one message that contradicts this member's log.
    _contradicting: set[int] = field(default_factory=set)

    def step(self, message: Message, stream_of: int | None = None) -> None:
        """Pass a message to raft.

        If two messages on one peer's streams contradict this member's log, this member
        has lost entries. It then stops, as etcd does.

        Args:
            stream_of: ID of the peer whose stream carried the message. None for a POST,
                whose sender is not verified.

        Raises:
            ValueError: the message contradicts this member's committed entries. The
                caller should close the connection.
        """
        try:
            self.member.step(message)
        except RaftInvariantError as error:
            logger.error("invalid raft message peer=%x error=%s", message.sender, error)
            if stream_of in self._contradicting:
                self.member.failed(str(error))
            elif stream_of is not None:
                self._contradicting.add(stream_of)
            raise ValueError(str(error)) from error

    def heard_removal(self, member_id: int, way: str) -> None:
        """Handle a peer's report that this member was removed.

        A single report may be wrong. This member stops only if a second peer agrees, or
        if the same peer repeats the report for the same kind of request.

        Args:
            way: the kind of request that got the report.
        """
        others = {each for each, _ in self._removals}
        if (member_id, way) in self._removals or others - {member_id}:
            self.member.removed()
        self._removals.add((member_id, way))


class Urls:
    """One peer's URLs. All connections to it use the same URL until that URL fails."""

    def __init__(self, urls: tuple[str, ...]) -> None:
        self.all = urls
        self._position = 0

    @property
    def current(self) -> str:
        """The URL to use."""
        return self.all[self._position % len(self.all)]

    def failed(self, url: str) -> None:
        """Use another URL from now on, if `url` is the current one."""
        if url == self.current:
            self._position += 1
