"""Faults that a test injects into one run of an embedded server."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from typing import Any

from miniet.embedded.arguments import to_seconds
from miniet.embedded.black_hole import BlackHole
from miniet.embedded.data import RootClient
from miniet.embedded.holds import Holds
from miniet.embedded.recorder import Recorder
from miniet.embedded.results import Failure as Failure
from miniet.embedded.results import Recording
from miniet.engine.errors import StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.transport.clients import Clients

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
# Client libraries have their own names for these methods.
_GRPC_NAMES = {"Get": "Range", "Delete": "DeleteRange", "Transaction": "Txn"}


class Faults:
    """The active faults. They may overlap, and each may outlive `clear`.

    Calls are intercepted from the first fault or recording that needs it; until then,
    they pay nothing.
    """

    def __init__(
        self,
        driver: Driver,
        calls: Mapping[str, MethodCalls],
        clients: Clients,
        root: RootClient,
    ) -> None:
        self.holds = Holds(driver, root.call)
        self._driver = driver
        self._calls = calls
        self._clients = clients
        self._is_intercepting = False
        self._recorder = Recorder()
        # For each failure, whether its calls run first.
        self._failures: dict[Failure, bool] = {}
        # Seconds of each delay, by a future that is done when the delay is lifted.
        self._delays: dict[asyncio.Future[None], float] = {}
        self._outages: set[object] = set()
        self._silences: set[object] = set()
        self._black_hole: BlackHole | None = None
        self._had_black_hole = False  # since the last `clear`
        self._alarms: set[object] = set()
        self._clear_count = 0

    @property
    def affects_connections(self) -> bool:
        """Whether clients may have to reconnect after `clear`."""
        return bool(self._outages) or self._had_black_hole

    async def clear(self) -> None:
        """Undo all faults. Calls that are still delayed fail without running."""
        self._clear_count += 1
        self.holds.clear()
        self._failures.clear()
        self._recorder.clear()
        while self._delays:
            self._delays.popitem()[0].cancel()
        if self._had_black_hole:
            # Requests that were held back must not arrive after a reset.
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
    async def slow(self, seconds: float) -> AsyncIterator[None]:
        """Delay each new call."""
        seconds = to_seconds(seconds)
        self._intercept()
        lifted = asyncio.get_running_loop().create_future()
        self._delays[lifted] = seconds
        try:
            yield
        finally:
            self._delays.pop(lifted, None)
            lifted.cancel()

    @asynccontextmanager
    async def failing(
        self,
        method: str,
        code: str,
        times: int | None,
        message: str | None,
        *,
        is_applied: bool = False,
    ) -> AsyncIterator[Failure]:
        """Fail new calls of a method, instead of running them or afterwards."""
        if not isinstance(method, str):
            raise TypeError(
                f"a fault takes one method name, not {method!r}; nest one block for "
                "each method"
            )
        if not self._calls_of(method).is_unary and is_applied:
            raise ValueError(
                f"{method} is a stream; use black_hole() or drop_connections() to lose "
                "its responses"
            )
        if times is not None and not (isinstance(times, int) and times >= 0):
            raise ValueError(f"times must be an integer of at least 0, not {times!r}")
        status = _code_of(code)
        message = message or _MESSAGES.get(status, "miniet: injected failure")
        failure = Failure(method, status, message, times)
        self._intercept()
        self._failures[failure] = is_applied
        try:
            yield failure
        finally:
            self._failures.pop(failure, None)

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

    def recording(
        self, methods: Sequence[str]
    ) -> AbstractAsyncContextManager[Recording]:
        """Record new calls of these methods, or of all."""
        for method in methods:
            self._calls_of(method)
        self._intercept()
        return self._recorder.recording(methods)

    @asynccontextmanager
    async def no_space(self) -> AsyncIterator[None]:
        """Raise the NOSPACE alarm. An alarm that the quota has raised stays."""
        alarm = object()
        if self._alarms or not self._driver.engine.alarms.is_up(AlarmType.NOSPACE):
            self._alarms.add(alarm)
        try:
            if alarm in self._alarms:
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
        await self._driver.propose(RequestKind.ALARM, request.SerializeToString())

    def _calls_of(self, method: str) -> MethodCalls:
        """Look up a method by its name; raise `ValueError` with similar names."""
        methods = {_name(path): calls for path, calls in self._calls.items()}
        if not isinstance(method, str) or method not in methods:
            name = str(method).title()
            similar = get_close_matches(_GRPC_NAMES.get(name, name), methods)
            names = ", ".join(similar or sorted(methods))
            raise ValueError(f"unknown method {method!r}; try {names}")
        return methods[method]

    def _intercept(self) -> None:
        if not self._is_intercepting:
            self._is_intercepting = True
            for path, calls in self._calls.items():
                method: Any = calls.method
                faulty = partial(self._handle, _name(path), method.handler)
                handler = partial(self._recorder.handle, _name(path), calls, faulty)
                calls.method = replace(method, handler=handler)

    async def _handle(
        self, method: str, handler: Callable[..., Awaitable[Any]], *arguments: Any
    ) -> Any:
        clear_count = self._clear_count
        for lifted, seconds in [*self._delays.items()]:
            await asyncio.wait([lifted], timeout=seconds)
        if clear_count != self._clear_count:
            raise StoppedError
        failure = next((each for each in self._failures if each.takes(method)), None)
        if failure is None:
            return await handler(*arguments)
        if self._failures[failure]:
            with suppress(RequestError):  # a rejection is lost too
                await handler(*arguments)
        raise CallError(failure.code, failure.message)


def _name(path: str) -> str:
    return path.rpartition("/")[2]


def _code_of(code: str) -> Code:
    """Parse a status name; `grpc.StatusCode` members work too."""
    name = str(getattr(code, "name", code)).upper().replace("CANCELLED", "CANCELED")
    names = [each.name for each in Code if each is not Code.OK]
    if name not in names:
        raise ValueError(f"unknown error code {code!r}; use one of {', '.join(names)}")
    return Code[name]
