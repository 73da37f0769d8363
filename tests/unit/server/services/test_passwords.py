import pytest

from miniet.server.rpc.rpc_errors import CallError
from miniet.server.services.passwords import hash_password, is_password


@pytest.mark.parametrize("password", ["", "secret", "ü", "a\0b", "p" * 72])
def test_hash_matches_only_the_correct_password(password: str) -> None:
    hashed = hash_password(password, 4)
    assert hashed.startswith(b"$2a$04$")
    assert is_password(password, hashed, 4)
    assert not is_password("other", hashed, 4)
    assert hash_password(password, 4) != hashed  # each has salt of its own


def test_password_longer_than_72_bytes_is_rejected() -> None:
    with pytest.raises(CallError, match="bcrypt: password length exceeds 72 bytes"):
        hash_password("ü" * 37, 4)


@pytest.mark.parametrize("stored", [b"", b"no hash"])
def test_password_check_fails_for_an_invalid_hash(stored: bytes) -> None:
    assert not is_password("", stored, 4)
