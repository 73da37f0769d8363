"""Stops writes at a stage of the write path, so that they can be inspected there."""

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from typing import Any, Final

from google.protobuf.message import Message

from miniet.clock import monotonic
from miniet.common.keys import to_bytes
from miniet.engine import Engine
from miniet.engine.errors import RequestTimeoutError
from miniet.errors import RequestError
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver

_STAGES: Final = ("wal", "apply", "commit")
_POLL_S: Final = 0.001

calling_thread: ContextVar[int | None] = ContextVar("calling_thread", default=None)
"""The ID of the test's thread that made the current `Server` call; None if
`AsyncServer` is used directly."""


class Holds:
    """The active `Server.hold` blocks, each of which pauses a stage of writes.

    The blocks may overlap. A server gets a new `Holds` at each startup.

    Args:
        call: calls a gRPC method of the server as root.
    """

    def __init__(
        self, driver: Driver, call: Callable[[str, Message], Awaitable[Any]]
    ) -> None:
        self._driver = driver
        self._call = call
        self._stages: dict[object, str] = {}
        # Maps each hold to the thread or task that began it.
        self._holders: dict[object, object] = {}
        self._puts: list[asyncio.Future[Any]] = []  # started, but not yet awaited

    @property
    def stop_writes(self) -> bool:
        """Whether a hold keeps writes from being applied."""
        return self._is_held("wal", "apply")

    @contextmanager
    def writing(self, control: str) -> Iterator[None]:
        """Wrap a method that writes; raise `RequestError` if a hold blocks it.

        `control` is the method's name, for the error message. If the calling thread or
        task began the hold, the method fails immediately, because waiting would
        deadlock. If another thread or task began the hold, the method waits, because
        the hold may end before the write times out.
        """
        for hold, stage in self._stages.items():
            if stage != "commit" and self._holders[hold] == _caller():
                raise RequestError(
                    f'{control}() would wait for the end of hold("{stage}"); call it '
                    "outside the block, or write with the hold's put()"
                )
        try:
            yield
        except RequestError as error:
            is_timeout = isinstance(error.__cause__ or error, RequestTimeoutError)
            if is_timeout and self.stop_writes:
                raise RequestError(
                    f"{control}() timed out behind the hold of another thread or task; "
                    "its write is applied when that hold ends"
                ) from error
            raise

    @asynccontextmanager
    async def hold(self, stage: str) -> AsyncIterator[AsyncHold]:
        """Stop writes before a stage; on exit, wait until they have passed it."""
        if stage not in _STAGES:
            raise ValueError(
                f'stage must be "wal", "apply" or "commit", not {stage!r:.80}; to hold '
                "the calls of a method, use holding_calls()"
            )
        await self._settle()
        if stage == "commit":
            self.commit()  # so that the open transaction has only the block's writes
        self._stages[hold := object()] = stage
        self._holders[hold] = _caller()
        self._update()
        rejection = None
        try:
            yield AsyncHold(self)
        finally:
            del self._holders[hold]
            if self._stages.pop(hold, None):
                self._update()
                await self._settle()
                if stage == "commit":
                    self.commit()
                rejection = await self._finish_puts()
        if rejection:
            raise rejection

    def clear(self) -> None:
        """Release all holds."""
        self._puts.clear()
        if self._stages:
            self._stages.clear()
            self._update()

    async def put(self, key: str | bytes, value: str | bytes, lease: int) -> None:
        """Start a put, and return when it has reached a hold or is complete."""
        request = rpc_pb2.PutRequest(
            key=to_bytes(key), value=to_bytes(value), lease=lease
        )
        engine = self._driver.engine
        last = _last_index(engine)
        put = asyncio.ensure_future(self._call("KV/Put", request))
        # Retrieve the put's exception, so that asyncio does not log it as never
        # retrieved.
        put.add_done_callback(_rejection)
        # Wait until the put's entry is in the log; on a follower, it must come back
        # from the leader. Without a leader, the put times out, which ends the loop.
        while not put.done() and _last_index(engine) == last:
            await sleep(_POLL_S)
        await self._settle()
        if put.done() or not self.stop_writes:
            await put
        else:
            self._puts.append(put)

    async def _finish_puts(self) -> BaseException | None:
        """Wait for the puts that are no longer held; return the first rejection."""
        if not self._puts or self.stop_writes:
            return None
        puts, self._puts = self._puts, []
        await asyncio.wait(puts, timeout=self._driver.engine.config.request_timeout_s)
        return next(filter(None, map(_rejection, puts)), None)

    def _is_held(self, *stages: str) -> bool:
        return any(each in stages for each in self._stages.values())

    def _update(self) -> None:
        self._driver.engine.hold(
            wal=self._is_held("wal"),
            apply=self._is_held("apply"),
            commit=self._is_held("commit"),
        )
        self._driver.wake()

    def commit(self) -> None:
        """Commit the backend, except during `hold("commit")` or in mid-apply."""
        engine = self._driver.engine
        if not (self._is_held("commit") or engine.is_applying or self._driver.failed):
            engine.backend.commit()

    async def _settle(self) -> None:
        """Wait until all earlier proposals are applied, or have reached a hold.

        Without a quorum this never happens, so give up after the request timeout.
        """
        engine = self._driver.engine
        deadline_s = monotonic() + engine.config.request_timeout_s
        engine.hand_over_proposals()
        last = _last_index(engine)
        while not self._has_reached(last) and monotonic() < deadline_s:
            await sleep(_POLL_S)
            self._driver.check_running()

    def _has_reached(self, index: int) -> bool:
        engine = self._driver.engine
        if self._is_held("wal") and engine.unstable_entries:
            return True
        if self._is_held("apply"):
            return engine.committed_index >= index
        return engine.applied_index >= index and not engine.is_applying


def _caller() -> object:
    return calling_thread.get() or asyncio.current_task()


def _rejection(put: asyncio.Future[Any]) -> BaseException | None:
    """Return a put's error, or None if it has none or has only timed out.

    A put that timed out is still applied.
    """
    error = put.exception() if put.done() and not put.cancelled() else None
    if error and isinstance(error.__cause__, RequestTimeoutError):
        return None
    return error


def _last_index(engine: Engine) -> int:
    unstable = engine.unstable_entries
    return unstable[-1].index if unstable else engine.raft_storage.last_index()


class AsyncHold:
    """The value of `async with etcd.hold(...)`."""

    def __init__(self, holds: Holds) -> None:
        self._holds = holds

    async def put(
        self, key: str | bytes, value: str | bytes = b"", lease: int = 0
    ) -> None:
        """Start a put, and return when it is held; see `Server.hold`."""
        await self._holds.put(key, value, lease)
