"""The counts that the Go prediction is made from, read off a real server."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

import miniet
from miniet.memory.counts import Counts
from miniet.pb import rpc_pb2
from miniet.server.settings.config import Config
from tests.support import http2
from tests.support.api_client import ApiClient
from tests.support.http2 import DATA, Wire, frame, header_block, header_frames
from tests.support.served import wait_until
from tests.support.slow_client import ask_and_not_read

MIB = 1 << 20

# Commits come when a test asks for one.
SETTINGS = Config(
    listen_client_urls=("http://127.0.0.1:0",), backend_batch_interval_s=3600
)


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[miniet.Server]:
    with miniet.Server(tmp_path / "data", config=SETTINGS) as server:
        yield server


@pytest.fixture
def client(etcd: miniet.Server) -> Iterator[ApiClient]:
    with ApiClient(etcd.endpoint) as client:
        yield client


def counts(etcd: miniet.Server) -> Counts:
    """Read every source; one that is not there would raise."""
    return Counts.of(etcd.statistics(), connection_count=1)


def test_counts_match_the_workload(etcd: miniet.Server, client: ApiClient) -> None:
    before = counts(etcd)
    for _ in range(10):
        client.put(b"overwritten", b"v" * 100)
    lease = client.grant(60)
    client.put(b"leased", b"v", lease)
    now = counts(etcd)
    assert now.connection_count == 1
    assert now.raft_entry_count - before.raft_entry_count == 12
    assert now.raft_last_index == now.raft_first_index + now.raft_entry_count - 1
    assert now.raft_payload_bytes - before.raft_payload_bytes > 10 * 111
    assert (now.key_count, now.index_key_count, now.index_key_bytes) == (2, 2, 17)
    assert (now.index_generation_count, now.index_revision_count) == (2, 11)
    assert (now.current_revision, now.compact_revision) == (12, -1)
    assert (now.put_total, now.put_bytes_total) == (11, 10 * 111 + 7)
    assert (now.lease_count, now.keyed_lease_count) == (1, 1)
    assert (now.attached_key_count, now.attached_key_bytes) == (1, 6)
    assert now.backend_uncommitted_count > before.backend_uncommitted_count + 11


def test_peak_lease_counts_remain_after_revocation(
    etcd: miniet.Server, client: ApiClient
) -> None:
    for number in range(3):
        lease = client.grant(60)
        client.put(b"k%d" % number, b"", lease)
    for lease in client.leases():
        client.call("LeaseRevoke", ID=lease)
    now = counts(etcd)
    assert (now.lease_count, now.attached_key_count) == (0, 0)
    assert (now.lease_count_max, now.attached_key_count_max) == (3, 3)


@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_compaction_shrinks_the_index_but_reads_values_only_when_emulating_3_6(
    release: str,
) -> None:
    with (
        miniet.Server(emulate=release, config=SETTINGS) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        for _ in range(20):
            client.put(b"key", b"v" * 1000)
        assert counts(etcd).backend_read_bytes == 0
        client.compact(21, physical=True)
        now = counts(etcd)
    assert now.index_revision_count == 1
    assert now.index_array_bytes == 48 + 32 * 16  # etcd keeps the array of revisions
    assert (now.backend_read_bytes > 20_000) == (release == "3.6")


def test_backend_read_bytes_counts_only_reads_since_startup(tmp_path: Path) -> None:
    with miniet.Server(tmp_path / "data") as etcd, ApiClient(etcd.endpoint) as client:
        for number in range(5):
            client.put(b"%d" % number, bytes(1000))
    with miniet.Server(tmp_path / "data") as etcd, ApiClient(etcd.endpoint) as client:
        started = counts(etcd)
        client.get(b"3")
        now = counts(etcd)
    assert started.backend_opened_bytes == started.backend_size_bytes
    assert started.backend_read_bytes == 0
    assert 1000 < now.backend_read_bytes < 1100


def test_server_reports_the_size_and_write_count_of_its_last_backend_commit(
    etcd: miniet.Server, client: ApiClient
) -> None:
    client.commit()
    for _ in range(7):
        client.put(b"key", bytes(1000))
    assert counts(etcd).backend_uncommitted_bytes > 7000
    client.commit()
    now = counts(etcd)
    assert now.backend_uncommitted_count == now.backend_uncommitted_bytes == 0
    assert now.backend_last_commit_count == 7 + 3  # and index, term and voters
    assert 7000 < now.backend_last_commit_bytes < 8000


def test_response_is_in_flight_until_its_client_has_read_it(
    etcd: miniet.Server, client: ApiClient
) -> None:
    client.put(b"large", bytes(MIB))
    message = rpc_pb2.RangeRequest(key=b"large").SerializeToString()
    slow = ask_and_not_read(etcd.port, "/etcdserverpb.KV/Range", message)
    with closing(slow):
        wait_until(lambda: counts(etcd).response_in_flight_bytes > 0, "the response")
        held = counts(etcd)
    wait_until(lambda: not counts(etcd).response_in_flight_bytes, "the client left")
    client.get(b"large")
    wait_until(lambda: not counts(etcd).response_in_flight_bytes, "it was taken")
    now = counts(etcd)
    assert MIB < held.response_in_flight_bytes < MIB + 200
    assert (held.calls_in_flight, now.calls_in_flight) == (1, 0)
    assert now.response_in_flight_bytes_max == held.response_in_flight_bytes
    assert now.range_response_bytes_max == held.response_in_flight_bytes


def test_unsent_watch_responses_are_counted_as_pending(
    etcd: miniet.Server, client: ApiClient
) -> None:
    create = rpc_pb2.WatchCreateRequest(key=b"large")
    request = rpc_pb2.WatchRequest(create_request=create).SerializeToString()
    watch = header_frames(1, header_block("/etcdserverpb.Watch/Watch"))
    watchers = frame(DATA, 0, 1, http2.message(request) * 20)
    with Wire.http2(etcd.port, watch, watchers):
        wait_until(lambda: etcd.statistics().watch.watcher_count == 20, "watchers")
        client.put(b"large", bytes(MIB))
        # The transport takes one beyond what it may send, and another is on its way.
        assert etcd.statistics().watch.pending_response_count >= 17


def test_small_responses_are_not_counted_as_in_flight(
    etcd: miniet.Server, client: ApiClient
) -> None:
    client.put(b"small", bytes(1000))
    client.get(b"small")
    now = counts(etcd)
    assert now.response_in_flight_bytes_max == 0
    assert 1000 < now.range_response_bytes_max < 1100


def test_open_watch_stream_is_counted_as_a_call_in_flight(
    etcd: miniet.Server, client: ApiClient
) -> None:
    stream = client.watch(key=b"key")
    stream.receive()
    now = counts(etcd)
    assert (now.calls_in_flight, now.stream_count, now.watcher_count) == (1, 1, 1)
    stream.cancel()
    wait_until(lambda: not counts(etcd).calls_in_flight, "the stream ended")
