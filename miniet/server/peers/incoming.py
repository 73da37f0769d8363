"""`IncomingStream`: messages from a member, in the answer to a GET request of ours."""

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
"""A stream without a byte for so many beats of 5/3 s is dead."""

_FORWARDED: Final = frozenset(
    {MessageType.PROP, MessageType.READ_INDEX, MessageType.TRANSFER_LEADER}
)
"""What followers pass on to their leader names the member that asked first."""


class IncomingStream:
    """Keeps one stream of a member open, and hands its messages to this member.

    received_bytes: bytes of the stream's messages since the start.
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
        self._exchange: Exchange | None = None  # while the stream stands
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
        """Log a failure, but not each of its repetitions."""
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
        """Take messages until the stream ends.

        Raises:
            OSError: the member cannot be reached, refuses, or sends nonsense.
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
        """Say why the answer has no messages; None: it has."""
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
        """End the stream if nothing has come for 5 s; call this every 5/3 s."""
        self._silent_beats += 1
        if self._exchange is not None and self._silent_beats > _SILENT_BEATS_MAX:
            self._exchange.close()
