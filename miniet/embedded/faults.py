"""Faults that a test injects into one run of an embedded server."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from difflib import get_close_matches
from functools import partial
from typing import Any

from miniet.embedded.time_travel import check_seconds
from miniet.engine.errors import StoppedError
from miniet.engine.requests import AlarmAction, AlarmType, RequestKind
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


@dataclass(eq=False)
class Failure:
    """An injected error. `count` is the number of calls that it has failed."""

    method: str
    code: Code
    message: str
    times: int | None
    count: int = 0


class Faults:
    """The active faults. They may overlap, and each may outlive `clear`.

    Calls are intercepted from the first `slow` or `failing` on; until then, they pay
    nothing.
    """

    def __init__(
        self, driver: Driver, calls: Mapping[str, MethodCalls], clients: Clients
    ) -> None:
        self._driver = driver
        self._calls = calls
        self._clients = clients
        self._is_intercepting = False
        self._failures: dict[Failure, None] = {}
        # Seconds of each delay, by a future that is done when the delay is lifted.
        self._delays: dict[asyncio.Future[None], float] = {}
        self._outages: set[object] = set()
        self._alarms: set[object] = set()
        self._clear_count = 0

    async def clear(self) -> None:
        """Undo all faults. Calls that are still delayed fail without running."""
        self._clear_count += 1
        self._failures.clear()
        while self._delays:
            self._delays.popitem()[0].cancel()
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
    async def slow(self, seconds: float) -> AsyncIterator[None]:
        """Delay each new call."""
        check_seconds(seconds)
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
        self, method: str, code: str, times: int | None, message: str | None
    ) -> AsyncIterator[Failure]:
        """Fail new calls of a method."""
        methods = {path.rpartition("/")[2] for path in self._calls}
        if not isinstance(method, str):
            raise TypeError(
                f"failing() takes one method name, not {method!r}; nest one block for "
                "each method"
            )
        if method not in methods:
            name = _GRPC_NAMES.get(method.title(), method.title())
            similar = get_close_matches(name, methods) or sorted(methods)
            raise ValueError(f"unknown method {method!r}; try {', '.join(similar)}")
        if times is not None and not (isinstance(times, int) and times >= 0):
            raise ValueError(f"times must be an integer of at least 0, not {times!r}")
        status = _code_of(code)
        message = message or _MESSAGES.get(status, "miniet: injected failure")
        failure = Failure(method, status, message, times)
        self._intercept()
        self._failures[failure] = None
        try:
            yield failure
        finally:
            self._failures.pop(failure, None)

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

    def _intercept(self) -> None:
        if not self._is_intercepting:
            self._is_intercepting = True
            for path, calls in self._calls.items():
                name = path.rpartition("/")[2]
                method: Any = calls.method
                handler = partial(self._handle, name, method.handler)
                calls.method = replace(method, handler=handler)

    async def _handle(
        self, method: str, handler: Callable[..., Awaitable[Any]], *arguments: Any
    ) -> Any:
        clear_count = self._clear_count
        for lifted, seconds in [*self._delays.items()]:
            await asyncio.wait([lifted], timeout=seconds)
        if clear_count != self._clear_count:
            raise StoppedError
        for failure in self._failures:
            if failure.method == method and failure.count != failure.times:
                failure.count += 1
                raise CallError(failure.code, failure.message)
        return await handler(*arguments)


def _code_of(code: str) -> Code:
    """Parse a status name; `grpc.StatusCode` members work too."""
    name = str(getattr(code, "name", code)).upper().replace("CANCELLED", "CANCELED")
    names = [each.name for each in Code if each is not Code.OK]
    if name not in names:
        raise ValueError(f"unknown error code {code!r}; use one of {', '.join(names)}")
    return Code[name]
