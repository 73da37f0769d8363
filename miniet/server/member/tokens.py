"""The auth token provider that `--auth-token` selects, and the JWT provider.

PyJWT and cryptography are an optional dependency, imported only for `--auth-token=jwt`:
few servers use it, and the import takes 17 MB of memory.
"""

import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from miniet.auth import Identity, NoTokens, SimpleTokens, Tokens
from miniet.auth.errors import VerifyOnlyKeyError
from miniet.clock import Clock
from miniet.releases import TOKEN_TTL_S
from miniet.server.errors import ConfigError
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.settings.config import Config
from miniet.server.settings.durations import NS_PER_S, parse_duration_ns

_METHODS: Final = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "HS256", "HS384", "HS512", "EdDSA"),
)
_INVALID: Final = "auth: invalid auth options"


def tokens_of(config: Config, clock: Clock) -> Tokens:
    """Create the token provider that `--auth-token` selects.

    Raises:
        ConfigError: the options are invalid, a key does not match, or PyJWT is missing.
    """
    kind, *parts = config.auth_token.split(",")
    options: dict[str, str] = {}
    for part in parts:
        name, equals, value = part.partition("=")
        if not equals or "=" in value or name in options:
            raise ConfigError(f"{_INVALID}: {part!r} in --auth-token")
        options[name] = value
    if kind == "simple":
        return SimpleTokens(clock, config.auth_token_ttl_s or TOKEN_TTL_S)
    if kind == "jwt":
        return JwtTokens(options, clock)
    if kind:
        raise ConfigError(f"{_INVALID}: --auth-token={kind!r}; use simple or jwt")
    return NoTokens()


class JwtTokens:
    """Signed tokens that hold a user and an auth revision; the server stores none.

    A token therefore cannot be revoked before it expires. However, after any change to
    users or roles, key-value requests need a new token.

    Args:
        options: `sign-method`, `pub-key`, `priv-key` (files), `ttl` (a duration).

    Raises:
        ConfigError
    """

    uses_prefix = False

    def __init__(self, options: Mapping[str, str], clock: Clock) -> None:
        self._unix_s = clock.unix_s
        self._jwt = _import_jwt()
        self._codec = self._jwt.PyJWT()
        self._method = options.get("sign-method", "")
        if self._method not in _METHODS:
            raise ConfigError(f"{_INVALID}: auth: invalid auth signature method")
        try:
            self._ttl_s = parse_duration_ns(options.get("ttl", "5m")) // NS_PER_S
            private, public = map(_read, map(options.get, ("priv-key", "pub-key")))
        except (OSError, ValueError) as error:
            raise ConfigError(f"{_INVALID}: {error}") from error
        self._sign_key, self._verify_key = self._keys(private, public)
        # etcd accepts short keys. PyJWT would warn of one on every call, which fails
        # where warnings are errors. This `Algorithm` belongs to `_codec` alone.
        self._verify_key.Algorithm.check_key_length = lambda key: None

    def _keys(self, private: bytes, public: bytes) -> tuple[Any, Any]:
        """Return the signing key, which may be None, and the verification key."""
        if not private and (not public or self._method.startswith("HS")):
            raise ConfigError("auth: missing key data")
        if self._method.startswith("HS"):
            secret = self._jwt.Key.from_secret(private, self._method, jws=self._codec)
            return secret, secret
        try:
            self._jwt.get_algorithm_by_name(self._method)
        except NotImplementedError as error:
            raise _missing(f"cryptography for sign-method={self._method}") from error
        load = partial(self._jwt.Key.load, algorithm=self._method, jws=self._codec)
        try:
            sign_key = load(private) if private else None
            own_public = sign_key.prepared.public_key() if sign_key else None
            verify_key = load(_public_key(public) if public else own_public)
        except (self._jwt.PyJWTError, AttributeError, TypeError, ValueError) as error:
            raise ConfigError(
                f"auth: the keys are invalid for sign-method={self._method}; "
                "pass unencrypted PEM keys of that method's type"
            ) from error
        if own_public is not None and verify_key.prepared != own_public:
            raise ConfigError("auth: public and private keys don't match")
        return sign_key, verify_key

    def assign(self, user: str, revision: int, prefix: str, index: int) -> str:
        """Sign a new token."""
        if self._sign_key is None:
            raise VerifyOnlyKeyError
        expires_s = int(self._unix_s()) + self._ttl_s
        claims = {"username": user, "revision": revision, "exp": expires_s}
        try:
            return str(self._codec.encode(claims, self._sign_key, self._method))
        except Exception as error:
            # A login is a raft entry, so any other exception would stop the server.
            message = f"auth: cannot sign the token: {error}"
            raise CallError(Code.UNKNOWN, message) from error

    def identity(self, token: str, revision: int) -> Identity | None:
        """Return the token's user and auth revision, or None if it is invalid."""
        try:
            claims = self._codec.decode(
                token,
                self._verify_key,
                algorithms=[self._method],
                # Expiry is checked below against the server's clock. etcd ignores the
                # other claims.
                options={"verify_exp": False, "verify_aud": False, "verify_iat": False},
            )
        except self._jwt.PyJWTError:
            return None
        user, signed_at = claims.get("username"), claims.get("revision")
        expires_s = claims.get("exp", self._unix_s() + 1)
        if not isinstance(user, str) or not isinstance(signed_at, int | float):
            return None
        if not isinstance(expires_s, int | float) or expires_s <= self._unix_s():
            return None
        return Identity(user, int(signed_at))

    def forget_user(self, user: str) -> None:
        """Do nothing: a JWT cannot be revoked.

        Key-value requests still reject tokens issued before a change to users or roles.
        """

    def clear(self) -> None:
        """Do nothing: no tokens are stored."""

    def expire(self) -> None:
        """Do nothing: no tokens are kept."""


def _import_jwt() -> ModuleType:
    try:
        import jwt
    except ImportError as error:
        raise _missing("PyJWT") from error
    if not hasattr(jwt, "Key"):  # too old, or another `jwt` package
        raise _missing("a recent PyJWT")
    return jwt


def _missing(package: str) -> ConfigError:
    return ConfigError(
        f"--auth-token=jwt needs {package}: pip install --upgrade 'pyjwt[crypto]'"
    )


def _read(path: str | os.PathLike[str] | None) -> bytes:
    return Path(path).read_bytes() if path else b""


def _public_key(pem: bytes) -> Any:
    """Return the key inside an X.509 certificate, or any other PEM unchanged."""
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        return pem
    from cryptography import x509

    return x509.load_pem_x509_certificate(pem).public_key()
