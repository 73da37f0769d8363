"""Reads gRPC messages from the DATA frames of a stream.

    0            1            5
    | compressed | length     | message, `length` bytes ...

A message may begin and end anywhere in a frame. The error texts are those of grpc-go,
because etcd's clients show them to their users. As in etcd, a message may be compressed
only with gzip.
"""

import zlib
from collections.abc import Callable, Iterator
from struct import Struct
from typing import Final

from miniet.wire.errors import CallRefusedError

PREFIX_BYTES: Final = 5
_RESOURCE_EXHAUSTED, _UNIMPLEMENTED, _INTERNAL = 8, 12, 13
_GZIP_WINDOW_BITS: Final = 31
"""Tells zlib to expect the header and the checksum of gzip."""
_PART_BYTES_MIN: Final = 1024
"""A message part shorter than this is joined with the next part.

Each `bytes` object has 33 bytes of overhead, and a client may send one byte per frame.
"""

prefix: Callable[[int], bytes] = Struct(">xL").pack
"""Returns the five bytes before an uncompressed message of the given size."""


def whole_message(data: bytes) -> bytes | None:
    """Return the message if `data` is exactly one uncompressed message, else None.

    This is the fast path: nearly every DATA frame holds exactly one such message.
    """
    size = len(data) - PREFIX_BYTES
    if size < 0 or data[0] or int.from_bytes(data[1:PREFIX_BYTES], "big") != size:
        return None
    return data[PREFIX_BYTES:]


class MessageReader:
    """Reassembles the messages of a stream that are split across DATA frames.

    Memory: the received part of an incomplete message, at most `bytes_max` bytes.
    """

    __slots__ = (
        "_bytes_max",
        "_encoding",
        "_head",
        "_missing_bytes",
        "_part_bytes",
        "_parts",
    )

    def __init__(self, bytes_max: int, encoding: str) -> None:
        self._bytes_max = bytes_max
        self._encoding = encoding
        self._head = b""  # the received part of the prefix
        self._missing_bytes = 0  # message bytes still expected after the prefix
        # The received parts of the message. They are joined once: a buffer that grows
        # with each frame would be copied several times.
        self._parts: list[bytes] = []
        self._part_bytes = 0  # total length of `_parts`

    @property
    def held_bytes(self) -> int:
        """Size of the received part of an incomplete message."""
        return len(self._head) + self._part_bytes

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Add the next bytes and yield the messages that they complete.

        Raises:
            CallRefusedError: a message is too large, or cannot be decompressed.
        """
        at = 0
        while True:
            if len(self._head) < PREFIX_BYTES:
                start, at = at, at + PREFIX_BYTES - len(self._head)
                self._head += data[start:at]
                if len(self._head) < PREFIX_BYTES:
                    return
                self._missing_bytes = self._size(self._head)
            part = data[at : at + self._missing_bytes]
            at += len(part)
            self._keep(part)
            self._missing_bytes -= len(part)
            if self._missing_bytes:
                return
            body = b"".join(self._parts)
            self._parts.clear()
            self._part_bytes = 0
            is_compressed, self._head = self._head[0], b""
            yield self._message(is_compressed, body)

    def _keep(self, part: bytes) -> None:
        self._part_bytes += len(part)
        if self._parts and len(self._parts[-1]) < _PART_BYTES_MIN:
            self._parts[-1] += part
        else:
            self._parts.append(part)

    def _size(self, head: bytes) -> int:
        size = int.from_bytes(head[1:PREFIX_BYTES], "big")
        if head[0] > 1:
            raise CallRefusedError(
                _INTERNAL, f"grpc: received unexpected payload format {head[0]}"
            )
        if size > self._bytes_max:
            raise CallRefusedError(
                _RESOURCE_EXHAUSTED,
                f"grpc: received message larger than max ({size} vs. "
                f"{self._bytes_max})",
            )
        return size

    def _message(self, is_compressed: int, body: bytes) -> bytes:
        if not is_compressed:
            return body
        if self._encoding == "identity":
            raise CallRefusedError(
                _INTERNAL,
                "grpc: compressed flag set with identity or empty encoding",
            )
        if self._encoding == "gzip":
            return self._unzipped(body)
        raise CallRefusedError(
            _UNIMPLEMENTED,
            f'grpc: Decompressor is not installed for grpc-encoding "{self._encoding}"',
        )

    def _unzipped(self, body: bytes) -> bytes:
        unzip = zlib.decompressobj(_GZIP_WINDOW_BITS)
        try:
            message = unzip.decompress(body, self._bytes_max + 1)
        except zlib.error as error:
            raise _not_unzipped(str(error)) from error
        if len(message) > self._bytes_max:
            raise CallRefusedError(
                _RESOURCE_EXHAUSTED,
                "grpc: received message after decompression larger than max "
                f"{self._bytes_max}",
            )
        if not unzip.eof:
            raise _not_unzipped("unexpected EOF")
        return message


def _not_unzipped(reason: str) -> CallRefusedError:
    text = f"grpc: failed to decompress the received message: {reason}"
    return CallRefusedError(_INTERNAL, text)
