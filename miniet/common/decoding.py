"""Decodes users' text: UTF-16 if it starts with a byte order mark, otherwise UTF-8."""

import io
from typing import IO, TextIO

import webencodings


def decode(data: bytes, errors: str = "replace") -> str:
    """Return the text without its byte order mark."""
    text: str = webencodings.decode(data, "utf-8", errors)[0]
    return text


def open_text(file: IO[bytes], head: bytes) -> TextIO:
    """Like `decode`, but stream a file that begins with `head`."""
    _, encoding = webencodings.decode(head[:3], "utf-8")
    # Both of these codecs drop the mark.
    codec = "utf-8-sig" if encoding is webencodings.UTF8 else "utf-16"
    return io.TextIOWrapper(file, codec, errors="replace")
