"""`miniet keys`: the same figures from a running server, its backend and its files."""

import json
import random
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest
from click.testing import CliRunner

from miniet import Server
from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.diagnosis.evidence.endpoint import key_pages, key_walk
from miniet.diagnosis.evidence.endpoint.key_pages import KeyReader, KeyReading
from miniet.memory.prefixes import PrefixTally
from miniet.releases import release_of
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


def test_key_counts_read_through_the_api_agree_with_exact_counts_from_the_backend(
    server: Target,
) -> None:
    exact = _counts(_keys(server.endpoint, "--exact"))
    answer = _keys(server.endpoint)
    for prefix, counts in _counts(answer).items():
        known = exact[prefix]
        for name in ("key_count", "key_bytes", "value_bytes", "leased_key_count"):
            assert counts[name] == known[name], (prefix, name)
        if prefix != "/registry/pods/":  # history of deleted keys is not seen
            history = counts["old_revision_bytes"] / known["old_revision_bytes"]
            assert 0.8 < history < 1.2, prefix
    assert {"log_bytes", "deleted_key_count"} <= {*answer["unseen"]}
    assert {"value_bytes", "old_revision_bytes"} <= {*answer["estimated"]}


def _read(
    client: EtcdClient, on_rest: Callable[[int], None]
) -> tuple[PrefixTally, KeyReading]:
    """Read a server's keys; `on_rest` does something whenever it is left alone."""
    tally = PrefixTally()
    rests = 0

    def rest(_: float) -> None:
        nonlocal rests
        rests += 1
        on_rest(rests)

    release = release_of(client.status().version)
    reader = KeyReader(client, tally, release=release, compact_revision=0, sleep=rest)
    return tally, reader.read()


@pytest.mark.extended
def test_scan_reads_one_revision_despite_concurrent_writes(own_server: Target) -> None:
    with EtcdClient(own_server.endpoint) as client:
        count = client.range(b"/", b"0", count_only=True).count
        revision = client.status().header.revision

        def write(rest: int) -> None:
            client.put(b"/registry/secrets/new/%d" % rest, bytes(20_000))
            client.delete(b"/registry/pods/ns1/%d" % rest)

        tally, reading = _read(client, write)
    assert (reading.revision, reading.compacted_count) == (revision, 0)
    assert tally.root.total().key_count == reading.key_count == count


@pytest.mark.extended
def test_scan_survives_compactions(own_server: Target) -> None:
    with EtcdClient(own_server.endpoint) as client:
        count = client.range(b"/", b"0", count_only=True).count

        def compact(rest: int) -> None:
            if rest in (2, 5):
                client.compact(client.put(b"/registry/events/ns0/0", bytes(900)))

        tally, reading = _read(client, compact)
    assert reading.compacted_count == 2
    assert tally.root.total().key_count == count
    for node in tally.root.walk():
        if node.counts.key_count:
            size = _SIZES[node.prefix.decode().split("/")[2]]
            assert node.counts.value_bytes == node.counts.key_count * size


def test_scan_moves_to_a_newer_revision_if_its_own_is_compacted_near_the_end() -> None:
    with Server() as server, EtcdClient(server.endpoint) as client:
        first = client.put(b"key", b"1")

        def compact(rest: int) -> None:
            if rest == 1:
                client.compact(client.put(b"key", b"2"))

        _, reading = _read(client, compact)
    assert (reading.revision, reading.compacted_count) == (first + 1, 1)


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


@pytest.mark.extended
def test_scan_survives_a_server_restart(tmp_path: Path) -> None:
    with (
        ForkedServed(tmp_path / "data", "--unsafe-no-fsync") as served,
        EtcdClient(served.endpoint) as client,
    ):
        client.put_all((b"/a/%d" % name, b"1") for name in range(100))

        def restart(rest: int) -> None:
            if rest == 3:
                served.kill()
            elif rest == 5:
                served.start()
                # The reader's rests take no time here, but gRPC's backoff does.
                grpc.channel_ready_future(client._channel).result()

        tally, _ = _read(client, restart)
    assert tally.root.total().key_count == 100


def test_scan_pauses_after_a_request_that_makes_etcd_count_many_keys(
    server: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_pages, "COUNTED_KEYS", 400)
    monkeypatch.setattr(key_walk, "_RANGE_KEYS", 40)  # scaled by the same factor
    monkeypatch.setattr(key_pages, "REST", 1_000_000)
    rests: list[float] = []
    with EtcdClient(server.endpoint) as client:
        count = client.range(b"/", b"0", count_only=True).count
        release = release_of("3.4")
        KeyReader(
            client,
            PrefixTally(),
            release=release,
            compact_revision=0,
            sleep=rests.append,
        ).read()
    assert count > 500
    assert rests[0] == key_pages.REST_S_MAX  # the first answer counts all keys
    assert rests.count(key_pages.REST_S_MAX) <= 3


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
