"""Calls of methods from inside the member: `LocalClient` and `LocalStream`.

Locks and elections are small programs over other services, as in etcd, and the JSON
gateway has no gRPC client. Both use the rows of the method table, so a call from inside
is validated, checked and answered like a call from outside.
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
    """A streaming call from inside the member; the handler gets it as a `Stream`.

    Args:
        method: the row of the method.
        caller: the call of the client for whom this call is made.
        receive: returns the next request, parsed by the row's parser, or None.
        encode: makes the bytes of all responses from a sequence of results.

    Memory: the responses to one `send`, or to one batch of the handler's source. The
    handler waits until they are taken.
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

    async def responses(self) -> AsyncGenerator[bytes, None]:
        """Run the handler and yield its encoded responses.

        Close the generator to end the call: this cancels the handler and waits for it.

        Raises:
            RequestError: the handler refused the call, maybe after some responses.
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
            # The source may refer to this object: a reference cycle.
            self._source = None

    def _pull(self) -> bool:
        """Take the next results of the handler's source; False: it has none."""
        results = self._source() if self._source is not None else ()
        if results:
            self._ready += self._encode(results)
        return bool(results)

    # ---- used by the handler; see `method.Stream`

    @property
    def peer(self) -> str:
        """The address of the caller's client."""
        return self._caller.peer

    @property
    def metadata(self) -> Mapping[str, str]:
        """Headers of the caller's call."""
        return self._caller.metadata

    @property
    def certificate_name(self) -> str:
        """The common name in the certificate of the caller's client."""
        return self._caller.certificate_name

    @property
    def deadline_s(self) -> float | None:
        """When the caller's client gives up."""
        return self._caller.deadline_s

    async def receive(self) -> Any | None:
        """Return the next request, or None after the last one."""
        await sleep(0)  # other clients are served between two requests
        return await self._receive()

    async def send(self, result: Any) -> None:
        """Send one result, and wait until it is taken."""
        self._ready += self._encode([result])
        await self.wait_sent()

    def send_from(self, source: Callable[[], Sequence[Any]]) -> None:
        """Send the results that `source` returns, as fast as they are taken."""
        self._source = source

    def wake(self) -> None:
        """Tell the call that the source has new results."""
        self._has_news.set()

    async def wait_sent(self) -> None:
        """Wait until all results are taken."""
        self._all_taken.clear()
        self._has_news.set()
        await self._all_taken.wait()


class LocalClient:
    """Calls methods for the services that are built on other services.

    An error of an inner call has the code Unknown and the text of the error. In etcd it
    is the same, because these services use a client, and gRPC does not know the errors
    of a client.
    """

    def __init__(self, methods: Iterable[Method]) -> None:
        self._methods = {method.path: method for method in methods}

    async def call(self, caller: Call, path: str, request: Message) -> Any:
        """Call a unary method for the client of `caller`; return the response message.

        Raises:
            CallError: the request is refused.
        """
        method = cast("UnaryMethod[Any, Any]", self._methods[path])
        try:
            parsed = method.parse(request.SerializeToString())
            result = await method.handler(caller, parsed)
        except RequestError as error:
            raise _unknown(error) from error
        # No await before this: the result may refer to memory of the backend.
        return method.response_type.FromString(method.encode(result))

    async def stream(
        self, caller: Call, path: str, request: Message
    ) -> AsyncGenerator[Any, None]:
        """Call a streaming method with one request; yield the response messages.

        Raises:
            CallError: the call is refused.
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
