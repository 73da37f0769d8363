"""A gRPC client for one thread, with any number of calls in flight.

with PipelinedClient("127.0.0.1:2379") as client:
    calls = [client.begin("Range", request) for request in requests]
    answers = [call.answer() for call in calls]

The client sends its buffered calls, and reads responses, when the caller waits for a
response.
"""

from collections import deque
from typing import Any, Self
from urllib.parse import unquote

from google.protobuf.message import Message

from benchmarks.workloads.http2 import Connection, decode_headers
from miniet.server.rpc.rpc_errors import Code
from tests.support.api_client import (
    ANSWER_SECONDS_MAX,
    CallRefused,
    Refusal,
    path_of,
    response_class,
)


class Call:
    """A unary or streaming call. `end` is None while it is open."""

    def __init__(self, client: PipelinedClient, stream: int, answers: Any) -> None:
        self._client = client
        self._stream = stream
        self._answers = answers
        self._received = bytearray()
        self._messages: deque[bytes] = deque()
        self.end: Refusal | None = None

    def send(self, request: Message, *, is_last: bool = False) -> None:
        """Send one message."""
        self._client.send(self._stream, request.SerializeToString(), is_last=is_last)

    def receive(self) -> Any:
        """Return the next response of a stream.

        Raises:
            CallRefused: the stream ended with an error.
            EOFError: the stream ended normally.
            TimeoutError: no response arrived in time.
        """
        while not self._messages:
            if self.end is not None:
                raise EOFError if self.end.code == "OK" else CallRefused(self.end)
            self._client.read()
        return self._answers.FromString(self._messages.popleft())

    def answer(self) -> Any:
        """Return the response of a unary call; raise as `receive` does."""
        while self.end is None:
            self._client.read()
        if self.end.code != "OK":
            raise CallRefused(self.end)
        return self.receive()

    def cancel(self) -> None:
        """Cancel the call, unless it has already ended."""
        if self.end is None:
            self.end = Refusal("CANCELLED", "")
            self._client.cancel(self._stream)

    def take(self, payload: bytes) -> None:
        """Split received bytes into messages."""
        received = self._received
        received += payload
        while len(received) >= (end := 5 + int.from_bytes(received[1:5])):
            self._messages.append(bytes(received[5:end]))
            del received[:end]


class PipelinedClient(Connection):
    """Extends the benchmarks' `Connection` to keep each call's responses and status."""

    timeout_s = ANSWER_SECONDS_MAX

    def __init__(self, endpoint: str) -> None:
        super().__init__(endpoint)
        self._calls: dict[int, Call] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def begin(self, name: str, request: Message) -> Call:
        """Start a unary call by name."""
        call = self.open_call(path_of(name), response_class(name))
        call.send(request, is_last=True)
        return call

    def open_call(self, path: str, answers: type[Message]) -> Call:
        """Start a call of any path, and send no message yet."""
        stream = self.open(path)
        call = self._calls[stream] = Call(self, stream, answers)
        return call

    def cancel(self, stream: int) -> None:
        super().cancel(stream)
        del self._calls[stream]

    def on_data(self, stream: int, payload: bytes) -> None:
        self._calls[stream].take(payload)

    def on_end(self, stream: int, trailers: bytes, size: int) -> None:
        headers = decode_headers(trailers)
        code = Code(int(headers["grpc-status"])).name
        text = unquote(headers.get("grpc-message", ""))
        self._calls.pop(stream).end = Refusal(code, text)

    def on_reset(self, stream: int, reason: bytes) -> None:
        self._calls.pop(stream).end = Refusal("INTERNAL", f"reset: {reason.hex()}")
