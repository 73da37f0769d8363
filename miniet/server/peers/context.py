"""`Context`: what the connections to all members share. `Urls`: where a member is."""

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
    """This member, as its connections need it.

    tls: makes the client's side of TLS; None: there are only http URLs.
    """

    identity: Identity
    member: Member
    tls: Callable[[], ssl.SSLContext | None]
    # Who said, and on which way, that this member was removed.
    _removals: set[tuple[int, str]] = field(default_factory=set)
    # Members that have contradicted the log once.
    _contradicting: set[int] = field(default_factory=set)

    def step(self, message: Message, stream_of: int | None = None) -> None:
        """Hand a message to raft.

        Args:
            stream_of: the member from whose stream it comes; None: from a post, which
                anybody can send. If a member contradicts the log a second time, this
                member has lost entries, and stops as etcd does.
        Raises:
            ValueError: it contradicts what is committed here; close the connection.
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
        """Another member says that this one was removed.

        A single answer may come from a member that is wrong. So it counts only if a
        second member agrees, or if the first one says so again.

        Args:
            way: what was asked.
        """
        others = {each for each, _ in self._removals}
        if (member_id, way) in self._removals or others - {member_id}:
            self.member.removed()
        self._removals.add((member_id, way))


class Urls:
    """The peer URLs of a member; all its connections use the one that works."""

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
