"""`OpenCall`: an open gRPC call, and its state machine.

                REQUEST             HANDLER_ENDED
    WAITING ──────────────► HANDLED ─────────────────────────┐
     │                       │ │ │                           │
     │         ┌── DEADLINE ─┘ │ └─ SERVER_STOPS ─┐          │
     │         ▼               │ CLIENT_LEFT      ▼          │
     │      EXPIRED            ▼               STOPPED       │
     │         │           ABANDONED              │          ▼
     │         └───────────────┴──────────────────┴───────► OVER
     └─ NO_REQUEST, DEADLINE, CLIENT_LEFT ──────────────────►

Two transitions are not drawn: from STOPPED, DEADLINE leads to EXPIRED, and CLIENT_LEFT
leads to ABANDONED. In EXPIRED, ABANDONED and STOPPED, the handler was cancelled and is
cleaning up. An event that `TRANSITIONS` does not list for a state changes nothing, for
example a second request of a unary call, or a client that disconnects after its
deadline.
"""

import asyncio
from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType
from typing import Final, Protocol

from miniet.common.terminal import get_logger
from miniet.engine.errors import StoppedError
from miniet.errors import RequestError
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.wire import CallStarted, Connection

logger = get_logger(__name__)


# IntEnum, because its hash takes half the time of an Enum's, and every put makes two
# lookups.
class CallState(IntEnum):
    """The state of a call."""

    WAITING = 0
    """The request has not arrived yet. Streaming calls skip this state."""
    HANDLED = 1
    """The handler runs."""
    EXPIRED = 2
    """The deadline has passed, and the client was sent DEADLINE_EXCEEDED."""
    ABANDONED = 3
    """The client has disconnected, or reset the call."""
    STOPPED = 4
    """The server is ending the call, and sends the status once the handler ends."""
    OVER = 5


class CallEvent(IntEnum):
    """The events that change the state of a call."""

    REQUEST = 0
    NO_REQUEST = 1
    """The client ended its side of the call without sending a request."""
    DEADLINE = 2
    CLIENT_LEFT = 3
    SERVER_STOPS = 4
    HANDLER_ENDED = 5


_STATE, _EVENT = CallState, CallEvent

TRANSITIONS: Final = MappingProxyType(
    {
        (_STATE.WAITING, _EVENT.REQUEST): _STATE.HANDLED,
        (_STATE.WAITING, _EVENT.NO_REQUEST): _STATE.OVER,
        (_STATE.WAITING, _EVENT.DEADLINE): _STATE.OVER,
        (_STATE.WAITING, _EVENT.CLIENT_LEFT): _STATE.OVER,
        (_STATE.HANDLED, _EVENT.DEADLINE): _STATE.EXPIRED,
        (_STATE.HANDLED, _EVENT.CLIENT_LEFT): _STATE.ABANDONED,
        (_STATE.HANDLED, _EVENT.SERVER_STOPS): _STATE.STOPPED,
        (_STATE.HANDLED, _EVENT.HANDLER_ENDED): _STATE.OVER,
        (_STATE.EXPIRED, _EVENT.HANDLER_ENDED): _STATE.OVER,
        (_STATE.ABANDONED, _EVENT.HANDLER_ENDED): _STATE.OVER,
        (_STATE.STOPPED, _EVENT.DEADLINE): _STATE.EXPIRED,
        (_STATE.STOPPED, _EVENT.CLIENT_LEFT): _STATE.ABANDONED,
        (_STATE.STOPPED, _EVENT.HANDLER_ENDED): _STATE.OVER,
    }
)
"""(state, event) -> next state; an unlisted combination leaves the state unchanged."""
# Every call uses this value, and a global is faster to read than an enum member; see
# `unary_call`.
_HANDLER_ENDED: Final = CallEvent.HANDLER_ENDED


class CallerConnection(Protocol):
    """The part of a client's connection that a call needs."""

    loop: asyncio.AbstractEventLoop
    connection: Connection

    @property
    def peer(self) -> str:
        """The client's address."""
        ...

    @property
    def certificate_name(self) -> str:
        """The client certificate's common name, if it is used as the user name."""
        ...

    def forget(self, stream_id: int) -> None:
        """Remove a finished call."""
        ...

    def flush(self) -> None:
        """Write as much output as the client can accept."""
        ...

    def flush_soon(self) -> None:
        """Write all output at the end of this event loop iteration."""
        ...

    def taken(self, stream_id: int) -> None:
        """Let the client send more, because the handler has read all messages."""
        ...

    def is_answering(self, stream_id: int) -> bool:
        """Return whether a call is open, or its response waits to be sent."""
        ...

    def hold(self, stream_id: int, response_bytes: int) -> None:
        """Count a large response as in flight until it is sent."""
        ...


class OpenCall:
    """An open gRPC call, passed to the handler as a `method.Call`."""

    __slots__ = (
        "_begun_s",
        "_calls",
        "_client",
        "_code",
        "_deadline",
        "_headers",
        "_observer",
        "state",
        "stream_id",
    )

    def __init__(
        self,
        client: CallerConnection,
        calls: MethodCalls,
        event: CallStarted,
        state: CallState,
    ) -> None:
        self.stream_id = event.stream_id
        self.state = state
        self._client = client
        self._calls = calls
        # The call's final status code; None while the call is open. Once it is set,
        # results and errors are neither sent nor counted.
        self._code: Code | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._headers = headers = event.call
        self._begun_s = calls.begin(headers.metadata)
        self._observer = calls.observer(headers.metadata)
        if headers.timeout_s is not None:
            self._deadline = client.loop.call_later(headers.timeout_s, self._expire)

    @property
    def client(self) -> CallerConnection:
        """The connection of this call."""
        return self._client

    @property
    def is_endless(self) -> bool:
        """Whether the call may last until a disconnect or server shutdown."""
        return self._calls.method.is_endless

    # ---- used by the handler
    @property
    def peer(self) -> str:
        """The client's address, `host:port`."""
        return self._client.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        """Headers of the call, by lowercase name."""
        return self._headers.metadata

    @property
    def certificate_name(self) -> str:
        """The client certificate's common name, if it is used as the user name."""
        return self._client.certificate_name

    @property
    def deadline_s(self) -> float | None:
        """The call's deadline on the event loop's clock, or None if it has none."""
        return None if self._deadline is None else self._deadline.when()

    # ---- events

    def put(self, message: bytes, is_last: bool) -> None:
        """Deliver a request; `is_last` means that the client will send no more."""
        raise NotImplementedError

    def put_end(self) -> None:
        """Signal the end of the requests, if no `put` had `is_last` set."""
        raise NotImplementedError

    def abandon(self, status: int | None = None) -> None:
        """End a call that the client abandoned, or that the connection rejected.

        Args:
            status: the gRPC code that the connection has already sent, to reject one of
                the call's messages. None if the client disconnected or reset the call.
        """
        if self._change(CallEvent.CLIENT_LEFT):
            self._code = Code.CANCELED if status is None else Code(status)
            self._leave()

    def stop(self) -> None:
        """End the call from the server's side, for example at shutdown."""
        if self._change(CallEvent.SERVER_STOPS):
            self._leave()

    def _expire(self) -> None:
        if self._change(CallEvent.DEADLINE):
            self._tell(Code.DEADLINE_EXCEEDED, "context deadline exceeded")
            self._leave()

    def _change(self, event: CallEvent) -> bool:
        """Change the state by `TRANSITIONS`; return False if nothing changes."""
        state = TRANSITIONS.get((self.state, event))
        if state is None:
            return False
        self.state = state
        return True

    # ---- ending the call
    def _leave(self) -> None:
        """End the call now, or as soon as its handler has ended."""
        if self.state is CallState.OVER:
            self._over()
        else:
            self._cancel_handler()

    def _cancel_handler(self) -> None:
        """Raise `asyncio.CancelledError` in the handler, at its current `await`."""
        raise NotImplementedError

    def _over(self) -> None:
        """Remove and count the call; its handler has ended or never began."""
        assert self._code is not None
        if self._observer is not None:
            is_cut = self.state in (CallState.EXPIRED, CallState.STOPPED)
            self._observer.ended(Code.CANCELED if is_cut else self._code)
        self._change(_HANDLER_ENDED)
        if self._deadline is not None:
            self._deadline.cancel()
        self._client.forget(self.stream_id)
        self._calls.end(self._code, self._begun_s)

    def _tell(self, code: Code, text: str) -> None:
        """Send the client the final status; do nothing if it already has one."""
        if self._code is None:
            self._code = code
            self._client.connection.end(self.stream_id, code, text)
            self._client.flush_soon()

    def _tell_error(self, error: BaseException) -> None:
        """Send the client the status for an error of the handler."""
        if isinstance(error, asyncio.CancelledError):
            if self.state is CallState.STOPPED:
                error = StoppedError()
            else:
                error = CallError(Code.CANCELED, "context canceled")
        if isinstance(error, RequestError):
            status = self._calls.status_of(error)
            self._tell(status.code, status.message)
            return
        self._tell(Code.UNKNOWN, f"Unexpected {type(error).__name__}: {error}")
        if not isinstance(error, Exception):
            raise error  # such as KeyboardInterrupt, which must end the process
        path = self._calls.method.path
        logger.error("a gRPC handler failed method=%s", path, exc_info=error)
