"""`Posts`: sends a peer each message as a POST request, while no stream is open."""

import asyncio
from collections import deque
from typing import Final

from miniet.peer import encode_message
from miniet.raft import Message
from miniet.server.peers.activity import Activity
from miniet.server.peers.client import AnswerError, request
from miniet.server.peers.context import Context, Urls

_QUEUE_MESSAGES_MAX: Final = 64
_TASKS_MAX: Final = 4

ACCEPTED: Final = 204
"""HTTP status of a message that was accepted; all others are failures."""
_REMOVED: Final = 403


class Posts:
    """Sends queued messages, at most four at a time, without retries.

    sent_bytes, failures_total: total bytes sent, and total failed posts.

    Memory: the queued messages, and four encoded ones.
    """

    def __init__(
        self, context: Context, member_id: int, urls: Urls, activity: Activity
    ) -> None:
        self._context = context
        self._member_id = member_id
        self._urls = urls
        self._activity = activity
        self._queue: deque[Message] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self.sent_bytes = 0
        self.failures_total = 0

    @property
    def queued_count(self) -> int:
        """Number of queued messages."""
        return len(self._queue)

    def send(self, message: Message) -> bool:
        """Queue a message; return False if the queue is full."""
        if len(self._queue) >= _QUEUE_MESSAGES_MAX:
            return False
        self._queue.append(message)
        if len(self._tasks) < _TASKS_MAX:
            task = asyncio.get_running_loop().create_task(self._send_queued())
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return True

    def close(self) -> None:
        """Drop the queued messages and close the connections."""
        self._queue.clear()
        for task in self._tasks:
            task.cancel()

    async def _send_queued(self) -> None:
        while self._queue:
            url = self._urls.current
            try:
                await self._post(url, encode_message(self._queue.popleft()))
            except OSError as error:
                self.failures_total += 1
                self._urls.failed(url)
                self._activity.failed(error)
                self._context.member.report_unreachable(self._member_id)
            else:
                self._activity.succeeded()

    async def _post(self, url: str, body: bytes) -> None:
        context = self._context
        headers = context.identity.request_headers()
        headers["Content-Type"] = "application/protobuf"
        head, _ = await request(url, context.tls(), "POST", "/raft", headers, body)
        if head.status == _REMOVED:
            context.heard_removal(self._member_id, "post")
        if head.status != ACCEPTED:
            raise AnswerError(
                f"the raft message was rejected with HTTP status {head.status}"
            )
        self.sent_bytes += len(body)
