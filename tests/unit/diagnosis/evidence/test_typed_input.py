"""Numbers, endpoints and file names as people type them."""

import pytest

from miniet.client import Credentials
from miniet.client.endpoint import Endpoint, is_path, split_endpoints
from miniet.common.units import parse_count, parse_seconds, parse_size


@pytest.mark.parametrize(
    ("parse", "values"),
    [
        (parse_count, {"100k": 10**5, "1e6": 10**6, "1,000": 1000, "1.5M": 1_500_000}),
        (parse_size, {"512Mi": 2**29, "1e6": 10**6, "2 GiB": 2**31, "1_024": 1024}),
        (parse_seconds, {"5m": 300, "1h30m": 5400, "500ms": 0.5, "2.5": 2.5}),
    ],
)
def test_valid_quantities_are_parsed_and_invalid_ones_rejected(parse, values):
    assert {text: parse(text) for text in values} == values
    for text in ("", "1,5", "0,500", "nan", "5 apples", "k"):
        with pytest.raises(ValueError, match="is not a"):
            parse(text)


@pytest.mark.parametrize("text", ["1.000", "1.0005k", "1e999999"])
def test_ambiguous_or_fractional_count_is_rejected(text):
    with pytest.raises(ValueError, match="not a whole number"):
        parse_count(text)


def test_is_path_distinguishes_nonexistent_files_from_host_names(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = ["metrics.txt", "etcd.log.1", "a/b", r"C:\x", "heap.pb.gz", "~", "-"]
    hosts = ["etcd-0.etcd", "db:2379", "a:1/metrics", "a,b", "unix:///a.db", "[::1]:1"]
    assert list(filter(is_path, files + hosts)) == files


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("unix:///run/e", "/run/e"),
        ("unix://localhost:1", "localhost:1"),
        ("unix:e", "e"),
    ],
)
def test_unix_endpoint_path_is_parsed_and_round_trips(text, path):
    assert Endpoint.parse(text).path == path
    assert Endpoint.parse(str(Endpoint.parse(text))).path == path


def test_endpoint_list_never_downgrades_to_plaintext():
    assert split_endpoints("https://a:1, b:2,,b:2") == ["https://a:1", "https://b:2"]
    assert Credentials(insecure_skip_tls_verify=True).endpoint("a:1").is_tls


@pytest.mark.parametrize(
    ("given", "advertised", "is_sent"),
    [
        ("https://a", "https://b", True),
        ("https://a", "http://b", False),
        ("https://a", "http://127.0.0.1", False),
        ("http://127.0.0.1", "http://b", False),
        ("unix:///run/e", "http://b", False),
        ("http://a", "http://b", True),
    ],
)
def test_password_is_not_sent_to_an_advertised_url_less_secure_than_the_given_one(
    given, advertised, is_sent
):
    credentials = Credentials(user="root", password="pw")
    other = credentials.for_advertised(advertised, Endpoint.parse(given))
    assert bool(other.password) is is_sent
