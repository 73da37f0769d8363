"""Who may do what while authentication is on: as on real etcds."""

from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from miniet import Config, Server
from tests.conformance.api.conftest import needs_etcd
from tests.conformance.api.who_may import (
    PASSWORD,
    RELEASES,
    answers,
    answers_of_etcd,
    news,
    recorded,
    set_up,
)
from tests.support.api_client import ApiClient, CallRefused

CONFIG = Config(listen_client_urls=("http://127.0.0.1:0",), bcrypt_cost=4)


def check(release: str, text: str) -> None:
    record = recorded()
    if release != RELEASES[0]:
        text = news(text, record[RELEASES[0]])
    assert text == record[release]


@pytest.mark.extended
@pytest.mark.parametrize("release", RELEASES)
def test_miniet_enforces_the_same_permissions_as_etcd(release: str) -> None:
    with Server(config=CONFIG, emulate=release) as server:
        check(release, answers(server.endpoint, release))


@pytest.mark.slow
@pytest.mark.parametrize(
    "release", [pytest.param(each, marks=needs_etcd(each)) for each in RELEASES]
)
def test_recorded_permissions_match_a_real_etcd(release: str, tmp_path: Path) -> None:
    check(release, answers_of_etcd(release, tmp_path))


@pytest.mark.parametrize(("emulate", "code"), [("3.4", "UNIMPLEMENTED"), ("3.7", None)])
def test_permissions_for_the_authstatus_and_rangestream_rpcs_depend_on_the_version(
    emulate: str, code: str | None
) -> None:
    with (
        Server(config=CONFIG, emulate=emulate) as server,
        ApiClient(server.endpoint) as client,
    ):
        set_up(client)
        if code is None:
            assert client.call("AuthStatus").enabled
            with pytest.raises(CallRefused, match="user name is empty"):
                client.range_stream(key=b"a")
            client.log_in("ann", PASSWORD)
            assert len(client.range_stream(key=b"a")) == 1
            with pytest.raises(CallRefused, match="permission denied"):
                client.range_stream(key=b"z")
        else:
            assert client.refusal("AuthStatus").code == code


@pytest.mark.extended
@pytest.mark.parametrize(
    ("emulate", "callers"),
    [
        ("3.5.8", "anyone anyone anyone anyone"),
        ("3.5.27", "anyone anyone anyone user"),
        ("3.5.31", "root user user user"),
        ("3.6.8", "root anyone anyone user"),
        ("3.6.9", "root root user user"),
        ("3.6.12", "user user user user"),
    ],
)
def test_required_permissions_follow_the_emulated_patch_release(
    emulate: str, callers: str
) -> None:
    """These releases were read from etcd's source, not run."""
    calls = {
        "Status": {},
        "MemberList": {},
        "LeaseGrant": {"TTL": 60},
        "LeaseTimeToLive": {"ID": 1, "keys": True},
    }
    found = {}
    with (
        Server(config=CONFIG, emulate=emulate) as server,
        ApiClient(server.endpoint) as client,
    ):
        set_up(client)
        for caller, user in (("root", "root"), ("user", "ann"), ("anyone", "")):
            client.metadata = ()
            if user:
                client.log_in(user, PASSWORD)
            for name, fields in calls.items():
                with suppress(CallRefused):
                    client.call(name, **fields)
                    found[name] = caller
    assert [*found.values()] == callers.split()


def test_first_of_two_auth_tokens_is_used() -> None:
    with Server(config=CONFIG) as server, ApiClient(server.endpoint) as client:
        set_up(client)
        token = client.log_in("ann", PASSWORD)
        for tokens, status in (((token, "x"), 200), (("x", token), 401)):
            client.metadata = tuple(("token", each) for each in tokens)
            if status == 200:
                client.call("Status")
            else:
                assert client.refusal("Status").code == "UNAUTHENTICATED"
            with closing(HTTPConnection(server.endpoint)) as web:
                web.putrequest("POST", "/v3/maintenance/status")
                for each in tokens:
                    web.putheader("Authorization", each)
                web.endheaders()
                assert web.getresponse().status == status


def test_set_tracing_requires_root() -> None:
    with Server(config=CONFIG) as server, ApiClient(server.endpoint) as client:
        set_up(client)
        assert client.refusal("Capture").text == "etcdserver: user name is empty"
        with closing(HTTPConnection(server.endpoint)) as browser:
            browser.request("GET", "/debug/memory")
            assert browser.getresponse().status == 403
        client.log_in("ann", PASSWORD)
        assert client.refusal("SetTracing").text == "etcdserver: permission denied"
        client.call("Capture")
