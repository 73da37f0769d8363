"""`UnaryCall`: a call with one request and one response."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.recorders import LARGE_RESPONSE_BYTES
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.transport.open_call import (
    CallerConnection,
    CallEvent,
    CallState,
    OpenCall,
)
from miniet.wire import CallStarted


class UnaryCall(OpenCall):
    """A call with one request and one response.

    The call drives its handler's coroutine directly. The first step runs immediately,
    and each further step runs when the awaited future is done. `asyncio.Task` does the
    same, but its overhead would be a tenth of a put's time: an event loop iteration
    before the first step, a name, and an entry in the set of all tasks. As a result,
    there is no current task while a handler runs, so the handler cannot use
    `asyncio.timeout`.
    """

    __slots__ = ("_handling", "_is_cancelled", "_wait")

    def __init__(
        self, client: CallerConnection, calls: MethodCalls, event: CallStarted
    ) -> None:
        super().__init__(client, calls, event, CallState.WAITING)
        # The handler's coroutine; None before it starts and after it ends. Its frame
        # refers to this object, so keeping it would leave a reference cycle for the
        # garbage collector.
        self._handling: Coroutine[Any, Any, Any] | None = None
        self._wait: asyncio.Future[Any] | None = None
        self._is_cancelled = False

    def put(self, message: bytes, is_last: bool) -> None:
        if not self._change(CallEvent.REQUEST):
            return  # as in etcd, only the first request counts
        try:
            request = self._calls.parse(message, self._observer)
        except CallError as error:
            self._fail(error)
            return
        method: Any = self._calls.method  # a `UnaryMethod`
        self._handling = method.handler(self, request)
        self._step(None)

    def put_end(self) -> None:
        if self._change(CallEvent.NO_REQUEST):
            self._tell(Code.INTERNAL, "grpc: a unary call requires exactly one request")
            self._over()

    def _cancel_handler(self) -> None:
        if self._wait is None or not self._wait.cancel():
            # The next step is already scheduled, and will raise the error.
            self._is_cancelled = True

    def _step(self, waited: asyncio.Future[Any] | None) -> None:
        """Run the handler until it waits again or ends."""
        # If the future failed, its error refers to this frame. Without `del`, the frame
        # would refer to the future: a reference cycle.
        del waited
        self._wait = None
        assert self._handling is not None
        try:
            if self._is_cancelled:
                self._is_cancelled = False
                wait = self._handling.throw(asyncio.CancelledError())
            else:
                wait = self._handling.send(None)
        except StopIteration as end:
            result = end.value
        except BaseException as error:
            self._fail(error)
            return
        else:
            self._step_after(wait)
            return
        self._handling = None
        try:
            self._respond(result)
        except Exception as error:
            self._tell_error(error)
        self._over()

    def _step_after(self, wait: asyncio.Future[Any] | None) -> None:
        """Run the next step when `wait` is done; if None, in the next iteration."""
        if wait is None:
            self._client.loop.call_soon(self._step, None)
            return
        # `asyncio.Task` does the same with a future that its coroutine awaits.
        wait._asyncio_future_blocking = False
        wait.add_done_callback(self._step)
        self._wait = wait

    def _respond(self, result: object) -> None:
        if self._code is not None:
            return  # the status was already sent; the handler ignored its cancellation
        client = self._client
        response = self._calls.encode(result)
        if len(response) >= LARGE_RESPONSE_BYTES:
            client.hold(self.stream_id, len(response))
        client.connection.respond(self.stream_id, response)
        client.flush_soon()
        self._code = Code.OK

    def _fail(self, error: BaseException) -> None:
        self._handling = None
        self._tell_error(error)
        self._over()
