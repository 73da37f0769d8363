"""A client that never reads its response, so the server has to buffer it."""

from tests.support.http2 import Wire, call


def ask_and_not_read(port: int, path: str, message: bytes) -> Wire:
    """Begin a unary call, and never extend its flow control window.

    The server can send 64 KiB, and holds the rest until the connection closes.
    """
    return Wire.http2(port, call(1, path, message))
