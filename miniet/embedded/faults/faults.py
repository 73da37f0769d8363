"""Faults that a test injects into an embedded server, until it stops."""

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from miniet.clock import monotonic, to_seconds
from miniet.embedded.data import RootClient
from miniet.embedded.faults.black_hole import BlackHole
from miniet.embedded.faults.held_calls import AsyncHeldCalls, Turn
from miniet.embedded.faults.holds import Holds
from miniet.embedded.faults.methods import (
    LASTING_STREAMS,
    UNREAD_STREAM,
    Scope,
    Selector,
    Watching,
    calls_of,
    is_call,
    name_of,
)
from miniet.embedded.faults.results import Failure
from miniet.embedded.setup.arguments import check_count
from miniet.engine.errors import StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.transport.clients import Clients
from miniet.watch.watcher import Watcher, WatcherState

# Some clients classify errors by text, so these are texts that etcd sends.
_MESSAGES = {
    Code.UNAVAILABLE: "etcdserver: request timed out",
    Code.RESOURCE_EXHAUSTED: "etcdserver: too many requests",
    Code.DEADLINE_EXCEEDED: "context deadline exceeded",
    Code.PERMISSION_DENIED: "etcdserver: permission denied",
    Code.UNAUTHENTICATED: "etcdserver: invalid auth token",
    Code.OUT_OF_RANGE: "etcdserver: mvcc: required revision has been compacted",
    Code.NOT_FOUND: "etcdserver: requested lease not found",
    Code.DATA_LOSS: "etcdserver: corrupt cluster",
}

_POLL_S = 0.001


class Faults:
    """The active faults of one server.

    Faults may overlap. `clear` may undo a fault while its `async with` block is still
    open.

    A gRPC method's handler is wrapped only once a fault needs it, so calls have no
    overhead until then. The handlers of long-lived streams are always wrapped, because
    a later fault may apply to a request on a stream that is already open.

    failure_times: when an error was last injected, by gRPC method and message.
    """

    def __init__(
        self,
        driver: Driver,
        calls: Mapping[str, MethodCalls],
        clients: Clients,
        root: RootClient,
    ) -> None:
        self.holds = Holds(driver, root.call)
        self.failure_times: dict[tuple[str, str], float] = {}
        self._driver = driver
        self._calls = calls
        self._clients = clients
        self._intercepted: set[str] = set()
        self._held: list[AsyncHeldCalls] = []
        # Maps each failure to its selector, and to whether a call runs before it fails.
        self._failures: dict[Failure, tuple[Selector, bool]] = {}
        # Each `slow` block's call selector and delay in seconds. The key is a future
        # that is done when the block's delays should end early.
        self._delays: dict[asyncio.Future[None], tuple[Selector, float]] = {}
        self._outages: set[object] = set()
        self._silences: set[object] = set()
        self._black_hole: BlackHole | None = None
        self._had_black_hole = False  # since the last `clear`
        self._alarms: set[object] = set()
        self._clear_count = 0
        self._intercept(LASTING_STREAMS)

    @property
    def affects_connections(self) -> bool:
        """Whether clients may have to reconnect after `clear`."""
        return bool(self._outages) or self._had_black_hole

    async def clear(self) -> None:
        """Undo all faults. Calls that are delayed or held fail without running."""
        self._clear_count += 1
        self.holds.clear()
        self._driver.may_catch_up.set()
        self._failures.clear()
        self.failure_times.clear()
        while self._held:
            self._held.pop().end()
        while self._delays:
            self._delays.popitem()[0].cancel()
        if self._had_black_hole:
            # Drop the connections. Otherwise, the requests that the black hole held
            # back would reach the server after it has been reset.
            self._had_black_hole, self._clients.is_refusing = False, True
            await self._clients.drop()
            self._silences.clear()
            self._end_black_hole()
        self._outages.clear()
        self._clients.is_refusing = False
        if self._alarms:
            self._alarms.clear()
            await self._alarm(AlarmAction.DEACTIVATE)

    @asynccontextmanager
    async def unreachable(self) -> AsyncIterator[None]:
        """Drop all connections. The port stays bound, so no other process takes it."""
        self._outages.add(outage := object())
        self._clients.is_refusing = True
        try:
            await self._clients.drop()
            yield
        finally:
            self._outages.discard(outage)
            self._clients.is_refusing = bool(self._outages)

    @asynccontextmanager
    async def black_hole(self) -> AsyncIterator[None]:
        """Hold back all traffic of current and new connections."""
        self._silences.add(silence := object())
        self._black_hole = self._black_hole or BlackHole(self._clients)
        self._had_black_hole = True
        try:
            yield
        finally:
            self._silences.discard(silence)
            self._end_black_hole()

    def _end_black_hole(self) -> None:
        if self._black_hole is not None and not self._silences:
            black_hole, self._black_hole = self._black_hole, None
            black_hole.close()

    @asynccontextmanager
    async def slow(self, seconds: float, selector: Selector) -> AsyncIterator[None]:
        """Delay each new call that is selected."""
        seconds = to_seconds(seconds)
        self._intercept()
        lifted = asyncio.get_running_loop().create_future()
        self._delays[lifted] = selector, seconds
        try:
            yield
        finally:
            self._delays.pop(lifted, None)
            lifted.cancel()

    @asynccontextmanager
    async def holding_calls(
        self, selector: Selector, times: int | None
    ) -> AsyncIterator[AsyncHeldCalls]:
        """Hold each new call, or request of a stream, that is selected."""
        if times is not None:
            check_count("times", times, 0)
        self._intercept()
        self._held.append(held := AsyncHeldCalls(selector, times, self.holds))
        try:
            yield held
        finally:
            if held in self._held:
                self._held.remove(held)
            await held.release()

    @asynccontextmanager
    async def failing(
        self,
        selector: Selector,
        code: str,
        times: int | None,
        message: str | None,
        *,
        is_applied: bool = False,
    ) -> AsyncIterator[Failure]:
        """Fail the selected calls, either instead of running them or afterwards."""
        method = selector.method
        if is_applied and method and not calls_of(self._calls, method).is_unary:
            raise ValueError(
                f"{method} is a stream; use black_hole() or drop_connections() to lose "
                "its responses"
            )
        if times is not None:
            check_count("times", times, 0)
        status = _code_of(code)
        message = message or _MESSAGES.get(status, "miniet: injected failure")
        failure = Failure(method, status, message, times)
        self._intercept()
        self._failures[failure] = selector, is_applied
        try:
            yield failure
        finally:
            self._failures.pop(failure, None)

    def watchers(self, scope: Scope) -> dict[Watcher, Watching]:
        """Return the watchers in a scope, except those canceled as compacted."""
        return {
            watcher: Watching(
                (watcher.key, watcher.range_end),
                id(stream),
                watcher.state is WatcherState.SYNCED,
            )
            for stream in self._driver.engine.watch.streams()
            for watcher in stream.watchers()
            if watcher.state is not WatcherState.COMPACTED
            and scope.includes(
                stream.call, (watcher.key, watcher.range_end), watcher.start_revision
            )
        }

    @asynccontextmanager
    async def delaying_other_watchers(self, scope: Scope) -> AsyncIterator[None]:
        """Stall the clients that watch a scope's keys without using its endpoint.

        Their open streams send nothing, and their new Watches are held.
        """
        outside = replace(scope, is_proxied=False)
        wakeups = {w.outbox: w.outbox._on_output for w in self.watchers(outside)}
        for outbox in wakeups:
            outbox._on_output = lambda: None
        try:
            async with self.holding_calls(Selector("Watch", outside), None):
                yield
        finally:
            for outbox, wake in wakeups.items():
                outbox._on_output = wake
                if len(outbox):
                    wake()

    @asynccontextmanager
    async def holding_catch_up(self) -> AsyncIterator[None]:
        """Let watchers start at past revisions, but withhold their past events."""
        self._driver.may_catch_up.clear()
        try:
            yield
        finally:
            self._driver.may_catch_up.set()

    async def catch_up_one_revision(self, scope: Scope) -> None:
        """During `holding_catch_up`, send a scope's watchers one past revision."""
        watch, gate = self._driver.engine.watch, self._driver.may_catch_up
        awaited = self.watchers(scope)

        def positions() -> list[int]:
            return [
                each.min_revision for each in awaited if each in watch.places.unsynced
            ]

        passes, before = watch._passes, positions()
        usual, passes.batch_revisions_max = passes.batch_revisions_max, 1
        try:
            while before and positions() == before and not gate.is_set():
                # Setting and immediately clearing the event wakes only the catch-up
                # pass that is already waiting for it. The next pass blocks again.
                gate.set()
                gate.clear()
                await sleep(_POLL_S)
        finally:
            passes.batch_revisions_max = usual

    def cancel_watches(self, reason: str) -> int:
        """Cancel all watchers, and return their number; their streams stay open."""
        if not isinstance(reason, str):
            raise TypeError(f"reason must be a str, not {reason!r}")
        watchers = [
            (stream, watcher.watch_id)
            for stream in self._driver.engine.watch.streams()
            for watcher in stream.watchers()
        ]
        for stream, watch_id in watchers:
            stream.cancel(watch_id, reason)
        return len(watchers)

    @asynccontextmanager
    async def no_space(self) -> AsyncIterator[None]:
        """Raise the NOSPACE alarm for the duration of a block.

        If the backend quota had already raised the alarm, it stays after the block.
        """
        alarm, alarms = object(), self._driver.engine.alarms
        try:
            with self.holds.writing("no_space"):
                if self._alarms or not alarms.is_up(AlarmType.NOSPACE):
                    self._alarms.add(alarm)
                    await self._alarm(AlarmAction.ACTIVATE)
            yield
        finally:
            is_last = self._alarms == {alarm}
            self._alarms.discard(alarm)
            if is_last:
                await self._alarm(AlarmAction.DEACTIVATE)

    async def _alarm(self, action: AlarmAction) -> None:
        request = rpc_pb2.AlarmRequest(
            action=action.name,
            alarm="NOSPACE",
            memberID=self._driver.engine.config.member.member_id,
        )
        applied = self._driver.propose(RequestKind.ALARM, request.SerializeToString())
        if action is AlarmAction.DEACTIVATE and self.holds.stop_writes:
            # `Server.hold` is blocking writes, so do not wait for the alarm's raft
            # entry. The entry is applied when writes resume.
            applied.cancel()
        else:
            await applied

    def _intercept(self, names: Collection[str] | None = None) -> None:
        """Wrap the handlers of these methods, or of all, so that faults apply."""
        for path, calls in self._calls.items():
            name = name_of(path)
            if path not in self._intercepted and (names is None or name in names):
                self._intercepted.add(path)
                method: Any = calls.method
                handle = self._handle if calls.is_unary else self._handle_stream
                calls.method = replace(method, handler=partial(handle, name, method))

    @property
    def _selects_calls(self) -> bool:
        return bool(self._held or self._delays or self._failures)

    async def _handle(self, name: str, method: Any, caller: Any, request: Any) -> Any:
        run = partial(method.handler, caller, request)
        if not self._selects_calls:
            return await run()
        # A put arrives as a tuple whose first item is the serialized request.
        if isinstance(request, tuple):
            request = method.request_type.FromString(request[0])
        with closing(Turn(caller)) as turn:
            await self._hold(name, request, turn)
            await self._delay(lambda each: each.selects(name, request), turn)
            if method.is_endless:
                # This call, such as a lock request, may wait for a call that is queued
                # behind it. Let the next call start now, to avoid a deadlock.
                turn.close()
            await self._fail(
                name, lambda each: each.selects(name, request, caller), run
            )
            return await run()

    def _handle_stream(self, name: str, method: Any, stream: Any) -> Any:
        # This method is not a coroutine, because a coroutine's frame would add to the
        # memory of every open stream.
        handle = partial(self._begin_stream, name, method)
        handler = handle if self._selects_calls else method.handler
        return handler(_CheckedStream(stream, self, name))

    async def _begin_stream(self, name: str, method: Any, stream: Any) -> None:
        with closing(Turn(stream)) as turn:
            if name == UNREAD_STREAM:
                await self._hold(name, None, turn)
            await self._delay(lambda each: each.selects_call(name), turn)
        await self._fail(name, lambda each: each.selects_call(name))
        await method.handler(stream)

    async def check_request(self, name: str, stream: Any, request: Any) -> None:
        """Apply the faults to a request of a stream."""
        if not (self._selects_calls and is_call(name, request)):
            return
        with closing(Turn(stream)) as turn:
            await self._hold(name, request, turn)
            await self._delay(lambda each: each.selects_request(name, request), turn)
        await self._fail(name, lambda each: each.selects(name, request))

    async def _hold(self, name: str, request: Any, turn: Turn) -> None:
        """Wait until each matching `holding_calls` block releases this call.

        The call waits for the blocks in the order in which they were entered.
        """
        clear_count = self._clear_count
        for held, arrival in [(each, each.note(name, request)) for each in self._held]:
            await held.admit(arrival, name, request, turn)
        if clear_count != self._clear_count:
            raise StoppedError

    async def _delay(self, selects: Callable[[Selector], bool], turn: Turn) -> None:
        """Sleep for the delay of each `slow` block that matches a call."""
        clear_count = self._clear_count
        for lifted, (selector, seconds) in [*self._delays.items()]:
            if selects(selector):
                turn.step_aside()
                await asyncio.wait([lifted], timeout=seconds)
        if clear_count != self._clear_count:
            raise StoppedError

    async def _fail(
        self,
        name: str,
        selects: Callable[[Selector], bool],
        run: Callable[[], Awaitable[Any]] | None = None,
    ) -> None:
        """Raise the error of the first injected failure that matches a call.

        Args:
            run: runs the call before the error, for `losing_responses`; None for a
                stream.
        """
        for failure, (selector, is_applied) in self._failures.items():
            if (run or not is_applied) and selects(selector) and failure.takes(name):
                if run and is_applied:
                    # The injected error also replaces the server's own error.
                    with suppress(RequestError):
                        await run()
                self.failure_times[name, failure.message] = monotonic()
                raise CallError(failure.code, failure.message)


class _CheckedStream:
    """A stream that applies the faults to each request before its handler gets it."""

    __slots__ = ("_faults", "_name", "_stream")

    def __init__(self, stream: Any, faults: Faults, name: str) -> None:
        self._stream = stream
        self._faults = faults
        self._name = name

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    async def receive(self) -> Any:
        request = await self._stream.receive()
        if request is not None:
            await self._faults.check_request(self._name, self._stream, request)
        return request


def _code_of(code: str) -> Code:
    """Parse a status name; `grpc.StatusCode` members work too."""
    name = str(getattr(code, "name", code)).upper().replace("CANCELLED", "CANCELED")
    names = [each.name for each in Code if each is not Code.OK]
    if name not in names:
        raise ValueError(f"unknown error code {code!r}; use one of {', '.join(names)}")
    return Code[name]
