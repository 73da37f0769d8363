"""Endpoints as people write them."""

import pytest

from miniet.cli.target import drop_userinfo
from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError


@pytest.mark.parametrize(
    ("text", "address", "url"),
    [
        ("localhost:2379", "localhost:2379", "http://localhost:2379"),
        ("http://10.0.0.1:1234/", "10.0.0.1:1234", "http://10.0.0.1:1234"),
        ("etcd.example", "etcd.example:2379", "http://etcd.example:2379"),
        ("http://[::1]:2379", "[::1]:2379", "http://[::1]:2379"),
        ("https://db", "db:2379", "https://db:2379"),
    ],
)
def test_endpoint_parsing_matches_etcdctl(text: str, address: str, url: str) -> None:
    endpoint = Endpoint.parse(text)
    assert endpoint.address == address
    assert endpoint.url == url


@pytest.mark.parametrize(
    "text", ["", "http://", "localhost:port", "localhost:99999", "ftp://a:1", "a:1/v3"]
)
def test_invalid_endpoint_error_quotes_the_input(text: str) -> None:
    with pytest.raises(ClientError, match="is not an endpoint") as refusal:
        Endpoint.parse(text)
    assert repr(text) in str(refusal.value)


@pytest.mark.parametrize("text", ["http://me:SECRET@a:x", "https://me:SECRET/1@a:1"])
def test_an_error_hides_the_password(text):
    with pytest.raises(ClientError, match=r"://\*\*\*@a:") as refusal:
        Endpoint.parse(text)
    assert "SECRET" not in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "bare"),
    [
        ("https://me:SECRET@a:1", "https://a:1"),
        ("me:x@SECRET@[::1]:1", "[::1]:1"),
        ("a:1, http://me:SECRET@b:2", "a:1, http://b:2"),
        ("unix://@etcd", "unix://@etcd"),
        ("etcd@1/member", "etcd@1/member"),
    ],
)
def test_commands_drop_credentials_in_a_url_with_a_warning(text, bare, capsys):
    assert drop_userinfo(text) == bare
    warning = capsys.readouterr().err
    assert ("--user" in warning) == (text != bare)
    assert "SECRET" not in warning
