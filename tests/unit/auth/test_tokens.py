import pytest

from miniet.auth import Identity, NoTokens, SimpleTokens
from miniet.auth.errors import AuthenticationFailedError
from miniet.clock import ManualClock


def test_token_consists_of_the_prefix_and_the_entry_index() -> None:
    tokens = SimpleTokens(ManualClock())
    assert tokens.assign("ann", 3, "abc", 17) == "abc.17"
    assert tokens.identity("abc.17", 5) == Identity("ann", 5)
    assert tokens.identity("abc.18", 5) is None


def test_using_a_token_resets_its_ttl() -> None:
    clock = ManualClock()
    tokens = SimpleTokens(clock, ttl_s=300)
    used, unused = (tokens.assign("ann", 1, prefix, 1) for prefix in ("a", "b"))
    clock.advance(299)
    assert tokens.identity(used, 1)
    clock.advance(1)
    assert tokens.identity(unused, 1) is None
    clock.advance(298)
    assert tokens.identity(used, 1)
    clock.advance(300)
    assert tokens.identity(used, 1) is None


def test_expire_removes_only_expired_tokens() -> None:
    clock = ManualClock()
    tokens = SimpleTokens(clock, ttl_s=300)
    for index in range(3):
        tokens.assign("ann", 1, "a", index)
    clock.advance(200)
    tokens.identity("a.0", 1)
    clock.advance(100)
    tokens.expire()
    assert len(tokens) == 1
    assert tokens.identity("a.0", 1)


def test_forget_user_revokes_only_that_users_tokens() -> None:
    tokens = SimpleTokens(ManualClock())
    anns, bobs = tokens.assign("ann", 1, "a", 1), tokens.assign("bob", 1, "b", 2)
    tokens.forget_user("ann")
    assert tokens.identity(anns, 1) is None
    assert tokens.identity(bobs, 1)


def test_login_fails_without_a_token_provider() -> None:
    tokens = NoTokens()
    assert tokens.identity("a.1", 1) is None
    with pytest.raises(AuthenticationFailedError):
        tokens.assign("ann", 1, "a", 1)
