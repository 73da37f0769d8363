"""Calls between a process and its child, over a socket pair.

The pair has no address, so no other process can connect to it. That is what makes it
safe to send pickles. Each message is a header with the number of the call and the size
of the pickle, then the pickle. Calls may overlap, and replies come in any order.
"""

import io
import pickle
import selectors
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields, is_dataclass
from itertools import count
from typing import Any

HEADER = struct.Struct("!QQ")
_READ_BYTES = 1 << 16
_NO_SIGPIPE = getattr(socket, "MSG_NOSIGNAL", 0)


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        # Rebuild mypyc-compiled dataclasses through their constructor. By default,
        # pickle would assign their fields one by one, which a frozen dataclass rejects.
        if hasattr(type(value), "__mypyc_attrs__") and is_dataclass(value):
            values = {each.name: getattr(value, each.name) for each in fields(value)}
            return _new_record, (type(value), values)
        return NotImplemented


def _new_record(kind: type, values: dict[str, Any]) -> Any:
    return kind(**values)


def encode(number: int, value: object) -> bytes:
    """Return a message: a header with the call's `number`, then `value` pickled."""
    body = io.BytesIO()
    _Pickler(body).dump(value)
    return HEADER.pack(number, body.tell()) + body.getvalue()


class Pipe:
    """The blocking end of the socket pair; several threads may call through it.

    One of the waiting threads reads the replies and passes them to the others.

    Ctrl-C must not lose the result of a `send` or `recv`, or the stream would be
    corrupt. So the calls are written `results.extend(map(call, arguments))`, which
    stores the result before Python runs a signal handler.
    """

    def __init__(self, end: socket.socket) -> None:
        end.settimeout(None)  # Override any timeout from `socket.setdefaulttimeout`.
        self._socket = end
        self._numbers = count()
        self._sending = threading.Lock()
        # The last message, and the size of each part of it that has been sent.
        self._outgoing: tuple[bytes, list[int]] = b"", []
        self._chunks: list[bytes] = []  # read, but not yet in `_received`
        self._received = bytearray()
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._reader: int | None = None  # the call whose thread reads the replies
        # The replies by call number; None while a call is still waiting.
        self._replies: dict[int, bytes | None] = {}

    def send(self, request: object, number: int | None = None) -> None:
        """Send a request without waiting for the reply."""
        message = encode(next(self._numbers) if number is None else number, request)
        with self._sending:
            self._flush()  # the rest of a message that Ctrl-C has interrupted
            self._outgoing = message, []
            self._flush()

    def _flush(self) -> None:
        message, sizes = self._outgoing
        while rest := memoryview(message)[sum(sizes) :]:
            sizes.extend(map(self._socket.send, [rest], [_NO_SIGPIPE]))
        self._outgoing = b"", []

    def ask(
        self,
        request: object,
        timeout_s: float | None = None,
        is_late: Callable[[], bool] = lambda: True,
    ) -> Any:
        """Send a request and return the reply.

        Raises:
            TimeoutError: nothing arrived for `timeout_s`, and `is_late()` is true.
            OSError: one end is closed.
        """
        number = next(self._numbers)
        self._replies[number] = None
        try:
            self.send(request, number)
            while (reply := self._replies[number]) is None:
                try:
                    self._read_or_wait(number, timeout_s)
                except TimeoutError:
                    if is_late():
                        raise
        finally:
            with self._lock:
                del self._replies[number]
        return pickle.loads(reply)

    def receive(self) -> tuple[int, bytes]:
        """Return the number and the pickle of the next message."""
        received = self._received
        while True:
            if len(received) >= HEADER.size:
                number, size = HEADER.unpack_from(received)
                if len(received) >= (end := HEADER.size + size):
                    body = bytes(received[HEADER.size : end])
                    del received[:end]
                    return number, body
            if not self._chunks:
                self._chunks.extend(map(self._socket.recv, [_READ_BYTES]))
            if not self._chunks[0]:
                raise BrokenPipeError("the other process has closed the pipe")
            received += self._chunks[0]
            del self._chunks[0]

    def close(self) -> None:
        """Close this end; calls that still wait fail."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    def _read_or_wait(self, number: int, timeout_s: float | None) -> None:
        try:
            with self._lock:
                if self._replies[number] is not None:
                    return
                if self._reader is not None:
                    if not self._changed.wait(timeout_s):
                        raise TimeoutError
                    return
                self._reader = number
            if timeout_s is not None and not (self._received or self._chunks):
                _wait_readable(self._socket, timeout_s)
            answered, reply = self.receive()
            with self._lock:
                # Drop the reply if its caller no longer waits for it.
                if answered in self._replies:
                    self._replies[answered] = reply
        finally:
            with self._lock:
                if self._reader == number:
                    self._reader = None
                    self._changed.notify_all()


def _wait_readable(end: socket.socket, timeout_s: float) -> None:
    # Use a selector for the timeout, because `socket.settimeout` would also apply to
    # another thread's `sendall`.
    with selectors.DefaultSelector() as selector:
        try:
            selector.register(end, selectors.EVENT_READ)
        except ValueError:
            raise BrokenPipeError("another thread has closed the pipe") from None
        if not selector.select(timeout_s):
            raise TimeoutError
