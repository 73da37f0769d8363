"""Decodes and validates request header blocks, and encodes response header blocks.

A client sends nearly the same headers with every call, and HPACK encodes them as the
same bytes once its dynamic table holds all of them. So `HeaderReader` caches the blocks
that did not change the table, until another block changes it.
"""

from typing import Any, Final

from hpack import Decoder, HPACKError
from hpack.exceptions import OversizedHeaderListError

from miniet.wire.call import Call, Header, timeout_s
from miniet.wire.errors import CallRefusedError, ErrorCode, PeerError, StreamError

_BLOCKS_MAX: Final = 64
"""Header blocks cached per connection. A client uses only a few methods."""
_LENGTH_DIGITS_MAX: Final = 20
"""Enough for a 64-bit content-length. `int` raises an error for over 4,300 digits."""

_PSEUDO: Final = {b":method", b":scheme", b":path", b":authority"}
_CONNECTION_SPECIFIC: Final = {
    b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding",
    b"upgrade",
}  # fmt: skip
_INVALID_ARGUMENT: Final = 3
_INTERNAL: Final = 13
_PROTO_TYPE: Final = b"application/grpc+proto"


class HttpRefusalError(CallRefusedError):
    """The request is not a valid gRPC call; `status` is an HTTP status."""


class HeaderReader:
    """Decodes the headers of one connection's client."""

    __slots__ = ("_blocks", "_decoder")

    def __init__(self, list_bytes_max: int) -> None:
        self._decoder = Decoder(max_header_list_size=list_bytes_max)
        self._blocks: dict[bytes, Call] = {}

    def read_call(self, stream_id: int, block: bytes) -> Call:
        """Decode the headers that open a call.

        Raises:
            PeerError: the block cannot be decoded, so the HPACK table is no longer
                valid.
            StreamError: the headers are not valid headers of a request.
            HttpRefusalError: the request is valid HTTP/2, but not a valid gRPC call.
        """
        known = self._blocks.get(block)
        if known is not None:
            return known
        headers, changed = self._decode(block)
        call = _checked(stream_id, headers)
        if not changed:
            if len(self._blocks) == _BLOCKS_MAX:
                self._blocks.clear()
            self._blocks[block] = call
        return call

    def read_trailers(self, stream_id: int, block: bytes) -> None:
        """Decode and check the headers that end a request; gRPC does not use them.

        Raises:
            PeerError, StreamError: as `read_call`.
        """
        headers, _ = self._decode(block)
        if any(name.startswith(b":") or name != name.lower() for name, _ in headers):
            raise StreamError(stream_id, ErrorCode.PROTOCOL_ERROR)

    def skip(self, block: bytes) -> None:
        """Decode and discard headers, to keep the HPACK table in sync.

        Raises:
            PeerError: as `read_call`.
        """
        if block not in self._blocks:
            self._decode(block)

    def _decode(self, block: bytes) -> tuple[list[Header], bool]:
        table = self._decoder.header_table
        # Remember the newest HPACK table entry, to detect whether decoding changes the
        # table. A new entry is always a new object, even if it equals an older one, so
        # `is` detects it. The type is `Any`, because compiled code might otherwise copy
        # the entries, which would break `is`.
        entries: Any = table.dynamic_entries
        newest = entries[0] if entries else None
        sizes = (len(entries), table.maxsize)
        try:
            headers = list(self._decoder.decode(block, raw=True))
        except OversizedHeaderListError as error:
            raise PeerError(ErrorCode.ENHANCE_YOUR_CALM, str(error)) from error
        except HPACKError as error:
            raise PeerError(ErrorCode.COMPRESSION_ERROR, str(error)) from error
        changed = (entries[0] if entries else None) is not newest or sizes != (
            len(entries),
            table.maxsize,
        )
        if changed:
            self._blocks.clear()
        return [(bytes(name), bytes(value)) for name, value in headers], changed


def _checked(stream_id: int, headers: list[Header]) -> Call:
    """Check headers by the rules of RFC 9113, section 8.3, then by those of gRPC."""
    pseudo: dict[bytes, bytes] = {}
    rest: list[Header] = []
    for name, value in headers:
        if name.startswith(b":"):
            if rest or name in pseudo or name not in _PSEUDO:
                raise StreamError(stream_id, ErrorCode.PROTOCOL_ERROR)
            pseudo[name] = value
        else:
            rest.append((name, value))
    if any(map(_is_malformed, rest)) or not (
        pseudo.get(b":method") and pseudo.get(b":scheme") and pseudo.get(b":path")
    ):
        raise StreamError(stream_id, ErrorCode.PROTOCOL_ERROR)
    return _call(stream_id, pseudo, rest)


def _is_malformed(header: Header) -> bool:
    name, value = header
    return (
        name != name.lower()
        or name in _CONNECTION_SPECIFIC
        or (name == b"te" and value != b"trailers")
        or any(bad in value for bad in (b"\0", b"\r", b"\n"))
    )


def _call(stream_id: int, pseudo: dict[bytes, bytes], rest: list[Header]) -> Call:
    single = dict(rest)
    length = single.get(b"content-length")
    if length is not None and (
        not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX
    ):
        raise StreamError(stream_id, ErrorCode.PROTOCOL_ERROR)
    if pseudo[b":method"] != b"POST":
        raise HttpRefusalError(405, "gRPC requires the POST method")
    content_type = single.get(b"content-type", b"")
    if not content_type.startswith(b"application/grpc"):
        raise HttpRefusalError(
            415, "not a gRPC call: content-type must be application/grpc"
        )
    timeout = single.get(b"grpc-timeout")
    try:
        seconds = None if timeout is None else timeout_s(timeout)
    except ValueError as error:
        raise HttpRefusalError(400, str(error)) from None
    return Call(
        path=pseudo[b":path"].decode("latin-1"),
        encoding=single.get(b"grpc-encoding", b"identity").decode("latin-1"),
        timeout_s=seconds,
        content_length=None if length is None else int(length),
        metadata={
            name.decode("latin-1"): value.decode("latin-1")
            for name, value in reversed(rest)  # the first value of a name wins
        },
        names_proto=content_type == _PROTO_TYPE,
    )


def _literal(name: bytes, value: bytes) -> bytes:
    """Write a header that is not added to the table (RFC 7541, section 6.2.2)."""
    return b"\x00" + _string(name) + _string(value)


def _string(text: bytes) -> bytes:
    length = len(text)
    if length < 127:
        return bytes((length,)) + text
    length -= 127
    prefix = bytearray((127,))
    while length >= 128:
        prefix.append(length & 127 | 128)
        length >>= 7
    prefix.append(length)
    return bytes(prefix) + text


_STATUS_200: Final = b"\x88"  # an entry of HPACK's static table
_CONTENT_TYPE: Final = _literal(b"content-type", b"application/grpc")
RESPONSE_BLOCK: Final = _STATUS_200 + _CONTENT_TYPE
_PROTO_RESPONSE_BLOCK: Final = _STATUS_200 + _literal(b"content-type", _PROTO_TYPE)
TRAILERS_OK: Final = _literal(b"grpc-status", b"0") + _literal(b"grpc-message", b"")
"""Trailers of a successful call. The Erlang client needs the empty message."""


def response_block(call: Call) -> bytes:
    """Return the headers of a call's response."""
    return _PROTO_RESPONSE_BLOCK if call.names_proto else RESPONSE_BLOCK


def trailers(status: int, text: str) -> bytes:
    """Write the trailers of a call that failed."""
    block = _literal(b"grpc-status", b"%d" % status)
    return block + _literal(b"grpc-message", _percent_encoded(text))


def http_refusal(error: HttpRefusalError) -> bytes:
    """Write the only header block of the response to an invalid call."""
    head = _literal(b":status", b"%d" % error.status) + _CONTENT_TYPE
    code = _INVALID_ARGUMENT if error.status == 415 else _INTERNAL
    return head + trailers(code, error.text)


def _percent_encoded(text: str) -> bytes:
    """Encode a status text as gRPC does: UTF-8, with unprintable bytes as %XX.

    Bytes outside ASCII and the percent sign are also encoded.
    """
    return b"".join(
        bytes((byte,)) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte
        for byte in text.encode("utf-8", "replace")
    )
