"""A fingerprint of a directory tree, for detecting any change to it."""

import hashlib
from pathlib import Path


def fingerprint(root: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return the mtime, mode and checksum of everything below a directory, by path."""
    found = {}
    for path in [root, *sorted(root.rglob("*"))]:
        content = b"" if path.is_dir() else hashlib.sha256(path.read_bytes()).digest()
        found[str(path)] = (path.stat().st_mtime_ns, path.stat().st_mode, content)
    return found
