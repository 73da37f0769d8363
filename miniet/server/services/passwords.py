"""Hash and check passwords with bcrypt, as etcd does.

Both operations take 50 ms or more by design, so run them on a thread.
"""

import bcrypt

from miniet.server.member.logged_passwords import PASSWORD_BYTES_MAX, hash_truncated
from miniet.server.rpc.rpc_errors import CallError, Code


def hash_password(password: str, cost: int) -> bytes:
    """Return the hash of a new password.

    Args:
        cost: 4 to 31; each step doubles the time.
    Raises:
        CallError: the password is too long.
    """
    text = password.encode()
    if len(text) > PASSWORD_BYTES_MAX:
        raise CallError(
            Code.UNKNOWN,
            f"bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes",
        )
    return hash_truncated(password, cost)


def is_password(password: str, password_hash: bytes, cost: int) -> bool:
    """Return whether a password matches a hash; an empty hash matches nothing.

    An empty hash takes as long to check as a real one, so that timing does not reveal
    which users exist.

    Args:
        cost: the bcrypt cost of new hashes, which sets the delay for an empty hash.
    """
    text = password.encode()[:PASSWORD_BYTES_MAX]
    if not password_hash:
        hash_truncated(password, cost)
        return False
    try:
        return bcrypt.checkpw(text, password_hash)
    except ValueError:  # the stored value is not a bcrypt hash
        return False
