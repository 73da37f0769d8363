"""`IncomingStream`: receives a peer's messages in the response to a GET request."""

import asyncio
from asyncio.tasks import sleep
from typing import Final

from miniet.common.terminal import get_logger
from miniet.peer import (
    AppendReader,
    MessageReader,
    Refusal,
    StreamKind,
    check_answer,
    rules_in,
    stream_path,
)
from miniet.raft import MessageType
from miniet.server.peers.activity import Activity
from miniet.server.peers.client import (
    ANSWER_S_MAX,
    AnswerError,
    Exchange,
    Head,
    TakeBody,
    connect,
)
from miniet.server.peers.context import Context, Urls

logger = get_logger(__name__)

_PAUSE_S: Final = 0.1
"""Time between two attempts to open a stream, as in etcd."""
_SILENT_BEATS_MAX: Final = 3
"""A stream is considered dead after this many 5/3 s heartbeat intervals without
data."""

_FORWARDED: Final = frozenset(
    {MessageType.PROP, MessageType.READ_INDEX, MessageType.TRANSFER_LEADER}
)
"""Types that followers forward to the leader. Their sender is the original member, so
it may differ from the stream's peer."""


class IncomingStream:
    """Keeps one stream from a peer open, and passes its messages to raft.

    received_bytes: total bytes received on the stream, across reconnects.
    """

    def __init__(
        self,
        context: Context,
        member_id: int,
        kind: StreamKind,
        urls: Urls,
        activity: Activity,
    ) -> None:
        self._context = context
        self._member_id = member_id
        self._kind = kind
        self._urls = urls
        self._activity = activity
        self._silent_beats = 0
        self._reader: AppendReader | MessageReader
        self._exchange: Exchange | None = None  # set while the stream is open
        self._last_error = ""
        self.received_bytes = 0

    async def run(self) -> None:
        """Open the stream again after each failure, until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            begun_s, url = loop.time(), self._urls.current
            try:
                await self._listen(url)
                reason: object = "the raft stream was closed"
            except OSError as error:
                self._urls.failed(url)
                reason = error
            self._activity.failed(reason)
            self._log(url, str(reason))
            await sleep(max(0.0, begun_s + _PAUSE_S - loop.time()))

    def _log(self, url: str, error: str) -> None:
        """Log a failure, unless it repeats the previous one."""
        if error != self._last_error:
            self._last_error = error
            logger.info(
                "failed to open stream peer=%x kind=%s url=%s error=%s",
                self._member_id,
                self._kind.value,
                url,
                error,
            )

    async def _listen(self, url: str) -> None:
        """Open the stream and receive messages until it ends.

        Raises:
            OSError: the peer is unreachable, rejects the stream, or sends invalid data.
        """
        context, identity = self._context, self._context.identity
        exchange = await connect(url, context.tls(), self._begin)
        try:
            exchange.send_head(
                "GET",
                stream_path(self._kind, identity.member_id),
                identity.request_headers(self._member_id),
            )
            async with asyncio.timeout(ANSWER_S_MAX):
                head = await exchange.head
            if head.status == Refusal.REMOVED.value[0]:
                context.heard_removal(self._member_id, self._kind.value)
            problem = self._problem(head)
            if problem is not None:
                raise AnswerError(problem)
            self._last_error = ""
            self._activity.succeeded()
            self._silent_beats = 0
            self._exchange = exchange
            await exchange.done
        finally:
            self._exchange = None
            exchange.close()

    def _problem(self, head: Head) -> str | None:
        """Return why the response is not a valid stream, or None if it is."""
        problem = check_answer(head.headers, self._context.identity)
        if head.status == Refusal.CLUSTER.value[0] and problem is not None:
            return f"request sent was ignored by remote peer due to {problem}"
        return (
            f"the raft stream was rejected with HTTP status {head.status}"
            if head.status != 200
            else problem
        )

    def _begin(self, head: Head) -> TakeBody:
        if self._problem(head) is not None:
            return len
        self._context.member.hear(self._member_id, rules_in(head.headers))
        own_id = self._context.identity.member_id
        self._reader = (
            AppendReader(self._member_id, own_id)
            if self._kind is StreamKind.APPEND
            else MessageReader()
        )
        return self._take

    def _take(self, data: bytes) -> None:
        self._silent_beats = 0
        self.received_bytes += len(data)
        for message in self._reader.receive(data):
            if message.sender == self._member_id or message.type in _FORWARDED:
                self._context.step(message, self._member_id)

    def beat(self) -> None:
        """Close the stream after 5 s without data; call this every 5/3 s."""
        self._silent_beats += 1
        if self._exchange is not None and self._silent_beats > _SILENT_BEATS_MAX:
            self._exchange.close()
