"""`ClientProtocol`: the connection of one gRPC client."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, cast

from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.rpc.rpc_errors import Code
from miniet.server.transport.clients import Clients, common_name_of, peer_of, uses_tls
from miniet.server.transport.closing import close_when_sent
from miniet.server.transport.header_log import IS_READING_CLIENT
from miniet.server.transport.open_call import OpenCall
from miniet.server.transport.stream_call import StreamCall
from miniet.server.transport.unary_call import UnaryCall
from miniet.wire import (
    CallAborted,
    CallStarted,
    Connection,
    Event,
    Limits,
    MessageReceived,
    RequestEnded,
)

_PING: Final = b"keepaliv"
_BACKLOG_EVENTS_MIN: Final = 256
"""The number of HTTP/2 events in one socket read that indicates a backlog.

In a backlog, the server skips each call that the client both started and reset within
that read. After a stall there can be thousands of such calls, which would delay the
calls that clients still wait for.
"""


@dataclass(slots=True, kw_only=True)
class ServerContext:
    """Settings and state that all connections of a server share."""

    call_metrics: CallMetrics
    clients: Clients
    limits: Limits
    keepalive_interval_s: float
    keepalive_timeout_s: float
    certificates_name_users: bool = False
    """Whether a call without a token authenticates as the certificate's common name."""
    calls: dict[str, MethodCalls] = field(default_factory=dict)
    unknown: Callable[[str], str] = str


class ClientProtocol(asyncio.Protocol):
    """Passes a client's bytes to `connection`, and the parsed messages to calls.

    connection: the state of HTTP/2 and gRPC.
    """

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.loop = asyncio.get_running_loop()
        # From Python 3.12 on, `writelines` of asyncio's own transports fails after a
        # close. It also never calls `pause_writing`, so a client that does not read
        # could fill the memory.
        self._is_uvloop = not isinstance(self.loop, asyncio.BaseEventLoop)
        self.connection = Connection(context.limits)
        self._calls: dict[int, OpenCall] = {}
        # Sizes of the large responses that are not yet sent, by stream id.
        self._held: dict[int, int] = {}
        self._can_write = True
        self._is_flush_due = False
        # Whether a download was in progress when shutdown began.
        self._is_downloading = False
        self._keepalive: asyncio.TimerHandle | None = None

    @property
    def peer(self) -> str:
        """The client's address, `host:port`; empty once the socket is closed."""
        return peer_of(self._transport)

    @property
    def certificate_name(self) -> str:
        """The client certificate's common name, if it is used as the user name."""
        if not self._context.certificates_name_users:
            return ""
        return common_name_of(self._transport)

    @property
    def call_count(self) -> int:
        """Number of open calls and unsent responses."""
        return self.connection.stream_count

    # ---- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not self._context.clients.admit(self, has_tls=uses_tls(transport)):
            self._transport.abort()
            return
        self._watch_over()
        self.flush()

    def connection_lost(self, error: Exception | None) -> None:
        self._can_write = False
        self._context.clients.forget(self)
        if self._keepalive is not None:
            self._keepalive.cancel()
        for call in list(self._calls.values()):
            call.abandon()
        for stream_id in list(self._held):
            self._let_go(stream_id)

    def eof_received(self) -> bool:
        return False  # close the socket; for a gRPC client, EOF means a disconnect

    def pause_writing(self) -> None:
        self._can_write = False

    def resume_writing(self) -> None:
        # On Python 3.13.0, a write to a closing transport makes the event loop spin.
        self._can_write = not self._transport.is_closing()
        self.flush()

    def data_received(self, data: bytes) -> None:
        self._context.call_metrics.arrive(len(data))
        self._is_flush_due = True  # this function flushes at its end
        before = IS_READING_CLIENT.set(True)
        try:
            events = self.connection.receive(data, self.loop.time())
        finally:
            IS_READING_CLIENT.reset(before)
        reset = _reset_calls(events) if len(events) >= _BACKLOG_EVENTS_MIN else None
        for event in events:
            if isinstance(event, MessageReceived):
                call = self._calls.get(event.stream_id)
                if call is not None:
                    call.put(event.message, event.is_last)
            elif isinstance(event, CallStarted):
                self._started(event, reset is not None and event.stream_id in reset)
            elif isinstance(event, RequestEnded):
                call = self._calls.get(event.stream_id)
                if call is not None:
                    call.put_end()
            elif isinstance(event, CallAborted):
                call = self._calls.get(event.stream_id)
                if call is not None:
                    call.abandon(event.status)
            else:
                self._context.clients.log_closure(self.peer, event.text)
                self._is_downloading = False
                self.close()
                return
        if self._held:
            self._check_held()
        self.flush()

    # ---- calls

    def _started(self, event: CallStarted, is_reset: bool) -> None:
        calls = self._context.calls.get(event.call.path)
        if calls is None:
            text = self._context.unknown(event.call.path)
            self.connection.end(event.stream_id, Code.UNIMPLEMENTED, text)
            metrics = self._context.call_metrics
            if observer := metrics.observer_of(event.call.path, event.call.metadata):
                observer.ended(Code.UNIMPLEMENTED)
            return
        if is_reset:
            calls.end(Code.CANCELED, calls.begin(event.call.metadata))
            if observer := calls.observer(event.call.metadata):
                observer.ended(Code.CANCELED)
            return
        kind = UnaryCall if calls.is_unary else StreamCall
        self._calls[event.stream_id] = kind(self, calls, event)

    def forget(self, stream_id: int) -> None:
        """Remove a finished call."""
        self._calls.pop(stream_id, None)
        self._context.clients.changed()

    def is_answering(self, stream_id: int) -> bool:
        """Return whether a call is open, or its response waits to be sent."""
        return not self._transport.is_closing() and (
            stream_id in self._calls or self.connection.pending_bytes(stream_id) > 0
        )

    def taken(self, stream_id: int) -> None:
        """Let the client send more, because the handler has read all messages."""
        self.connection.taken(stream_id)
        self.flush_soon()

    def end_streams(self) -> None:
        """End all streaming calls, and all calls that could wait forever.

        The client may begin new calls.
        """
        for call in list(self._calls.values()):
            if call.is_endless or isinstance(call, StreamCall):
                call.stop()

    # ---- large responses, counted until they are sent

    def hold(self, stream_id: int, response_bytes: int) -> None:
        """Count a large response as in flight until it is sent."""
        self._held[stream_id] = response_bytes
        self._context.call_metrics.hold(response_bytes)

    def _let_go(self, stream_id: int) -> None:
        self._context.call_metrics.let_go(self._held.pop(stream_id))

    def _check_held(self) -> None:
        """Stop counting the large responses that are no longer waiting to be sent.

        This covers a response that was discarded because the client reset its call.
        """
        for stream_id in list(self._held):
            if not self.connection.pending_bytes(stream_id):
                self._let_go(stream_id)

    # ---- writing

    def flush_soon(self) -> None:
        """Write all output at the end of this event loop iteration."""
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write as much output as the client can accept."""
        self._is_flush_due = False
        while self._can_write and self.connection.has_output:
            chunks, drained = self.connection.take_output()
            if self._is_uvloop:
                self._transport.writelines(chunks)
            else:
                self._transport.write(b"".join(chunks))
            for stream_id in drained:
                call = self._calls.get(stream_id)
                if isinstance(call, StreamCall):
                    call.drained()
                if stream_id in self._held:
                    self._let_go(stream_id)
                self._context.clients.changed()

    # ---- keepalive and closing

    def _watch_over(self) -> None:
        """Ping an idle client, and close its connection if it does not respond."""
        context = self._context
        silent_s = self.loop.time() - self.connection.last_received_s
        if not self.connection.last_received_s:
            silent_s = 0.0
        if silent_s >= context.keepalive_interval_s + context.keepalive_timeout_s:
            context.clients.log_closure(self.peer, "no response to a keepalive ping")
            self.abort()
            return
        wait_s = context.keepalive_interval_s - silent_s
        if wait_s <= 0:
            self.connection.ping(_PING)
            self.flush()
            wait_s = context.keepalive_timeout_s
        self._keepalive = self.loop.call_later(max(wait_s, 0.001), self._watch_over)

    def drain(self) -> None:
        """Begin a graceful shutdown: end the calls that could run forever.

        Also tell the client to use another connection from now on.
        """
        for call in list(self._calls.values()):
            if call.is_endless:
                call.stop()
            elif isinstance(call, StreamCall):
                self._is_downloading = True
        self._is_downloading |= bool(self._held)
        self.connection.drain()
        self.flush()

    def close(self) -> None:
        """Close the connection when everything written has been sent."""
        self.flush()
        # If shutdown interrupted a download (a large response or a finite stream), let
        # the client close the connection once it has read everything. The client sends
        # acknowledgements while it reads. If the server closed first, a proxy could not
        # forward them, and would drop the rest of the download.
        if self._transport.is_closing() or (
            self._is_downloading and not self.call_count
        ):
            return
        # Trailers may still wait behind a full write buffer.
        self._transport.write(b"".join(self.connection.take_output(0)[0]))
        close_when_sent(self._transport, self._context.clients)

    def abort(self) -> None:
        """Close the connection now."""
        self._transport.abort()


def _reset_calls(events: list[Event]) -> set[int]:
    """Return the IDs of the streams that were aborted without a status."""
    return {
        event.stream_id
        for event in events
        if isinstance(event, CallAborted) and event.status is None
    }
