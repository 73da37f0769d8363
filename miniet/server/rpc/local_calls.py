"""Calls of methods from inside the member: `LocalClient` and `LocalStream`.

As in etcd, locks and elections are built on the other services. They and the JSON
gateway, which has no gRPC client, call the method table directly. An internal call is
therefore validated, authorized and served like a client's call.
"""

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from typing import Any, cast

from google.protobuf.message import Message

from miniet.errors import RequestError
from miniet.server.rpc.method import Call, Method, StreamMethod, UnaryMethod
from miniet.server.rpc.rpc_errors import CallError, Code, text_of


class LocalStream:
    """A streaming call from inside the member, passed to the handler as a `Stream`.

    Args:
        method: the method's row in the method table.
        caller: the client's call on whose behalf this call is made.
        receive: returns the next parsed request, or None after the last one.
        encode: encodes a sequence of results as responses.

    Memory: the responses of one `send`, or of one batch from the handler's source. The
    handler waits until they are consumed.
    """

    def __init__(
        self,
        method: StreamMethod[Any, Any],
        caller: Call,
        receive: Callable[[], Awaitable[Any | None]],
        encode: Callable[[Sequence[Any]], list[bytes]],
    ) -> None:
        self._method = method
        self._caller = caller
        self._receive = receive
        self._encode = encode
        self._source: Callable[[], Sequence[Any]] | None = None
        self._ready: deque[bytes] = deque()
        self._has_news = asyncio.Event()
        self._all_taken = asyncio.Event()

    async def responses(self) -> AsyncGenerator[bytes]:
        """Run the handler and yield its encoded responses.

        Close the generator to end the call: this cancels the handler and waits for it.

        Raises:
            RequestError: the handler failed the call, possibly after some responses.
        """
        handling = asyncio.ensure_future(self._method.handler(self))
        handling.add_done_callback(lambda _: self._has_news.set())
        try:
            while True:
                self._has_news.clear()
                while self._ready or self._pull():
                    yield self._ready.popleft()
                self._all_taken.set()
                if handling.done():
                    break
                await self._has_news.wait()
            handling.result()
        finally:
            handling.cancel()
            await asyncio.wait([handling])
            # Break a reference cycle: the source may refer to this object.
            self._source = None

    def _pull(self) -> bool:
        """Queue the source's next results; return False if it has none."""
        results = self._source() if self._source is not None else ()
        if results:
            self._ready += self._encode(results)
        return bool(results)

    # ---- used by the handler; see `method.Stream`

    @property
    def peer(self) -> str:
        """The address of the client that made the outer call."""
        return self._caller.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        """Headers of the outer call."""
        return self._caller.metadata

    @property
    def certificate_name(self) -> str:
        """The common name in the client certificate of the outer call."""
        return self._caller.certificate_name

    @property
    def deadline_s(self) -> float | None:
        """The deadline of the outer call, on the event loop's clock."""
        return self._caller.deadline_s

    async def receive(self) -> Any | None:
        """Return the next request, or None after the last one."""
        await sleep(0)  # let other clients run between requests
        return await self._receive()

    async def send(self, result: Any) -> None:
        """Send one result, and wait until it is consumed."""
        self._ready += self._encode([result])
        await self.wait_sent()

    def send_from(self, source: Callable[[], Sequence[Any]]) -> None:
        """Send the results that `source` returns, as fast as they are consumed."""
        self._source = source

    def wake(self) -> None:
        """Signal that the `source` given to `send_from` has new results."""
        self._has_news.set()

    async def wait_sent(self) -> None:
        """Wait until all results are consumed."""
        self._all_taken.clear()
        self._has_news.set()
        await self._all_taken.wait()


class LocalClient:
    """Calls methods on behalf of the services that are built on other services.

    An inner call's error keeps its text but gets the code Unknown. etcd behaves the
    same way: its lock and election services call the server through a client, whose
    errors gRPC does not recognize.
    """

    def __init__(self, methods: Iterable[Method]) -> None:
        self._methods = {method.path: method for method in methods}

    async def call(self, caller: Call, path: str, request: Message) -> Any:
        """Call a unary method on behalf of `caller`; return the response message.

        Raises:
            CallError: the request is rejected.
        """
        method = cast("UnaryMethod[Any, Any]", self._methods[path])
        try:
            parsed = method.parse(request.SerializeToString())
            result = await method.handler(caller, parsed)
        except RequestError as error:
            raise _unknown(error) from error
        # Encode before any await, because the result may refer to the backend's memory.
        return method.response_type.FromString(method.encode(result))

    async def stream(
        self, caller: Call, path: str, request: Message
    ) -> AsyncGenerator[Any]:
        """Call a streaming method with one request; yield the response messages.

        Raises:
            CallError: the call is rejected.
        """
        method = cast("StreamMethod[Any, Any]", self._methods[path])

        def encode(results: Sequence[Any]) -> list[bytes]:
            return [each for result in results for each in method.encode(result)]

        requests = iter([method.parse(request.SerializeToString())])

        async def receive() -> Any | None:
            return next(requests, None)

        stream = LocalStream(method, caller, receive, encode)
        try:
            async with aclosing(stream.responses()) as responses:
                async for response in responses:
                    yield method.response_type.FromString(response)
        except RequestError as error:
            raise _unknown(error) from error


def _unknown(error: RequestError) -> CallError:
    return CallError(Code.UNKNOWN, text_of(error))
