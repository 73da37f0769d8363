"""The answers were taken from etcd 3.6.14."""

import pytest

from miniet.server.http.access import Access
from miniet.server.http.messages import Request

RULES = Access(("http://b.example:8080",), ("127.0.0.1", "ok.example"))


def request(method: str = "GET", **headers: str) -> Request:
    return Request(method, "/version", {}, headers)


@pytest.mark.parametrize(
    ("host", "named"),
    [
        ("127.0.0.1:2379", ""),
        ("ok.example:99", ""),
        ("ok.example", ""),
        ("evil.example", "evil.example"),
        ("OK.example:99", "OK.example"),
        ("[::1]:99", "::1"),
        ("[::1]", "[::1]"),
        ("", ""),
    ],
)
def test_host_whitelist_is_enforced_only_without_tls(host: str, named: str) -> None:
    response = RULES.early_response(request(host=host), is_secure=False)
    is_refused = bool(named) or not host
    assert (response is not None) is is_refused
    if response is not None:
        assert response.status == 421
        assert isinstance(response.body, bytes)
        assert f'--host-whitelist "{named}"'.encode() in response.body
    assert RULES.early_response(request(host=host), is_secure=True) is None


@pytest.mark.parametrize(
    ("origin", "is_allowed"),
    [("http://b.example:8080", True), ("http://b.example", False), ("", False)],
)
def test_cors_header_is_set_only_for_allowed_origins(
    origin: str, is_allowed: bool
) -> None:
    headers = dict(RULES.headers(request(origin=origin)))
    expected = origin if is_allowed else None
    assert headers.get("Access-Control-Allow-Origin") == expected


def test_wildcard_allows_all_clients_and_an_options_request_gets_200() -> None:
    rules = Access(("*",), ("*",))
    assert rules.early_response(request(), is_secure=False) is None
    response = rules.early_response(request("OPTIONS"), is_secure=False)
    assert response is not None
    assert (response.status, response.body) == (200, b"")
    assert ("Access-Control-Allow-Origin", "*") in response.headers
