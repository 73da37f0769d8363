"""`SimpleTokens`: etcd's default tokens, kept in the memory of each member."""

from dataclasses import dataclass
from typing import Protocol

from miniet.auth.errors import AuthenticationFailedError
from miniet.clock import Clock
from miniet.releases import TOKEN_TTL_S


@dataclass(slots=True)
class Identity:
    """The user of a call, and the auth revision at which its token was checked."""

    user: str
    revision: int

    # Explicit, because mypyc does not compile the `__init__` that dataclass generates.
    def __init__(self, user: str, revision: int) -> None:
        self.user = user
        self.revision = revision


class Tokens(Protocol):
    """A token provider, as selected by `--auth-token`."""

    @property
    def uses_prefix(self) -> bool:
        """Whether the log entry of a login needs a random prefix for the token."""
        ...

    def assign(self, user: str, revision: int, prefix: str, index: int) -> str:
        """Return a new token.

        Args:
            revision: the current auth revision.
            prefix: random letters from the log entry, the same on every member.
            index: index of the log entry.
        Raises:
            RequestError: this member cannot issue tokens.
        """
        ...

    def identity(self, token: str, revision: int) -> Identity | None:
        """Return the token's identity, or None if it is unknown or expired.

        Args:
            revision: the current auth revision.
        """
        ...

    def forget_user(self, user: str) -> None:
        """Invalidate all tokens of a user."""
        ...

    def clear(self) -> None:
        """Invalidate all tokens."""
        ...

    def expire(self) -> None:
        """Free the memory of expired tokens; call this every second."""
        ...


class SimpleTokens:
    """Random tokens; each use of a token resets its TTL.

    Memory: an entry per token, until it expires.
    """

    uses_prefix = True

    def __init__(self, clock: Clock, ttl_s: float = TOKEN_TTL_S) -> None:
        self._now_s = clock.monotonic_s
        self._ttl_s = ttl_s
        # Token -> (user, expiry time). Invariant: ordered by expiry, earliest first,
        # because all tokens have the same TTL and a used token moves to the end.
        self._tokens: dict[str, tuple[str, float]] = {}

    def __len__(self) -> int:
        return len(self._tokens)

    def assign(self, user: str, revision: int, prefix: str, index: int) -> str:
        """Return a new token of the form `<prefix>.<index>`."""
        token = f"{prefix}.{index}"
        self._tokens[token] = (user, self._now_s() + self._ttl_s)
        return token

    def identity(self, token: str, revision: int) -> Identity | None:
        """Return the token's identity and reset its TTL; None if it is invalid."""
        found = self._tokens.pop(token, None)
        if found is None:
            return None
        user, expires_s = found
        now_s = self._now_s()
        if expires_s <= now_s:
            return None
        self._tokens[token] = (user, now_s + self._ttl_s)
        return Identity(user, revision)

    def forget_user(self, user: str) -> None:
        """Invalidate all tokens of a user. Cost: O(tokens)."""
        gone = [token for token, (owner, _) in self._tokens.items() if owner == user]
        for token in gone:
            del self._tokens[token]

    def clear(self) -> None:
        """Invalidate all tokens."""
        self._tokens.clear()

    def expire(self) -> None:
        """Free the memory of expired tokens. Cost: O(expired tokens)."""
        now_s = self._now_s()
        while self._tokens:
            token = next(iter(self._tokens))
            if self._tokens[token][1] > now_s:
                return
            del self._tokens[token]


class NoTokens:
    """The provider for `--auth-token=''`: only certificates can authenticate users."""

    uses_prefix = False

    def assign(self, user: str, revision: int, prefix: str, index: int) -> str:
        """Raise `AuthenticationFailedError`: this provider issues no tokens."""
        raise AuthenticationFailedError

    def identity(self, token: str, revision: int) -> Identity | None:
        """Return None: no token is valid."""
        return None

    def forget_user(self, user: str) -> None:
        """Do nothing."""

    def clear(self) -> None:
        """Do nothing."""

    def expire(self) -> None:
        """Do nothing."""
