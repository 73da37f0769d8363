"""Converts the keys, values and prefixes that callers pass to etcd's form."""


def to_bytes(text: str | bytes) -> bytes:
    """Encode text as UTF-8; return bytes unchanged."""
    if isinstance(text, str):
        return text.encode(errors="surrogateescape")
    if not isinstance(text, bytes | bytearray | memoryview):
        raise TypeError(f"keys and values must be str or bytes, not {text!r:.80}")
    return bytes(text)


def prefix_range(prefix: bytes) -> tuple[bytes, bytes]:
    """Return the `key` and `range_end` that select all keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return prefix or b"\0", stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"
