import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from miniet import Server
from miniet.auth import Identity, NoTokens, SimpleTokens, Tokens
from miniet.auth.errors import VerifyOnlyKeyError
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.clock import ManualClock
from miniet.server.errors import ConfigError
from miniet.server.member.tokens import tokens_of
from miniet.server.settings.config import Config
from tests.support.tls_files import Files

HMAC_KEY = b"0123456789abcdef" * 4


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a private key and a `.pub` for each pair, and secrets."""
    directory = tmp_path_factory.mktemp("keys")
    pairs: dict[str, Any] = {
        "rsa": rsa.generate_private_key(65537, 2048),
        "short_rsa": rsa.generate_private_key(65537, 1024),
        "ec": ec.generate_private_key(ec.SECP256R1()),
        "ec2": ec.generate_private_key(ec.SECP256R1()),
    }
    for name, key in pairs.items():
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        public = key.public_key().public_bytes(
            Encoding.PEM, PublicFormat.SubjectPublicKeyInfo
        )
        (directory / name).write_bytes(private)
        (directory / f"{name}.pub").write_bytes(public)
    (directory / "hmac").write_bytes(HMAC_KEY)
    (directory / "short_hmac").write_bytes(b"secret")
    return directory


def tokens(keys: Path, text: str, clock: ManualClock | None = None) -> Tokens:
    """Make the tokens of `--auth-token=text`; KEYS is the directory of keys."""
    config = Config(auth_token=text.replace("KEYS", str(keys)))
    return tokens_of(config, clock or ManualClock())


@pytest.mark.parametrize(
    "options",
    [
        "sign-method=RS256,priv-key=KEYS/rsa",
        "sign-method=PS512,priv-key=KEYS/rsa,pub-key=KEYS/rsa.pub",
        "sign-method=ES256,priv-key=KEYS/ec,pub-key=KEYS/ec.pub",
        "sign-method=HS256,priv-key=KEYS/hmac",
        # PyJWT warns of these keys, and this suite turns warnings into errors.
        "sign-method=HS256,priv-key=KEYS/short_hmac",
        "sign-method=HS512,priv-key=KEYS/short_hmac",
        "sign-method=RS256,priv-key=KEYS/short_rsa,pub-key=KEYS/short_rsa.pub",
    ],
)
def test_signed_token_carries_the_user_and_auth_revision(
    keys: Path, options: str
) -> None:
    signed = tokens(keys, f"jwt,{options}")
    token = signed.assign("ann", 7, "", 1)
    assert signed.identity(token, 9) == Identity("ann", 7)
    assert signed.identity(token[:-4] + "AAAA", 9) is None
    assert signed.identity("", 9) is None


def test_other_users_of_pyjwt_are_still_warned_of_short_keys(keys):
    tokens(keys, "jwt,sign-method=HS256,priv-key=KEYS/short_hmac")
    with pytest.warns(jwt.InsecureKeyLengthWarning):
        jwt.encode({}, jwt.Key.load(b"secret", "HS256"))


def test_token_that_cannot_be_signed_fails_only_the_login(keys, tmp_path):
    # PS512 needs a key of more than 1,024 bits.
    unusable = f"jwt,sign-method=PS512,priv-key={keys}/short_rsa"
    app = Credentials(user="app", password="secret")
    for users in {"app": "secret"}, None:  # the second start replays the failed login
        with (
            Server(tmp_path, users=users, auth_token=unusable) as etcd,
            EtcdClient(etcd.endpoint, credentials=app) as client,
        ):
            with pytest.raises(ClientError, match="auth: cannot sign the token"):
                client.get("key")
            assert etcd.is_running


def test_a_signed_token_expires(keys: Path) -> None:
    clock = ManualClock()
    signed = tokens(keys, "jwt,sign-method=ES256,priv-key=KEYS/ec,ttl=2m", clock)
    token = signed.assign("ann", 7, "", 1)
    clock.advance(118)
    assert signed.identity(token, 7)
    clock.advance(2)
    assert signed.identity(token, 7) is None


def test_public_key_alone_verifies_tokens_but_cannot_sign(keys: Path) -> None:
    signed = tokens(keys, "jwt,sign-method=ES256,priv-key=KEYS/ec")
    checked = tokens(keys, "jwt,sign-method=ES256,pub-key=KEYS/ec.pub")
    assert checked.identity(signed.assign("ann", 7, "", 1), 7) == Identity("ann", 7)
    with pytest.raises(VerifyOnlyKeyError):
        checked.assign("ann", 7, "", 1)


@pytest.mark.parametrize(
    "claims",
    [
        {"username": "root"},
        {"revision": 7},
        {"username": "root", "revision": "7"},
        {"username": 1, "revision": 7},
        {"username": "root", "revision": 7, "exp": "99999999999"},
        {"username": "root", "revision": 7, "nbf": 99999999999},
    ],
)
def test_token_with_invalid_claims_is_rejected(
    keys: Path, claims: dict[str, Any]
) -> None:
    signed = tokens(keys, "jwt,sign-method=HS256,priv-key=KEYS/hmac")
    token = jwt.encode(claims, jwt.Key.load(HMAC_KEY, "HS256"))
    assert signed.identity(token, 7) is None


def test_token_signed_with_another_algorithm_is_rejected(keys: Path) -> None:
    signed = tokens(keys, "jwt,sign-method=HS256,priv-key=KEYS/hmac")
    claims = {"username": "root", "revision": 7}
    token = jwt.encode(claims, jwt.Key.load(HMAC_KEY, "HS384"))
    assert signed.identity(token, 7) is None
    assert signed.identity(jwt.encode(claims, None, "none"), 7) is None


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("bogus", "auth: invalid auth options"),
        ("simple,", "auth: invalid auth options"),
        ("jwt", "auth: invalid auth signature method"),
        ("jwt,sign-method", "auth: invalid auth options"),
        ("jwt,sign-method=RS256,sign-method=RS256", "auth: invalid auth options"),
        ("jwt,sign-method=none,priv-key=KEYS/rsa", "invalid auth signature method"),
        ("jwt,sign-method=RS256", "auth: missing key data"),
        ("jwt,sign-method=HS256,pub-key=KEYS/hmac", "auth: missing key data"),
        ("jwt,sign-method=RS256,priv-key=KEYS/missing", "No such file"),
        ("jwt,sign-method=RS256,priv-key=KEYS/rsa,ttl=x", "invalid duration"),
        ("jwt,sign-method=RS256,priv-key=KEYS/ec", "are invalid for sign-method=RS256"),
        (
            "jwt,sign-method=ES256,priv-key=KEYS/rsa",
            "are invalid for sign-method=ES256",
        ),
        ("jwt,sign-method=ES256,priv-key=KEYS/ec.pub", "are invalid for"),
        (
            "jwt,sign-method=ES256,priv-key=KEYS/ec,pub-key=KEYS/ec2.pub",
            "auth: public and private keys don't match",
        ),
    ],
)
def test_invalid_token_options_raise_config_error(
    keys: Path, text: str, error: str
) -> None:
    with pytest.raises(ConfigError, match=error):
        tokens(keys, text)


def test_simple_and_empty_token_providers_need_no_options(keys: Path) -> None:
    assert isinstance(tokens(keys, "simple"), SimpleTokens)
    assert isinstance(tokens(keys, ""), NoTokens)


def test_public_key_may_be_a_certificate(tmp_path):
    files = Files(tmp_path / "tls")
    public = f"jwt,sign-method=ES256,pub-key={files.cert}"
    token = tokens(tmp_path, f"{public},priv-key={files.key}").assign("ann", 3, "", 1)
    assert tokens(tmp_path, public).identity(token, 3) == Identity("ann", 3)
    with pytest.raises(ConfigError, match="don't match"):
        tokens(tmp_path, f"{public},priv-key={files.client_key}")


@pytest.mark.parametrize("module", [None, ModuleType("jwt")])
def test_missing_pyjwt_error_names_the_package_to_install(keys, monkeypatch, module):
    monkeypatch.setitem(sys.modules, "jwt", module)
    with pytest.raises(ConfigError, match=r"PyJWT: pip install .* 'pyjwt\[crypto\]'"):
        tokens(keys, "jwt,sign-method=HS256,priv-key=KEYS/hmac")


def test_missing_cryptography_error_names_the_package_to_install(keys, monkeypatch):
    monkeypatch.setattr(jwt.algorithms, "has_crypto", False)
    monkeypatch.setattr(jwt, "get_algorithm_by_name", jwt.PyJWS().get_algorithm_by_name)
    with pytest.raises(ConfigError, match=r"cryptography .* 'pyjwt\[crypto\]'"):
        tokens(keys, "jwt,sign-method=RS256,priv-key=KEYS/rsa")
    assert tokens(keys, "jwt,sign-method=HS256,priv-key=KEYS/hmac").assign(
        "a", 1, "", 1
    )
