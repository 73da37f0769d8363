"""How the handler of a call is run, and how the call ends, on a loop that is ours.

What clients see of it over real sockets is in `embedded/`.
"""

import asyncio
import gc
import logging
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import pytest

from miniet.engine.errors import StoppedError
from miniet.pb import rpc_pb2
from miniet.releases import release_of
from miniet.server.member.driver import settle
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.method import Call, Kind, Method, StreamMethod, UnaryMethod
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.rpc.rpc_errors import Code
from miniet.server.transport.clients import Clients
from miniet.server.transport.open_call import TRANSITIONS, CallEvent, CallState
from miniet.server.transport.wire_protocol import ClientProtocol, ServerContext
from miniet.wire import Limits
from tests.simulation.loop import VirtualLoop
from tests.support import http2

Handler = Callable[[Call, Any], Coroutine[Any, Any, bytes]]

PATH = "/test.Test/Call"
RESET = http2.frame(http2.RST_STREAM, 0, 1, (8).to_bytes(4, "big"))
CALL = http2.call(1, PATH, b"")


class Line(asyncio.Transport):
    """A transport that keeps what is written and has no other end."""

    def __init__(self) -> None:
        super().__init__({"peername": ("::1", 4711, 0, 0)})
        self.written = b""

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data


def method_of(handler: Any, kind: Kind) -> Method:
    """Return the row of a handler whose results are responses already."""
    parse = rpc_pb2.PutRequest.FromString
    types = (rpc_pb2.PutRequest, rpc_pb2.PutResponse)
    if kind is Kind.UNARY:
        return UnaryMethod(PATH, *types, parse, handler, bytes)
    return StreamMethod(kind, PATH, *types, parse, handler, lambda result: [result])


class Rig:
    """A client's connection to a server of one method."""

    def __init__(self, handler: Handler, kind: Kind = Kind.UNARY) -> None:
        self.line = Line()
        self.loop = asyncio.get_running_loop()
        self.complaints: list[dict[str, Any]] = []
        self.loop.set_exception_handler(lambda _, what: self.complaints.append(what))
        self.call_metrics = CallMetrics()
        method = method_of(handler, kind)
        self.context = ServerContext(
            call_metrics=self.call_metrics,
            clients=Clients(1),
            limits=Limits(),
            keepalive_interval_s=7200.0,
            keepalive_timeout_s=20.0,
            calls={
                PATH: MethodCalls(method, self.call_metrics, 1 << 20, release_of("3.6"))
            },
        )
        self.protocol = ClientProtocol(self.context)
        self.protocol.connection_made(self.line)
        self.protocol.data_received(http2.PREFACE + http2.frame(http2.SETTINGS))
        self.line.written = b""

    def take(self, *frames: bytes) -> None:
        """Let frames come in together."""
        self.protocol.data_received(b"".join(frames))

    @property
    def codes(self) -> list[str]:
        """How calls have ended, in the words of the metrics."""
        [counters] = self.call_metrics.methods
        return [code.title for code in Code if counters.handled[code]]


# ---- every event in every state

WAYS = {
    CallState.WAITING: (),
    CallState.HANDLED: (CallEvent.REQUEST,),
    CallState.EXPIRED: (CallEvent.REQUEST, CallEvent.DEADLINE),
    CallState.ABANDONED: (CallEvent.REQUEST, CallEvent.CLIENT_LEFT),
    CallState.STOPPED: (CallEvent.REQUEST, CallEvent.SERVER_STOPS),
    CallState.OVER: (CallEvent.REQUEST, CallEvent.HANDLER_ENDED),
}
"""Events that lead a new unary call into each state."""

ENDS = {
    CallEvent.NO_REQUEST: "Internal",
    CallEvent.DEADLINE: "DeadlineExceeded",
    CallEvent.CLIENT_LEFT: "Canceled",
    CallEvent.HANDLER_ENDED: "OK",
}
"""How a call has ended for its client if this is the first of these events in it."""


class Driven:
    """One call, whose handler ends when it is told to and not when it is cancelled."""

    def __init__(self, kind: Kind) -> None:
        self._may_end = asyncio.Event()
        self.rig = Rig(self._handle, kind)
        self.rig.take(http2.header_frames(1, http2.header_block(PATH)))
        self.call = self.rig.protocol._calls[1]

    async def _handle(self, *_: object) -> bytes:
        while not self._may_end.is_set():
            with suppress(asyncio.CancelledError):
                await self._may_end.wait()
        return b"done"

    async def happen(self, event: CallEvent) -> None:
        """Let an event happen to the call."""
        {
            CallEvent.REQUEST: lambda: self.call.put(b"", False),
            CallEvent.NO_REQUEST: self.call.put_end,
            CallEvent.DEADLINE: self.call._expire,
            CallEvent.CLIENT_LEFT: self.call.abandon,
            CallEvent.SERVER_STOPS: self.call.stop,
            CallEvent.HANDLER_ENDED: self._may_end.set,
        }[event]()
        await rounds()


@pytest.mark.parametrize("event", CallEvent, ids=lambda event: event.name)
@pytest.mark.parametrize(
    ("kind", "state"),
    [
        *((Kind.UNARY, state) for state in CallState),
        *((Kind.BIDI_STREAM, state) for state in CallState if state),
    ],
    ids=lambda each: each.name,
)
def test_call_state_transitions_match_the_transition_table(
    kind: Kind, state: CallState, event: CallEvent
) -> None:
    async def test() -> None:
        driven = Driven(kind)
        await rounds()
        # The handler of a stream begins with the call.
        way = WAYS[state][kind is not Kind.UNARY :]
        for each in way:
            await driven.happen(each)
        assert driven.call.state == state
        await driven.happen(event)
        expected = TRANSITIONS.get((state, event), state)
        assert driven.call.state == expected
        assert driven.rig.call_metrics.calls_in_flight == (expected != CallState.OVER)
        if expected == CallState.WAITING:
            return
        await driven.happen(CallEvent.HANDLER_ENDED)
        assert driven.call.state == CallState.OVER
        assert driven.rig.call_metrics.calls_in_flight == 0
        told = [*way, event, CallEvent.HANDLER_ENDED]
        if state != CallState.WAITING:
            told = [each for each in told if each != CallEvent.NO_REQUEST]
        assert driven.rig.codes == [next(ENDS[each] for each in told if each in ENDS)]

    on_loop(test)


# ---- handlers


def on_loop(test: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run a test, which must leave nothing of its own behind."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(test())


async def rounds(count: int = 5) -> None:
    """Let the loop go round."""
    for _ in range(count):
        await asyncio.sleep(0)


def test_handler_that_never_awaits_responds_synchronously() -> None:
    async def handler(call: Call, request: object) -> bytes:
        return b"at once"

    async def test() -> None:
        rig = Rig(handler)
        rig.take(CALL)
        assert b"at once" in rig.line.written
        assert rig.codes == ["OK"]
        assert rig.protocol.call_count == rig.call_metrics.calls_in_flight == 0

    on_loop(test)


def test_handler_resumes_after_each_await() -> None:
    async def test() -> None:
        waits = [asyncio.get_running_loop().create_future() for _ in range(3)]

        async def handler(call: Call, request: object) -> bytes:
            await asyncio.sleep(0)
            found = [await wait for wait in waits]
            await asyncio.sleep(3.0)
            return bytes(found)

        rig = Rig(handler)
        rig.take(CALL)
        for number, wait in enumerate(waits):
            await rounds()
            wait.set_result(number)
        await rounds()
        assert not rig.line.written
        await asyncio.sleep(3.5)
        assert b"\x00\x01\x02" in rig.line.written
        assert rig.codes == ["OK"]

    on_loop(test)


def test_exception_of_an_awaited_future_is_raised_in_the_handler() -> None:
    async def test() -> None:
        wait = asyncio.get_running_loop().create_future()

        async def handler(call: Call, request: object) -> bytes:
            try:
                await wait
            except LookupError as error:
                return str(error).encode()
            return b"nothing"

        rig = Rig(handler)
        rig.take(CALL)
        wait.set_exception(LookupError("not here"))
        await rounds()
        assert b"not here" in rig.line.written

    on_loop(test)


def test_malformed_request_ends_the_call_once_with_internal() -> None:
    async def handler(call: Call, request: object) -> bytes:
        raise AssertionError("called")

    async def test() -> None:
        rig = Rig(handler)
        rig.take(http2.call(1, PATH, b"\x0a\xff"))
        await rounds()
        assert b"grpc: error unmarshalling request" in rig.line.written
        assert rig.codes == ["Internal"]
        assert rig.protocol.call_count == rig.call_metrics.calls_in_flight == 0

    on_loop(test)


def test_unary_call_without_a_request_is_rejected() -> None:
    async def handler(call: Call, request: object) -> bytes:
        raise AssertionError("called")

    async def test() -> None:
        rig = Rig(handler)
        rig.take(http2.header_frames(1, http2.header_block(PATH), end_stream=True))
        await rounds()
        assert b"grpc: a unary call requires exactly one request" in rig.line.written
        assert rig.codes == ["Internal"]
        assert rig.call_metrics.calls_in_flight == 0

    on_loop(test)


@pytest.mark.parametrize("waits", [False, True], ids=["at once", "later"])
def test_second_request_of_a_unary_call_is_ignored(waits: bool) -> None:
    async def handler(call: Call, request: rpc_pb2.PutRequest) -> bytes:
        if waits:
            await asyncio.sleep(0)
        return request.key

    async def test() -> None:
        rig = Rig(handler)
        first, second = (
            http2.message(rpc_pb2.PutRequest(key=key).SerializeToString())
            for key in (b"first", b"second")
        )
        headers = http2.header_frames(1, http2.header_block(PATH))
        rig.take(headers, http2.frame(http2.DATA, 1, 1, first + second))
        await rounds()
        assert b"first" in rig.line.written
        assert b"second" not in rig.line.written
        assert rig.codes == ["OK"]
        assert rig.call_metrics.calls_in_flight == 0

    on_loop(test)


DEADLINE = http2.header_frames(
    1, http2.header_block(PATH, [(b"grpc-timeout", b"2S")])
) + http2.frame(http2.DATA, 1, 1, http2.message(b""))


@pytest.mark.parametrize("wait_s", [3.0, 2.0], ids=["waits", "is about to go on"])
def test_a_deadline_ends_a_call_and_its_handler(wait_s: float) -> None:
    seen: list[str] = []

    async def handler(call: Call, request: object) -> bytes:
        try:
            await asyncio.sleep(wait_s)
        except asyncio.CancelledError:
            seen.append("cancelled")
            raise
        return b"late"

    async def test() -> None:
        rig = Rig(handler)
        rig.take(DEADLINE)
        await asyncio.sleep(4.0)
        assert b"context deadline exceeded" in rig.line.written
        assert b"late" not in rig.line.written
        assert seen == ["cancelled"]
        assert rig.codes == ["DeadlineExceeded"]
        assert rig.protocol.call_count == rig.call_metrics.calls_in_flight == 0
        assert rig.complaints == []

    on_loop(test)


def test_status_stays_deadline_exceeded_if_the_client_later_resets_the_call() -> None:
    async def handler(call: Call, request: object) -> bytes:
        try:
            await asyncio.sleep(3.0)
        finally:
            await asyncio.sleep(1.0)
        return b"late"

    async def test() -> None:
        rig = Rig(handler)
        rig.take(DEADLINE)
        await asyncio.sleep(2.5)
        rig.take(RESET)
        await asyncio.sleep(2.0)
        assert rig.codes == ["DeadlineExceeded"]
        assert rig.call_metrics.calls_in_flight == 0

    on_loop(test)


def test_unserializable_response_ends_the_call_with_unknown() -> None:
    async def handler(call: Call, request: object) -> bytes:
        return None  # type: ignore[return-value]

    async def test() -> None:
        rig = Rig(handler)
        rig.take(CALL)
        assert b"Unexpected TypeError" in rig.line.written
        assert rig.codes == ["Unknown"]
        assert rig.call_metrics.calls_in_flight == 0

    on_loop(test)


def test_stream_reset_before_its_handler_starts_is_cancelled() -> None:
    async def handler(*arguments: object) -> bytes:
        raise AssertionError("called")

    async def test() -> None:
        rig = Rig(handler, Kind.BIDI_STREAM)
        rig.take(CALL, RESET)
        await rounds()
        assert rig.codes == ["Canceled"]
        assert rig.call_metrics.calls_in_flight == 0
        assert rig.complaints == []

    on_loop(test)


def test_stream_stopped_before_its_handler_starts_gets_unavailable() -> None:
    async def handler(*arguments: object) -> bytes:
        raise AssertionError("called")

    async def test() -> None:
        rig = Rig(handler, Kind.BIDI_STREAM)
        rig.take(CALL)
        rig.protocol.end_streams()
        await rounds()
        assert b"etcdserver: server stopped" in rig.line.written
        assert rig.codes == ["Unavailable"]
        assert rig.complaints == []

    on_loop(test)


def test_handler_receives_peer_metadata_and_deadline() -> None:
    seen: list[object] = []

    async def handler(call: Call, request: object) -> bytes:
        seen.extend((call.peer, call.metadata.get("token"), call.deadline_s))
        return b""

    async def test() -> None:
        rig = Rig(handler)
        headers = [(b"grpc-timeout", b"2S"), (b"token", b"abc")]
        now_s = rig.loop.time()
        rig.take(
            http2.header_frames(1, http2.header_block(PATH, headers)),
            http2.frame(http2.DATA, 1, 1, http2.message(b"")),
        )
        assert seen == ["[::1]:4711", "abc", now_s + 2.0]

    on_loop(test)


@pytest.mark.parametrize("waits", [False, True], ids=["at once", "later"])
def test_handler_exception_fails_only_its_own_call(
    waits: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    calls = 0

    async def handler(call: Call, request: object) -> bytes:
        nonlocal calls
        calls += 1
        if waits:
            await asyncio.sleep(0)
        if calls == 1:
            raise ValueError("a bug")
        return b"well"

    async def test() -> None:
        rig = Rig(handler)
        rig.take(CALL)
        await rounds()
        assert b"Unexpected ValueError: a bug" in rig.line.written
        rig.take(http2.call(3, PATH, b""))
        await rounds()
        assert b"well" in rig.line.written
        assert rig.codes == ["OK", "Unknown"]
        assert rig.complaints == []

    with caplog.at_level(logging.ERROR):
        on_loop(test)
    [record] = caplog.records
    assert record.getMessage() == f"a gRPC handler failed method={PATH}"
    assert record.exc_info
    assert isinstance(record.exc_info[1], ValueError)


@pytest.mark.parametrize(
    "settle",
    [
        pytest.param(lambda wait: None, id="waits"),
        pytest.param(lambda wait: wait.set_result(b"late"), id="has its result"),
        pytest.param(lambda wait: wait.set_exception(LookupError()), id="has failed"),
        pytest.param(lambda wait: wait.cancel(), id="is cancelled"),
    ],
)
def test_client_disconnect_cancels_the_handler_once(
    settle: Callable[[asyncio.Future[bytes]], None],
) -> None:
    async def test() -> None:
        loop = asyncio.get_running_loop()
        waits: list[asyncio.Future[bytes]] = [loop.create_future()]
        seen: list[str] = []

        async def handler(call: Call, request: object) -> bytes:
            try:
                return await waits[0]
            except asyncio.CancelledError:
                seen.append("cancelled")
                await asyncio.sleep(1.0)
                seen.append("tidied")
                raise

        rig = Rig(handler)
        rig.take(CALL)
        await rounds()
        settle(waits[0])
        rig.take(RESET)
        await rounds()
        assert seen == ["cancelled"]
        assert rig.call_metrics.calls_in_flight == 1
        await asyncio.sleep(1.5)
        assert seen == ["cancelled", "tidied"]
        assert rig.codes == ["Canceled"]
        assert rig.call_metrics.calls_in_flight == 0
        waits.clear()  # asyncio complains now of what nobody has looked at
        assert rig.complaints == []
        assert b"grpc-status" not in rig.line.written

    on_loop(test)


def test_resetting_a_call_cancels_its_suspended_handler() -> None:
    async def test() -> None:
        seen: list[str] = []

        async def handler(call: Call, request: object) -> bytes:
            try:
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                seen.append("cancelled")
                raise
            return b"never"

        rig = Rig(handler)
        rig.take(CALL, RESET)
        await rounds()
        assert seen == ["cancelled"]
        assert rig.codes == ["Canceled"]

    on_loop(test)


def test_system_exit_in_a_handler_propagates() -> None:
    async def handler(call: Call, request: object) -> bytes:
        raise SystemExit(3)

    async def test() -> None:
        rig = Rig(handler)
        with pytest.raises(SystemExit):
            rig.take(CALL)
        assert rig.protocol.connection.stream_count == 0

    on_loop(test)


@pytest.mark.parametrize("refused", [False, True], ids=["answered", "refused"])
def test_finished_call_leaves_no_reference_cycles(refused: bool) -> None:
    async def test() -> None:
        loop = asyncio.get_running_loop()

        def wait() -> asyncio.Future[bytes]:
            future: asyncio.Future[bytes] = loop.create_future()
            loop.call_soon(settle, future, StoppedError() if refused else b"")
            return future

        async def handler(call: Call, request: object) -> bytes:
            return await wait()

        rig = Rig(handler)
        gc.collect()
        gc.disable()
        gc.set_debug(gc.DEBUG_SAVEALL)
        try:
            rig.take(CALL)
            await rounds()
            gc.collect()
            garbage = [type(each).__name__ for each in gc.garbage]
        finally:
            gc.set_debug(0)
            gc.garbage.clear()
            gc.enable()
        assert rig.codes == ["Unavailable" if refused else "OK"]
        assert "UnaryCall" not in garbage

    on_loop(test)


def test_calls_reset_before_they_start_are_counted_as_canceled_and_not_run():
    handled = []

    async def handler(call, request):
        handled.append(call.stream_id)
        return b""

    async def scene():
        rig, cancel = Rig(handler), (8).to_bytes(4, "big")
        streams = range(1, 6000, 2)
        rig.take(
            *(http2.call(stream, PATH, b"") for stream in streams),
            *(http2.frame(http2.RST_STREAM, 0, each, cancel) for each in streams[:-1]),
        )
        assert handled == [streams[-1]]
        [counters] = rig.call_metrics.methods
        assert (counters.started, counters.handled[Code.CANCELED]) == (3000, 2999)
        assert rig.call_metrics.calls_in_flight == 0

    asyncio.run(scene())
