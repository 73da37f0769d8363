"""`miniet keys`: the same figures from a running server, its backend and its files."""

import json
import random
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from miniet import Cluster, Server
from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.diagnosis.evidence.endpoint import download
from miniet.pb import rpc_pb2
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary
from tests.support.nursery import ForkedServed
from tests.support.real_etcd import RealEtcd

_SIZES = {"events": 900, "leases": 300, "pods": 5_000, "secrets": 20_000}
_NAMES = 150
"""Keys of each resource."""


@dataclass(frozen=True, slots=True)
class Target:
    """A running server and where its files are."""

    endpoint: str
    data_dir: Path


_KINDS = ["miniet", pytest.param("etcd", marks=NEEDS_ETCD)]


@pytest.fixture(scope="module", params=_KINDS)
def server(request, tmp_path_factory):
    """A loaded server that the tests only read."""
    with _loaded(request.param, tmp_path_factory.mktemp("keys")) as target:
        yield target


@pytest.fixture(params=_KINDS)
def own_server(request, tmp_path):
    """A loaded server that a test may change."""
    with _loaded(request.param, tmp_path) as target:
        yield target


@contextmanager
def _loaded(kind: str, directory: Path) -> Iterator[Target]:
    """Run a server with a small Kubernetes in it."""
    data, flag = directory / "data", "--unsafe-no-fsync"
    running: ForkedServed | RealEtcd
    if kind == "miniet":
        running = ForkedServed(data, flag)
        endpoint = running.endpoint
    else:
        running = RealEtcd(data, flag, binary=etcd_binary())
        endpoint = running.client_url
    with running:
        with EtcdClient(endpoint) as client:
            _load(client)
        yield Target(endpoint, data)


def _load(client: EtcdClient) -> None:
    """Write keys with history, leased keys, deleted keys, and compact them."""
    rng = random.Random(5)
    keys = {
        f"/registry/{resource}/ns{name % 7}/{name}".encode(): bytes(size)
        for resource, size in _SIZES.items()
        for name in range(_NAMES)
    }
    client.put_all(keys.items())
    half = client.put_all((key, keys[key]) for key in rng.choices([*keys], k=1000))
    lease = client.grant(600)
    events = [key for key in keys if b"events" in key]
    client.put_all(((key, keys[key]) for key in events), lease=lease)
    client.put_all((key, keys[key]) for key in rng.choices([*keys][_NAMES:], k=1000))
    client.compact(half)
    client.delete(b"/registry/pods/ns3/", b"/registry/pods/ns30")


def _keys(*words: str) -> dict[str, Any]:
    """Run `miniet keys` and return its answer."""
    result = CliRunner().invoke(main, ["keys", "--json", *words])
    assert result.exit_code == 0, result.output
    answer: dict[str, Any] = json.loads(result.stdout)
    return answer


def _counts(answer: Mapping[str, Any], *, without: str = "") -> dict[str, Any]:
    return {
        row["prefix"]: {
            name: count
            for name, count in row["counts"].items()
            if not without or not name.startswith(without)
        }
        for row in answer["rows"]
    }


@pytest.mark.extended
def test_hot_key_is_reported_with_control_characters_escaped(
    own_server: Target,
) -> None:
    hot = "/registry/leases/ns1/hot\x1b[2J"
    with EtcdClient(own_server.endpoint) as client:
        client.put_all((hot.encode(), bytes(400_000)) for _ in range(60))
    for answer in (_keys(own_server.endpoint), _keys(own_server.endpoint, "--exact")):
        assert answer["rows"][0]["prefix"] == "/registry/leases/"
        for first, *_ in (answer["hottest_keys"], answer["largest_keys"]):
            assert (first["key"], first["value_bytes"]) == (hot, 400_000)
    page = CliRunner().invoke(main, ["keys", own_server.endpoint], color=True).stdout
    assert "/registry/leases/ns1/hot\\x1b[2J" in page
    assert "\x1b" not in page


@pytest.mark.extended
def test_key_counts_agree_for_a_server_its_data_directory_and_its_snapshot(
    server: Target, tmp_path: Path
) -> None:
    snapshot = tmp_path / "backup.db"
    with EtcdClient(server.endpoint) as client:
        snapshot.write_bytes(b"".join(part.blob for part in client.snapshot()))
    of_directory = _keys(str(server.data_dir))
    of_snapshot = _keys(str(snapshot))
    fetched = _keys(server.endpoint, "--exact")
    assert _counts(of_snapshot) == _counts(fetched)
    backend = _counts(of_directory, without="log_")
    assert _counts(fetched, without="log_") == backend
    assert backend["/registry/pods/"]["deleted_key_count"] > 0
    for name, counts in _counts(of_directory).items():
        size = _SIZES[name.split("/")[2]]
        assert counts["value_bytes"] == counts["key_count"] * size
        assert counts["log_bytes"] > counts["log_entry_count"] * size * 0.9


def test_default_counts_are_exact(server: Target) -> None:
    answer = _keys(server.endpoint)
    assert _counts(answer) == _counts(_keys(server.endpoint, "--exact"))
    assert _counts(answer)["/registry/pods/"]["deleted_key_count"] > 0
    assert (answer["source"], answer["estimated"]) == ("server", {})


@pytest.mark.parametrize("offset", [0, 33, 99])
def test_few_large_values_among_small_ones_are_found(offset: int) -> None:
    with Server() as server:
        client = server.client()
        client.put_all((b"/app/config/%d" % n, bytes(1000)) for n in range(300))
        sizes = [1_000_000 if n % 100 == offset else 20 for n in range(300)]
        client.put_all(
            (b"/app/jobs/%d" % n, bytes(each)) for n, each in enumerate(sizes)
        )
        first = _keys(server.endpoint)["rows"][0]
    assert (first["prefix"], first["counts"]["value_bytes"]) == (
        "/app/jobs/",
        sum(sizes),
    )


def test_prefix_whose_large_values_are_deleted_but_not_compacted_is_found() -> None:
    with Server() as server:
        client = server.client()
        client.put_all((b"/app/config/%d" % n, bytes(1000)) for n in range(100))
        client.put_all((b"/app/jobs/%d" % n, bytes(100_000)) for n in range(10))
        client.delete("/app/jobs/", prefix=True)
        assert _keys(server.endpoint)["rows"][0]["prefix"] == "/app/jobs/"


@contextmanager
def _reader_login(
    key_count: int, value_bytes: int, kind: str = "miniet", deleted_bytes: int = 0
) -> Iterator[list[str]]:
    """Run a server with auth; yield the arguments of a user who may read all keys."""
    with Server() if kind == "miniet" else Cluster(1, command=etcd_binary()) as running:
        server = running if kind == "miniet" else running.leader
        client = server.client()
        client.put_all((b"/a/%d" % n, bytes(value_bytes)) for n in range(key_count))
        for number in range(deleted_bytes // 100_000):
            client.put(f"/jobs/{number}", bytes(100_000))
            client.delete(f"/jobs/{number}")
        everything = {"permType": "READ", "key": b"\0", "range_end": b"\0"}
        for method, fields in (
            ("UserAdd", {"name": "root", "password": "secret"}),
            ("UserGrantRole", {"user": "root", "role": "root"}),
            ("UserAdd", {"name": "reader", "password": "secret"}),
            ("RoleAdd", {"name": "all"}),
            ("RoleGrantPermission", {"name": "all", "perm": everything}),
            ("UserGrantRole", {"user": "reader", "role": "all"}),
            ("AuthEnable", {}),
        ):
            name = "Auth" + method.removeprefix("Auth")
            request = getattr(rpc_pb2, f"{name}Request")(**fields)
            client.call(f"Auth/{method}", request, getattr(rpc_pb2, f"{name}Response"))
        yield [server.endpoint, "--user=reader:secret"]


@pytest.mark.parametrize("kind", _KINDS)
def test_user_without_the_root_role_gets_the_live_keys_of_a_small_store(kind):
    with _reader_login(300, 10, kind) as login:
        answer = _keys(*login)
        exact = CliRunner().invoke(main, ["keys", *login, "--exact"])
        anonymous = CliRunner().invoke(main, ["keys", login[0]])
    assert answer["total"]["value_bytes"] == 3000
    assert "old_revision_bytes" in answer["unseen"]
    assert (exact.exit_code, "permission denied" in exact.stderr) == (2, True)
    for refused in (exact, anonymous):
        assert "pass --user with a user that has the root role" in refused.stderr


def _headline(*words):
    page = CliRunner().invoke(main, ["keys", *words]).stdout
    return " ".join(page.split("\n\n")[1].split())


@pytest.mark.parametrize("kind", _KINDS)
@pytest.mark.parametrize("key_count", [0, 20])
def test_live_keys_name_no_cause_if_deleted_keys_fill_the_backend(kind, key_count):
    with _reader_login(key_count, 10_000, kind, deleted_bytes=10_000_000) as login:
        headline, answer = _headline(*login), _keys(*login)
    assert re.match(
        r"About (9\d|100) % of the backend's .* could not be attr", headline
    )
    assert "/a/" not in headline
    assert 10_000_000 < answer["unattributed_bytes"] < 13_000_000


@pytest.mark.parametrize("kind", _KINDS)
@pytest.mark.parametrize(("key_count", "value_bytes"), [(200, 20_000), (5000, 100)])
def test_live_keys_name_the_cause_if_they_fill_the_backend(
    kind, key_count, value_bytes
):
    with _reader_login(key_count, value_bytes, kind) as login:
        headline = _headline(*login)
    assert re.match(r"About [0-4]?\d % of the backend's", headline)
    assert re.search("/a/ holds 100 % of .* of live keys and values", headline)


def test_live_keys_need_no_disk_space(monkeypatch):
    monkeypatch.setattr(download, "RESERVE_BYTES", 1 << 60)
    with _reader_login(3, 10) as login:
        assert _keys(*login)["total"]["key_count"] == 3


def test_user_without_the_root_role_is_told_what_a_large_store_needs() -> None:
    with _reader_login(300, 40_000) as login:
        result = CliRunner().invoke(main, ["keys", *login])
    assert (result.exit_code, result.stdout) == (2, "")
    assert "log in as a user with the root role" in " ".join(result.stderr.split())


def test_damaged_backend_is_counted_as_far_as_it_can_be_read(tmp_path: Path) -> None:
    snapshot = tmp_path / "backup.db"
    with (
        ForkedServed(tmp_path / "data", "--unsafe-no-fsync") as served,
        EtcdClient(served.endpoint) as client,
    ):
        client.put_all((b"/a/%d" % name, bytes(2000)) for name in range(100))
        snapshot.write_bytes(b"".join(part.blob for part in client.snapshot()))
    with open(snapshot, "r+b") as file:
        file.truncate(snapshot.stat().st_size // 2)
    answer = _keys(str(snapshot))
    assert 0 < answer["total"]["key_count"] < 100
    assert any(note.startswith("Damaged: ") for note in answer["notes"])
    assert answer["notes"][-1].startswith("Keys are counted from ")


@pytest.mark.parametrize(
    ("target", "message"),
    [
        ("/no/such/directory", "/no/such/directory: no such file or directory"),
        ("127.0.0.1:1", "cannot reach 127.0.0.1:1: "),
        ("a/b", "a/b: no such file"),
    ],
)
def test_invalid_target_gives_a_one_line_error(target: str, message: str) -> None:
    result = CliRunner().invoke(main, ["keys", target])
    assert result.exit_code == 2
    assert message in result.stderr
    assert len(result.stderr.splitlines()) == 1


def test_most_rewritten_keys_include_those_whose_history_was_compacted() -> None:
    with Server() as server:
        client = server.client()
        client.put_all([(b"/hot", bytes(20_000))] * 50)
        client.compact(client.put("/config", "a"), physical=True)
        client.put("/config", "b")
        hottest = _keys(server.endpoint)["hottest_keys"]
    assert [each["key"] for each in hottest] == ["/hot", "/config"]
