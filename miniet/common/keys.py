"""Converts callers' keys, values and prefixes to etcd's bytes and key ranges."""


def to_bytes(text: str | bytes) -> bytes:
    """Encode text as UTF-8; return bytes unchanged."""
    if isinstance(text, str):
        return text.encode(errors="surrogateescape")
    if not isinstance(text, (bytes, bytearray, memoryview)):
        raise TypeError(f"keys and values must be str or bytes, not {text!r:.80}")
    return bytes(text)


def prefix_range(prefix: bytes) -> tuple[bytes, bytes]:
    """Return the `key` and `range_end` that select all keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return prefix or b"\0", stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def key_text(key: bytes, bytes_max: int = 256) -> str:
    r"""Return a key as one line of printable text.

    Bytes that are not printable UTF-8 become `\xff`, and a backslash becomes `\\`. A
    key longer than `bytes_max` is shortened in the middle: `start...(900 bytes)...end`.
    """
    if len(key) > bytes_max:
        half = bytes_max // 2
        start, end = key_text(key[:half], half), key_text(key[-half:], half)
        return f"{start}...({len(key) - 2 * half:,} bytes)...{end}"
    text = key.decode(errors="surrogateescape").replace("\\", "\\\\")
    if text.isprintable():
        return text
    escapes = {
        ord(char): "".join(f"\\x{byte:02x}" for byte in to_bytes(char))
        for char in set(text)
        if not char.isprintable()
    }
    return text.translate(escapes)
