"""`Activity`: tracks whether a peer is connected, and since when."""

import asyncio

from miniet.common.terminal import get_logger

logger = get_logger(__name__)


class Activity:
    """A peer's connection state.

    A peer becomes active when any connection to it succeeds, and inactive when any
    fails.

    since_s: monotonic time at which the peer became active; None if it is inactive.
    lost_total: number of times that the peer became inactive.
    """

    def __init__(self, member_id: int) -> None:
        self._member_id = member_id
        self.since_s: float | None = None
        self.lost_total = 0

    def succeeded(self) -> None:
        """Record that a connection to the peer succeeded."""
        if self.since_s is None:
            self.since_s = asyncio.get_running_loop().time()
            logger.info("peer became active peer=%x", self._member_id)

    def failed(self, reason: object) -> None:
        """Record that a connection to the peer failed."""
        if self.since_s is not None:
            self.since_s = None
            self.lost_total += 1
            logger.warning(
                "peer became inactive peer=%x error=%s", self._member_id, reason
            )
