"""Verifies the SHA-256 that `etcdctl snapshot save` appends to a database.

As in etcdutl, the file length shows whether a checksum is present, because the length
of a database is a multiple of 512 bytes.
"""

import hashlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from miniet.memory.files import Damage

_SECTOR_BYTES: Final = 512
_DIGEST_BYTES: Final = 32
_CHUNK_BYTES: Final = 1 << 20


def has_checksum(file_bytes: int) -> bool:
    """Return whether a snapshot file of this length ends in a checksum."""
    return file_bytes % _SECTOR_BYTES == _DIGEST_BYTES


def verify_checksum(path: Path, on_read: Callable[[int], None]) -> list[Damage]:
    """Return the damage that the checksum reveals; empty if there is no checksum."""
    file_bytes = path.stat().st_size
    end = file_bytes - file_bytes % _SECTOR_BYTES
    if end == file_bytes:
        return []
    problem = "the SHA-256 checksum is truncated or followed by other data"
    if has_checksum(file_bytes):
        digest = hashlib.sha256()
        with path.open("rb") as file:
            file.seek(0)  # on macOS, a /dev/fd path shares its descriptor's position
            while chunk := file.read(min(_CHUNK_BYTES, end - file.tell())):
                digest.update(chunk)
                on_read(len(chunk))
            if file.read() == digest.digest():
                return []
        problem = "the SHA-256 checksum does not match the contents"
    message = f"{problem}; etcdutl snapshot restore rejects the file"
    return [Damage(path=path.name, offset=end, message=message)]
