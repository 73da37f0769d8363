"""Captures of a running server: over gRPC, over HTTP, and in its own process."""

import asyncio
import http.client
import json
import threading
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

import miniet
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.parts import Part
from tests.support.api_client import ApiClient
from tests.support.nursery import ForkedServed
from tests.support.proc import most_resident, needs_proc
from tests.support.served import wait_until

KIB, MIB = 1 << 10, 1 << 20


def config(**settings: Any) -> miniet.Config:
    return miniet.Config(
        listen_client_urls=("http://127.0.0.1:0",),
        listen_metrics_urls=("http://127.0.0.1:0",),
        **settings,
    )


@pytest.fixture(autouse=True)
def tracing_is_off_before_and_after() -> Iterator[None]:
    assert not tracemalloc.is_tracing()
    yield
    assert not tracemalloc.is_tracing()


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[miniet.Server]:
    with miniet.Server(tmp_path / "data", config=config()) as server:
        yield server


@pytest.fixture
def client(etcd: miniet.Server) -> Iterator[ApiClient]:
    with ApiClient(etcd.endpoint) as client:
        yield client


@pytest.fixture
def apart(tmp_path: Path) -> Iterator[ApiClient]:
    """A client of a server in its own process, to compare that process's memory.

    The process of the tests can shrink at any time: it frees what earlier tests left.
    """
    with (
        ForkedServed(tmp_path / "data") as server,
        ApiClient(server.endpoint) as client,
    ):
        yield client


def capture(client: ApiClient, label: str = "") -> dict[str, Any]:
    """Capture over gRPC."""
    document: dict[str, Any] = json.loads(client.call("Capture", label=label).json)
    return document


def set_tracing(client: ApiClient, on: bool, frame_count: int = 0) -> None:
    client.call("SetTracing", on=on, frame_count=frame_count)


def page(etcd: miniet.Server, path: str) -> bytes:
    connection = http.client.HTTPConnection(urlsplit(etcd.metrics_urls[0]).netloc)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == 200
        return response.read()
    finally:
        connection.close()


def fill(client: ApiClient, keys: int) -> None:
    """Make blocks to be traced: some 20 per key."""
    for number in range(keys):
        client.put(b"key-%06d" % number, b"v" * 100)


# ---- what a capture says


@needs_proc
def test_capture_includes_the_label_version_flags_and_counts(
    etcd: miniet.Server, client: ApiClient
) -> None:
    client.put(b"k", bytes(MIB))
    client.commit()  # else the next one may fall between the two readings
    taken = etcd.capture("loaded")
    assert taken.label == "loaded"
    assert taken.product == f"miniet {miniet.__version__}"
    assert taken.profile == "3.6"
    assert taken.flags["snapshot-count"] == "10000"
    assert taken.flags["memory-only"] == "false"
    assert taken.counts == Counts.of(etcd.statistics(), connection_count=1)
    assert taken.counts.raft_payload_bytes > MIB
    assert (taken.traced, taken.go, taken.unseen) == (None, None, ())


@pytest.mark.extended
@pytest.mark.parametrize("data", ["data", None])
def test_capture_reports_mapped_backend_memory_separately(
    tmp_path: Path, data: str | None
) -> None:
    directory = tmp_path / data if data else None
    with miniet.Server(directory) as etcd, ApiClient(etcd.endpoint) as client:
        for number in range(20):
            client.put(b"%d" % number, bytes(256 * KIB))
        client.commit()  # from then on values are read from the file

        def read():
            for number in range(20):
                client.get(b"%d" % number)
            return etcd.capture().process.mapped_bytes

        assert most_resident(read) > 20 * 256 * KIB
        flags = etcd.capture().flags
    assert flags["memory-only"] == ("true" if data is None else "false")


@pytest.mark.extended
def test_baseline_is_the_memory_before_the_first_request(apart: ApiClient) -> None:
    first = miniet.Capture.from_json(capture(apart))
    for _ in range(20):
        apart.put(b"k", bytes(MIB))
    taken = miniet.Capture.from_json(capture(apart))
    assert taken.baseline == first.baseline
    assert taken.process is not None
    assert taken.baseline is not None
    assert taken.process.resident_bytes - 15 * MIB > taken.baseline.resident_bytes > MIB


@pytest.mark.extended
def test_raft_log_truncation_returns_memory_to_the_os_immediately(
    tmp_path: Path,
) -> None:
    flags = ("--emulate=3.5", "--snapshot-count=60", "--snapshot-catchup-entries=5")
    with (
        ForkedServed(tmp_path / "data", *flags) as server,
        ApiClient(server.endpoint) as client,
    ):
        before_bytes = capture(client)["process"]["anonymous_bytes"]
        # Three cuts: the trim of every second can hide the fault in one.
        for _ in range(3):
            for _ in range(61):
                client.put(b"k", bytes(MIB))
            wait_until(
                lambda: capture(client)["counts"]["raft_entry_count"] < 15,
                "the log is cut",
            )
            after_bytes = capture(client)["process"]["anonymous_bytes"]
            assert after_bytes - before_bytes < 30 * MIB


@pytest.mark.extended
def test_doctor_reports_replayed_entries_as_raft_log_and_not_as_baseline_memory(
    tmp_path: Path,
) -> None:
    with miniet.Server(tmp_path / "data") as etcd:
        for _ in range(40):
            etcd.client().put("k", bytes(MIB))
    with ForkedServed(tmp_path / "data") as server:
        ledger = miniet.diagnose(server.endpoint).ledger
    sizes = {entry.part: entry.size_bytes for entry in ledger.entries}
    assert sizes[Part.RAFT_LOG] == pytest.approx(40 * MIB, rel=0.1)


@pytest.mark.extended
@pytest.mark.traced
def test_memory_of_entries_replayed_from_the_wal_is_attributed_to_the_raft_log(
    tmp_path: Path,
) -> None:
    with miniet.Server(tmp_path) as etcd:
        etcd.load({f"{n}": bytes(100 * KIB) for n in range(20)})
    with miniet.Server(tmp_path, memory_trace=True) as etcd:
        traced = etcd.capture().traced
    assert traced.bytes_by_component[Component.RAFT] == pytest.approx(2000 * KIB, 0.05)


def test_capture_reports_the_emulated_release_and_its_defaults() -> None:
    with miniet.Server(emulate="3.5", config=config()) as etcd:
        taken = etcd.capture()
    assert (taken.profile, taken.flags["snapshot-count"]) == ("3.5", "100000")


@pytest.mark.extended
def test_reset_peak_resets_the_peak_rss(apart: ApiClient) -> None:
    for _ in range(40):
        revision = apart.put(b"k", bytes(MIB))
    # The pages of the old file are resident once they are read, and go with that file.
    apart.call("Hash")
    apart.call("Compact", revision=revision, physical=True)
    apart.call("Defragment")
    before_bytes = capture(apart)["process"]["peak_resident_bytes"]
    apart.call("Capture", reset_peak=True)
    assert capture(apart)["process"]["peak_resident_bytes"] < before_bytes - 20 * MIB


@pytest.mark.extended
@pytest.mark.traced
def test_memory_capture_has_the_same_json_structure_over_grpc_and_http(
    etcd: miniet.Server, client: ApiClient
) -> None:
    def shape(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: shape(part) for key, part in value.items()}
        return type(value)

    for is_tracing in (False, True):
        set_tracing(client, is_tracing)
        client.put(b"k")
        by_grpc = capture(client, "loaded")
        by_http = json.loads(page(etcd, "/debug/memory"))
        assert miniet.Capture.from_json(by_grpc).label == "loaded"
        assert miniet.Capture.from_json(by_http).label == ""
        assert (by_http["traced"] is not None) == is_tracing
        for document in (by_grpc, by_http):
            for part in (document["traced"] or {"lines": {}})["lines"].values():
                part.clear()
        assert shape(by_grpc) == shape(by_http)
    set_tracing(client, False)


# ---- tracing


@pytest.mark.extended
@pytest.mark.traced
def test_traced_bytes_are_attributed_to_the_owning_component(
    etcd: miniet.Server, client: ApiClient
) -> None:
    etcd.set_tracing(True)
    for _ in range(20):
        client.put(b"k", bytes(100 * KIB))
    taken = etcd.capture()
    etcd.set_tracing(False)
    assert taken.traced is not None
    booked = taken.traced.bytes_by_component
    assert 20 * 100 * KIB < booked[Component.RAFT] < 21 * 100 * KIB
    assert taken.baseline is not None
    assert etcd.capture().traced is None


@pytest.mark.extended
@pytest.mark.traced
def test_set_tracing_is_idempotent(etcd: miniet.Server, client: ApiClient) -> None:
    set_tracing(client, False)
    set_tracing(client, True, 5)
    first = etcd.capture()
    set_tracing(client, True, 9)
    second = etcd.capture()
    set_tracing(client, False)
    set_tracing(client, False)
    assert first.traced is not None
    assert second.traced is not None
    assert first.traced.frame_count == second.traced.frame_count == 5
    assert first.traced.since_s == second.traced.since_s
    assert first.baseline == second.baseline != etcd.capture().baseline


@pytest.mark.parametrize("frame_count", [101, 2**32 - 1])
def test_frame_count_above_the_limit_is_rejected(
    client: ApiClient, frame_count: int
) -> None:
    refusal = client.refusal("SetTracing", on=True, frame_count=frame_count)
    assert refusal.code == "INVALID_ARGUMENT"
    assert "the limit is 100" in refusal.text
    assert not tracemalloc.is_tracing()


@pytest.mark.extended
@pytest.mark.traced
def test_memory_trace_setting_enables_tracing_at_startup(tmp_path: Path) -> None:
    with (
        miniet.Server(tmp_path, config=config(memory_trace=True)) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        fill(client, 10)
        taken = etcd.capture()
    assert taken.flags["memory-trace"] == "true"
    assert taken.baseline is not None
    assert taken.traced is not None
    # Its services, made before the first request.
    assert taken.traced.bytes_by_component[Component.SERVER] > 50 * KIB


@pytest.mark.extended
@pytest.mark.traced
def test_stopping_a_server_leaves_tracing_on_if_another_server_enabled_it() -> None:
    with miniet.Server() as first:
        first.set_tracing(True)
        with miniet.Server() as second:
            second.set_tracing(True)
            taken = second.capture()
            assert taken.traced is not None
            assert taken.baseline is None  # of the other's tracing it has none
        assert tracemalloc.is_tracing()


@pytest.mark.traced
def test_failed_start_switches_tracing_off(tmp_path: Path) -> None:
    with miniet.Server(tmp_path), pytest.raises(miniet.DataError):
        miniet.Server(tmp_path, config=config(memory_trace=True)).start()


# ---- under load, and at the end


@pytest.mark.extended
@pytest.mark.traced
def test_requests_are_served_during_a_traced_capture(tmp_path: Path) -> None:
    flags = "--memory-trace", "--unsafe-no-fsync"  # one sync can outlast the capture
    with (
        ForkedServed(tmp_path / "data", *flags) as server,
        ApiClient(server.endpoint) as client,
        ThreadPoolExecutor(1) as beside,
    ):
        fill(client, 500)
        booking = beside.submit(capture, client)
        served_count = 0
        while not booking.done():
            client.put(b"k")
            served_count += 1
        assert booking.result()["traced"]["bytes_by_component"]["raft"] > 50_000
        assert served_count > 3
        assert "memory tracing enabled" in server.log


@pytest.mark.extended
@pytest.mark.traced
def test_concurrent_captures_all_succeed(
    etcd: miniet.Server, client: ApiClient
) -> None:
    etcd.set_tracing(True)
    fill(client, 100)
    with ThreadPoolExecutor(4) as beside:
        asked = [beside.submit(capture, client) for _ in range(4)]
        assert all(one.result()["traced"] for one in asked)


@pytest.mark.traced
def test_memory_capture_in_progress_finishes_when_the_server_stops() -> None:
    async def main() -> miniet.Capture:
        etcd = miniet.AsyncServer()
        await etcd.start()
        await etcd.set_tracing(True)
        taking = asyncio.ensure_future(etcd.capture())
        await asyncio.sleep(0)  # it has begun
        await etcd.stop()
        return await taking

    assert asyncio.run(main()).traced is not None


@pytest.mark.traced
def test_memory_capture_during_shutdown_finishes_or_raises_not_running_error() -> None:
    with miniet.Server() as etcd:
        etcd.set_tracing(True)
        begun = threading.Event()

        def take_until_refused() -> int:
            count = 0
            while True:
                begun.set()
                try:
                    etcd.capture()
                except miniet.NotRunningError:
                    return count
                count += 1

        with ThreadPoolExecutor(1) as beside:
            counting = beside.submit(take_until_refused)
            assert begun.wait(10)
            etcd.stop()
            assert counting.result(30) >= 0


def test_capture_and_set_tracing_methods_raise_if_the_server_is_not_running() -> None:
    etcd = miniet.Server()
    for ask in (etcd.capture, lambda: etcd.set_tracing(True)):
        with pytest.raises(miniet.NotRunningError):
            ask()


@pytest.mark.traced
def test_reset_clears_the_counts_and_keeps_tracing() -> None:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        etcd.set_tracing(True)
        lease = client.grant(60)
        for number in range(20):
            client.put(b"%d" % number, bytes(10 * KIB), lease)
        etcd.reset()
        taken = etcd.capture()
    assert taken.counts.raft_payload_bytes == taken.counts.index_key_count == 0
    assert taken.counts.lease_count_max == taken.counts.attached_key_count_max == 0
    assert taken.traced is not None
    assert taken.traced.bytes_by_component[Component.RAFT] < 20 * KIB


# ---- gauges


@pytest.mark.extended
@pytest.mark.traced
def test_metrics_show_memory_by_component(
    etcd: miniet.Server, client: ApiClient
) -> None:
    def lines() -> list[str]:
        return page(etcd, "/metrics").decode().splitlines()

    fill(client, 5)
    plain = lines()
    assert 'miniet_memory_items{component="mvcc",kind="keys"} 5' in plain
    assert "miniet_memory_tracing 0" in plain
    assert any(line.startswith("miniet_memory_mapped_bytes ") for line in plain)
    assert not any("memory_booked" in line for line in plain)
    etcd.set_tracing(True)
    assert "miniet_memory_tracing 1" in lines()
    assert not any("memory_booked" in line for line in lines())
    etcd.capture()
    booked = 'miniet_memory_booked_bytes{component="raft"} '
    assert any(line.startswith(booked) for line in lines())
    etcd.set_tracing(False)
    assert not any("memory_booked" in line for line in lines())
    etcd.set_tracing(True)  # what was booked before is of no use now
    assert not any("memory_booked" in line for line in lines())
    etcd.set_tracing(False)
