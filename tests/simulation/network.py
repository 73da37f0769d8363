"""Calls between clients and the machine, which take time and may be cut off.

There are no sockets: a call hands its bytes to the same table of methods that the
real transport serves. What is lost is the connection, never a single message of it.
"""

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from google.protobuf.message import Message

from miniet.errors import DataError, RequestError
from miniet.releases import DEFAULT_RELEASE, release_of
from miniet.server.rpc.method import StreamMethod, UnaryMethod
from miniet.server.rpc.rpc_errors import Status, status_of
from tests.simulation.disk import PowerLost
from tests.simulation.machine import Life, Machine
from tests.simulation.pumped_stream import PumpedStream, SimulatedCall

Latency = Callable[[Random], float]


class UnreachableError(Exception):
    """The server was not reached: the call has not taken place."""


class LostError(Exception):
    """The connection was cut: nobody knows whether the call took place."""


class RefusedError(Exception):
    """The server's answer was an error."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.message)
        self.status = status


class Connection:
    """What one client has to the server; it comes back after it was cut.

    others: machines to try instead, when one does not serve.
    """

    def __init__(
        self, machine: Machine, random: Random, others: Sequence[Machine] = ()
    ) -> None:
        self._machine = machine
        self._others = others
        self._random = random
        self._loop = asyncio.get_running_loop()
        self._dropped: asyncio.Future[None] = self._loop.create_future()

    def drop(self) -> None:
        """Cut it; the calls in flight never get their answer."""
        self._dropped.set_result(None)
        self._dropped = self._loop.create_future()

    def move(self) -> None:
        """Go to another machine, if there are any."""
        if self._others:
            self._machine = self._random.choice(self._others)

    async def call(self, path: str, request: Message) -> bytes:
        """Call a unary method.

        Raises:
            UnreachableError, LostError, RefusedError
        """
        body = request.SerializeToString()
        life, dropped = await self._reach()
        method = life.methods[path]
        assert isinstance(method, UnaryMethod)
        running = self._machine.spawn(_outcome(_response(method, body)))
        try:
            await _first((running, dropped, life.cut))
        except asyncio.CancelledError:
            # The client gives up; as with a cut, the server may hear of it in time.
            if self._random.random() < 0.5:
                running.cancel()
            raise
        if not running.done():
            # The server hears of it, or finds out when it answers.
            if dropped.done() and self._random.random() < 0.5:
                running.cancel()
            raise LostError
        outcome = None if running.cancelled() else running.result()
        await self._travel(dropped, life)
        if isinstance(outcome, Status):
            raise RefusedError(outcome)
        if not isinstance(outcome, bytes):
            if isinstance(outcome, Exception):
                self._machine.bug(f"{path} raised {outcome!r}")
            raise LostError
        return outcome

    async def open(self, path: str, window: int) -> StreamCall:
        """Open a stream of both directions.

        Args:
            window: responses on their way before the server has to wait.
        Raises:
            UnreachableError
        """
        life, dropped = await self._reach()
        stream = StreamCall(self, life, dropped, window)
        method = life.methods[path]
        assert isinstance(method, StreamMethod)
        handling = _ServerSide(stream, method.encode).serve(method.handler)
        stream.task = self._machine.spawn(_outcome(handling))
        return stream

    async def _reach(self) -> tuple[Life, asyncio.Future[None]]:
        await asyncio.sleep(self._latency_s())
        life = self._machine.life
        if life is None:
            self.move()
            raise UnreachableError
        return life, self._dropped

    async def _travel(self, dropped: asyncio.Future[None], life: Life) -> None:
        """Wait for something on its way to the client."""
        timer = self._loop.create_task(asyncio.sleep(self._latency_s()))
        try:
            await _first((timer, dropped, life.cut))
        finally:
            timer.cancel()
        if dropped.done() or life.cut.done():
            raise LostError

    def _latency_s(self) -> float:
        return self._random.uniform(0.000_05, 0.002)


class StreamCall:
    """One open stream as its client sees it."""

    def __init__(
        self,
        connection: Connection,
        life: Life,
        dropped: asyncio.Future[None],
        window: int,
    ) -> None:
        self._connection = connection
        self._life = life
        self._dropped = dropped
        self.requests: asyncio.Queue[Message] = asyncio.Queue()
        self.responses: asyncio.Queue[bytes] = asyncio.Queue(window)
        self.task: asyncio.Task[Any] | None = None

    def send(self, request: Message) -> None:
        """Send one request; it arrives in order."""
        self.requests.put_nowait(type(request).FromString(request.SerializeToString()))

    async def receive(self) -> bytes:
        """Return the next response.

        Raises:
            LostError: there will be no more.
        """
        assert self.task is not None
        getting = asyncio.ensure_future(self.responses.get())
        try:
            await _first((getting, self.task, self._dropped, self._life.cut))
            if not getting.done():
                self.close()
                raise LostError
        finally:
            getting.cancel()
        await self._connection._travel(self._dropped, self._life)
        return getting.result()

    def close(self) -> None:
        """Leave; the server's side is cancelled."""
        if self.task is not None:
            self.task.cancel()


class _ServerSide(PumpedStream):
    """The same stream, as the handler sees it."""

    def __init__(
        self, stream: StreamCall, encode: Callable[[Any], Sequence[bytes]]
    ) -> None:
        super().__init__()
        self._stream = stream
        self._encode = encode

    async def receive(self) -> Message | None:
        return await self._stream.requests.get()

    async def send(self, result: Any) -> None:
        for response in self._encode(result):
            await self._stream.responses.put(response)


async def _response(method: UnaryMethod[Any, Any], body: bytes) -> bytes:
    result = await method.handler(SimulatedCall(), method.parse(body))
    return method.encode(result)


async def _outcome(handling: Any) -> Any:
    """Return what the transport would send: a response, or a status."""
    try:
        return await handling
    except RequestError as error:
        return status_of(error, release_of(DEFAULT_RELEASE))
    except DataError, PowerLost:
        return None  # the member is about to end; its clients are cut off
    except Exception as error:
        return error


async def _first(awaited: Any) -> None:
    await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
