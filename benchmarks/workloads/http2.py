"""A pipelining gRPC client on a blocking socket.

grpcio is unsuitable for two reasons. It spends more CPU time on a request than etcd
does, and it hides HTTP/2 flow control, which is needed to simulate a stalled client.
"""

import socket
import struct
from collections.abc import Iterable
from functools import lru_cache

import hpack

TIMEOUT_S = 120
_DATA, _HEADERS, _RST_STREAM, _SETTINGS = 0, 1, 3, 4
_PING, _WINDOW_UPDATE, _CONTINUATION = 6, 8, 9
_CANCEL = 8
_END_STREAM = _ACK = 1
_END_HEADERS = 4
_HEADER_TABLE_SIZE, _INITIAL_WINDOW_SIZE = 1, 4
_FRAME = struct.Struct(">IBI")
_SETTING = struct.Struct(">HI")
_FRAME_BYTES = 16384
DEFAULT_WINDOW = 65535
RECEIVE_BYTES_MAX = 100_000
_LARGE_WINDOW = 1 << 30
_REFILL = _LARGE_WINDOW // 2


class CallError(Exception):
    """The server responded with an error."""


class Connection:
    """One HTTP/2 connection. Output is buffered until a flush or a wait for input.

    The server can send `window` bytes on each stream, and more only after `allow`.
    A subclass that needs each call's outcome overrides the `on_` methods.
    """

    timeout_s: float = TIMEOUT_S

    def __init__(
        self, endpoint: str, token: str = "", window: int = _LARGE_WINDOW
    ) -> None:
        self.token = token
        self.ended_count = 0
        """The number of streams that the server has ended."""
        self._pong_count = 0
        host, _, port = endpoint.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), self.timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._header_block = b""
        self._are_trailers = False
        self._output = bytearray(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._next_stream = 1
        self._send_window = self._initial_window = DEFAULT_WINDOW
        self._unacknowledged: dict[int, int] = {}
        self._received: dict[int, int] = {}
        self._bodies: dict[int, bytearray] = {}
        self._consumed = 0
        # Disable HPACK's dynamic table, so that each header block can be decoded
        # independently or skipped.
        settings = _SETTING.pack(_HEADER_TABLE_SIZE, 0)
        settings += _SETTING.pack(_INITIAL_WINDOW_SIZE, window)
        self._frame(_SETTINGS, 0, 0, settings)
        self._frame(_WINDOW_UPDATE, 0, 0, _LARGE_WINDOW.to_bytes(4))

    def fileno(self) -> int:
        """Return the socket's descriptor, for selectors."""
        return self._socket.fileno()

    def close(self) -> None:
        """Disconnect, which ends all streams."""
        self._socket.close()

    def call(self, method: str, request: bytes = b"") -> bytes:
        """Make a unary call, such as `KV/Range`, and return the response."""
        stream = self.open(method, request, is_last=True)
        self._bodies[stream] = bytearray()
        self.finish()
        return bytes(self._bodies.pop(stream)[5:])

    def pipeline(self, calls: Iterable[tuple[str, bytes]]) -> None:
        """Make unary calls in batches of 128 calls or about 1 MiB; drop responses."""
        size = 0
        for method, request in calls:
            self.open(method, request, is_last=True)
            size += len(request)
            if len(self._received) >= 128 or size >= 1 << 20:
                self.finish()
                size = 0
        self.finish()

    def open(
        self, method: str, request: bytes | None = None, *, is_last: bool = False
    ) -> int:
        """Queue the start of a call, and return its stream ID.

        `method` is a name such as `KV/Range`, or a full URL path.
        """
        stream = self._next_stream
        self._next_stream += 2
        self._received[stream] = self._unacknowledged[stream] = 0
        self._frame(_HEADERS, _END_HEADERS, stream, _headers(method, self.token))
        if request is not None:
            self.send(stream, request, is_last=is_last)
        return stream

    def send(self, stream: int, request: bytes, *, is_last: bool = False) -> None:
        """Queue a message, waiting for flow control if necessary."""
        rest = memoryview(len(request).to_bytes(5) + request)
        # The server may end the stream before the whole message is sent.
        while rest and stream in self._unacknowledged:
            stream_window = self._initial_window - self._unacknowledged[stream]
            size = min(len(rest), _FRAME_BYTES, self._send_window, stream_window)
            if size <= 0:
                self.read()
                continue
            flags = _END_STREAM if is_last and size == len(rest) else 0
            self._frame(_DATA, flags, stream, rest[:size])
            self._send_window -= size
            self._unacknowledged[stream] += size
            rest = rest[size:]

    def cancel(self, stream: int) -> None:
        """Cancel an open call, and discard any data that arrives for it later."""
        del self._received[stream], self._unacknowledged[stream]
        self._frame(_RST_STREAM, 0, stream, _CANCEL.to_bytes(4))

    def flush(self) -> None:
        """Send what is queued."""
        if self._output:
            self._socket.sendall(self._output)
            self._output.clear()

    def finish(self) -> None:
        """Wait until all calls have ended."""
        while self._received:
            self.read()

    def wait(self, stream: int, size: int = 1) -> None:
        """Wait until a stream has received `size` bytes in total, or has ended."""
        while self._received.get(stream, size) < size:
            self.read()

    def wait_messages(self, count: int) -> None:
        """Wait for `count` messages; only one stream may be receiving."""
        data = b""
        while count > 0:
            data += b"".join(part for _, part in self.read())
            while len(data) >= (end := 5 + int.from_bytes(data[1:5])):
                data, count = data[end:], count - 1

    def ping(self) -> None:
        """Wait until the server has read all that was sent."""
        self._frame(_PING, 0, 0, bytes(8))
        before = self._pong_count
        while self._pong_count == before:
            self.read()

    def allow(self, stream: int, size: int) -> None:
        """Let the server send `size` more bytes on a stream."""
        self._frame(_WINDOW_UPDATE, 0, stream, size.to_bytes(4))
        self.flush()

    def consume(self, stream: int, size: int) -> None:
        """Read `size` more bytes of a stalled stream."""
        self.allow(stream, size)
        self.wait(stream, self._received[stream] + size)

    def read(self) -> list[tuple[int, bytes]]:
        """Flush and wait for input; return the stream and bytes of each DATA frame."""
        self.flush()
        return self._receive()

    def drain(self) -> None:
        """Read what has arrived, without waiting for more."""
        self.flush()
        self._socket.setblocking(False)
        try:
            while True:
                self._receive()
        except BlockingIOError:
            self._socket.settimeout(self.timeout_s)

    def on_data(self, stream: int, payload: bytes) -> None:
        """Handle a DATA frame of an open call."""
        if stream in self._bodies:
            self._bodies[stream] += payload

    def on_end(self, stream: int, trailers: bytes, size: int) -> None:
        """Handle the end of a call whose responses totalled `size` bytes."""
        if not size:
            raise CallError(decode_headers(trailers)["grpc-message"])

    def on_reset(self, stream: int, reason: bytes) -> None:
        """Handle an RST_STREAM frame from the server."""
        raise ConnectionError("the server reset a stream")

    def _frame(
        self, kind: int, flags: int, stream: int, payload: bytes | memoryview
    ) -> None:
        self._output += _FRAME.pack(len(payload) << 8 | kind, flags, stream)
        self._output += payload

    def _receive(self) -> list[tuple[int, bytes]]:
        chunk = self._socket.recv(RECEIVE_BYTES_MAX)
        if not chunk:
            raise ConnectionError("the server closed the connection")
        data, start, found = self._input + chunk, 0, []
        while start + _FRAME.size <= len(data):
            head, flags, stream = _FRAME.unpack_from(data, start)
            end = start + _FRAME.size + (head >> 8)
            if end > len(data):
                break
            kind, payload = head & 0xFF, data[start + _FRAME.size : end]
            self._handle(kind, flags, stream, payload)
            if kind == _DATA:
                found.append((stream, payload))
            start = end
        self._input = data[start:]
        return found

    def _handle(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == _DATA:
            self._handle_data(stream, payload)
        elif kind in (_HEADERS, _CONTINUATION):
            self._handle_headers(kind, flags, stream, payload)
        elif kind == _WINDOW_UPDATE and stream == 0:
            self._send_window += int.from_bytes(payload)
        elif kind == _WINDOW_UPDATE and stream in self._unacknowledged:
            self._unacknowledged[stream] -= int.from_bytes(payload)
        elif kind == _SETTINGS and not flags & _ACK:
            self._initial_window = dict(_SETTING.iter_unpack(payload)).get(
                _INITIAL_WINDOW_SIZE, self._initial_window
            )
            self._frame(_SETTINGS, _ACK, 0, b"")
        elif kind == _RST_STREAM and stream in self._received:
            del self._received[stream], self._unacknowledged[stream]
            self.on_reset(stream, payload)
        elif kind == _PING and flags & _ACK:
            self._pong_count += 1
        elif kind == _PING:
            self._frame(_PING, _ACK, 0, payload)

    def _handle_data(self, stream: int, payload: bytes) -> None:
        if stream in self._received:
            self._received[stream] += len(payload)
            if self._received[stream] % _REFILL < len(payload):
                # Refill the stream's window, which a large backup would exhaust.
                self._frame(_WINDOW_UPDATE, 0, stream, _REFILL.to_bytes(4))
            self.on_data(stream, payload)
        self._consumed += len(payload)
        if self._consumed > _REFILL:
            self._frame(_WINDOW_UPDATE, 0, 0, self._consumed.to_bytes(4))
            self._consumed = 0

    def _handle_headers(
        self, kind: int, flags: int, stream: int, payload: bytes
    ) -> None:
        if kind == _HEADERS:
            self._header_block, self._are_trailers = b"", bool(flags & _END_STREAM)
        self._header_block += payload
        if flags & _END_HEADERS and self._are_trailers and stream in self._received:
            self.ended_count += 1
            del self._unacknowledged[stream]
            self.on_end(stream, self._header_block, self._received.pop(stream))


@lru_cache
def decode_headers(block: bytes) -> dict[str, str]:
    """Decode a header block. The result is cached, because most blocks repeat."""
    return dict(hpack.Decoder().decode(block))


@lru_cache
def _headers(method: str, token: str) -> bytes:
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": method if method.startswith("/") else f"/etcdserverpb.{method}",
        ":authority": "127.0.0.1",
        "content-type": "application/grpc",
        "te": "trailers",
    } | ({"token": token} if token else {})
    literals = [hpack.NeverIndexedHeaderTuple(*each) for each in headers.items()]
    return hpack.Encoder().encode(literals, huffman=False)
