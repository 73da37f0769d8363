"""`StreamCall`: a streaming call; its handler receives requests and sends results."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.method import StreamMethod
from miniet.server.rpc.rpc_errors import Code
from miniet.server.transport.open_call import (
    CallerConnection,
    CallEvent,
    CallState,
    OpenCall,
)
from miniet.wire import CallStarted

_PENDING_BYTES_MAX: Final = 64 * 1024
"""The handler must wait while more bytes than this are unsent."""


class StreamCall(OpenCall):
    """A streaming call, passed to the handler as a `method.Stream`."""

    __slots__ = (
        "_failure",
        "_has_message",
        "_has_sent",
        "_messages",
        "_source",
        "_task",
    )

    def __init__(
        self, client: CallerConnection, calls: MethodCalls, event: CallStarted
    ) -> None:
        super().__init__(client, calls, event, CallState.HANDLED)
        # Messages that the handler has not yet read; None as the last item means that
        # the client sends no more. There is no deque while there are no messages,
        # because an empty deque takes 600 bytes.
        self._messages: deque[bytes | None] | None = None
        self._has_message: asyncio.Future[None] | None = None
        self._has_sent: asyncio.Future[None] | None = None
        self._source: Callable[[], Sequence[Any]] | None = None
        self._failure: Exception | None = None  # raised by the source
        self._task = client.loop.create_task(self._handle())
        # Use a callback, because `_handle` never runs if its task is cancelled before
        # it starts.
        self._task.add_done_callback(self._ended)

    # ---- used by the handler; see `method.Stream`

    async def receive(self) -> Any | None:
        """Return the next request, or None after the last one."""
        while self._messages is None:
            self._client.taken(self.stream_id)
            self._has_message = self._client.loop.create_future()
            await self._has_message
            self._has_message = None
        request = self._messages[0]
        if request is None:
            return None
        self._messages.popleft()
        if not self._messages:
            self._messages = None
        return self._calls.parse(request, self._observer)

    async def send(self, result: object) -> None:
        """Send one result; wait while the client reads too slowly."""
        self._send([result])
        while self._is_behind():
            await self.wait_sent()

    def send_from(self, source: Callable[[], Sequence[Any]]) -> None:
        """Send the results that `source` returns, as fast as the client reads them."""
        self._source = source

    def wake(self) -> None:
        """Signal that the function given to `send_from` has new results."""
        self._client.loop.call_soon(self._pump)

    async def wait_sent(self) -> None:
        """Wait until all results of the function given to `send_from` are sent."""
        self._has_sent = self._client.loop.create_future()
        await self._has_sent
        self._has_sent = None

    # ---- events

    def put(self, message: bytes, is_last: bool) -> None:
        self._add(message)
        if is_last:
            self._add(None)

    def put_end(self) -> None:
        self._add(None)

    def drained(self) -> None:
        """Resume sending, now that this call's pending data has been written."""
        if self._source is not None:
            self.wake()
        else:
            _wake(self._has_sent)

    def _add(self, message: bytes | None) -> None:
        if self._messages is None:
            self._messages = deque()
        self._messages.append(message)
        _wake(self._has_message)

    # ---- sending

    def _pump(self) -> None:
        """Send the results of the function that was given to `send_from`.

        Stop when the function has no more results, or when more than
        `_PENDING_BYTES_MAX` are waiting for the client.
        """
        try:
            while self._source is not None and not self._is_behind():
                results = self._source()
                if not results:
                    _wake(self._has_sent)
                    return
                self._send(results)
                # The backlog may only be output that is not yet flushed. Flush it now,
                # so that the loop stops only if the client is not keeping up.
                if self._is_behind():
                    self._client.flush()
        except Exception as error:
            self._source, self._failure = None, error
            self._cancel_handler()

    def _send(self, results: Sequence[Any]) -> None:
        responses = self._calls.encode_all(results)
        self._client.connection.send(self.stream_id, *responses)
        self._client.flush_soon()

    def _is_behind(self) -> bool:
        pending_bytes = self._client.connection.pending_bytes(self.stream_id)
        return pending_bytes > _PENDING_BYTES_MAX

    def _tell(self, code: Code, text: str) -> None:
        self._source = None
        super()._tell(code, text)

    # ---- running the handler
    def _cancel_handler(self) -> None:
        self._task.cancel()

    async def _handle(self) -> None:
        method = cast("StreamMethod[Any, Any]", self._calls.method)
        try:
            await method.handler(self)
            self._tell(Code.OK, "")
        except BaseException as error:
            self._tell_error(self._failure or error)
        self._change(CallEvent.HANDLER_ENDED)

    def _ended(self, task: asyncio.Task[None]) -> None:
        if self.state is not CallState.OVER:  # the handler never began
            self._tell_error(asyncio.CancelledError())
        self._over()


def _wake(waiting: asyncio.Future[None] | None) -> None:
    if waiting is not None and not waiting.done():
        waiting.set_result(None)
