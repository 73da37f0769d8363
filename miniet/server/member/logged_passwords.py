"""Hashes the plaintext passwords that etcd 3.4 writes into raft entries."""

import bcrypt

PASSWORD_BYTES_MAX = 72
"""bcrypt ignores everything after this many bytes."""


def hash_truncated(password: str, cost: int) -> bytes:
    """Return the bcrypt hash of a password's first 72 bytes, as etcd 3.4 does."""
    text = password.encode()[:PASSWORD_BYTES_MAX]
    return bcrypt.hashpw(text, bcrypt.gensalt(cost, b"2a"))
