"""`Activity`: since when a member is connected."""

import asyncio

from miniet.common.terminal import get_logger

logger = get_logger(__name__)


class Activity:
    """Connected from the first success of any connection until the first failure.

    since_s: monotonic time; None: not connected now.
    lost_total: how often the member was lost.
    """

    def __init__(self, member_id: int) -> None:
        self._member_id = member_id
        self.since_s: float | None = None
        self.lost_total = 0

    def succeeded(self) -> None:
        """A connection to the member works."""
        if self.since_s is None:
            self.since_s = asyncio.get_running_loop().time()
            logger.info("peer became active peer=%x", self._member_id)

    def failed(self, reason: object) -> None:
        """A connection to the member has failed."""
        if self.since_s is not None:
            self.since_s = None
            self.lost_total += 1
            logger.warning(
                "peer became inactive peer=%x error=%s", self._member_id, reason
            )
