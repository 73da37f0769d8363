"""What the transport does by itself: ends, deadlines, calls that cannot be."""

import threading
import time
from contextlib import suppress

import grpc
import pytest

import miniet
from miniet.client import SlowClient
from miniet.errors import InvariantError
from miniet.pb import rpc_pb2
from miniet.server.services.watch import WatchSource
from tests.support.api_client import ApiClient, CallRefused, Refusal, WatchCall
from tests.support.served import wait_until

STOPPED = "etcdserver: server stopped"
PUT = "/etcdserverpb.KV/Put"


@pytest.fixture
def server() -> miniet.Server:
    """A server that is not started."""
    return miniet.Server()


def end_of(watch: WatchCall) -> Refusal:
    """Wait for the end of a stream that has nothing more to say."""
    with pytest.raises(CallRefused) as end:
        watch.receive()
    return end.value.refusal


def test_stop_ends_open_streams_without_waiting_for_the_grace_period(
    server: miniet.Server, long_grace_s: float
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        watches = [client.watch(key=b"k%d" % n) for n in range(20)]
        for watch in watches:
            assert watch.receive().created
        begun_s = time.monotonic()
        etcd.stop()
        assert time.monotonic() - begun_s < long_grace_s / 2
        for watch in watches:
            assert end_of(watch) == Refusal("UNAVAILABLE", STOPPED)


def test_reset_ends_watches_and_new_watches_get_the_new_history(
    server: miniet.Server,
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        old = client.watch(key=b"k")
        assert old.receive().created
        etcd.reset()
        assert end_of(old) == Refusal("UNAVAILABLE", STOPPED)
        new = client.watch(key=b"k")
        assert new.receive().created
        client.put(b"k", b"v")
        event = new.receive().events[0]
        assert (event.kv.value, event.kv.mod_revision) == (b"v", 2)


def test_reset_always_ends_watches_as_unavailable(
    server: miniet.Server,
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        for _ in range(50):
            watch = client.watch(key=b"k")
            assert watch.receive().created
            etcd.reset()
            assert end_of(watch) == Refusal("UNAVAILABLE", STOPPED)


def test_calls_after_stop_fail_as_unavailable(
    server: miniet.Server,
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        revision = client.put(b"k")
        etcd.stop()
        assert client.refusal("Put", key=b"k").code == "UNAVAILABLE"
        etcd.start()
        with ApiClient(etcd.endpoint) as again:
            assert again.put(b"k") == revision


def test_deadline_ends_the_call_at_the_server(server: miniet.Server) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        watch = client.channel.stream_stream("/etcdserverpb.Watch/Watch")
        begun_s = time.monotonic()
        with pytest.raises(grpc.RpcError) as end:
            next(watch(iter(()), timeout=0.3))
        assert CallRefused(end.value).refusal.code == "DEADLINE_EXCEEDED"
        assert time.monotonic() - begun_s > 0.25
        wait_until(
            lambda: etcd.statistics().requests.calls_in_flight == 0, "the call is over"
        )
        assert etcd.statistics().watch.stream_count == 0


def test_internal_error_while_reading_events_ends_the_stream(
    server: miniet.Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    take_next = WatchSource.take
    planted = threading.Event()

    def take(*arguments):
        if planted.is_set():
            raise InvariantError("planted")
        return take_next(*arguments)

    monkeypatch.setattr(WatchSource, "take", take)
    with server as etcd, ApiClient(etcd.endpoint) as client:
        watch = client.watch(key=b"k")
        assert watch.receive().created
        planted.set()
        client.put(b"k")
        end = end_of(watch)
        assert end.code == "UNKNOWN"
        assert "InvariantError" in end.text
        wait_until(
            lambda: etcd.statistics().requests.calls_in_flight == 0, "the call is over"
        )
        assert etcd.statistics().watch.stream_count == 0


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/etcdserverpb.KV/Fly", "unknown method Fly for service etcdserverpb.KV"),
        ("/some.Other/Thing", "unknown service some.Other"),
    ],
)
def test_method_that_is_not_served_is_unimplemented(
    server: miniet.Server, path: str, text: str
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        assert client.attempt(path, b"") == Refusal("UNIMPLEMENTED", text)


def test_large_response_is_in_flight_until_the_client_receives_it(
    server: miniet.Server,
) -> None:
    with server as etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"large", bytes(1 << 20))
        assert client.get(b"large") == bytes(1 << 20)
        wait_until(
            lambda: etcd.statistics().requests.response_in_flight_bytes == 0,
            "the client has it",
        )
        assert etcd.statistics().requests.response_in_flight_bytes_max > 1 << 20


def test_unary_call_with_two_requests_is_rejected_or_run_once(
    server: miniet.Server,
) -> None:
    request = rpc_pb2.PutRequest(key=b"k").SerializeToString()
    with server as etcd, ApiClient(etcd.endpoint) as client:
        call = client.stream(PUT, [request, request])
        with suppress(grpc.RpcError):
            assert len(list(call)) == 1
        assert etcd.statistics().store.current_revision <= 2


@pytest.mark.parametrize(("release", "count"), [("3.4.9", 1024), ("3.4.10", 128)])
def test_stalled_watch_queue_limit_follows_the_emulated_release(release, count):
    with (
        miniet.Server(emulate=release) as etcd,
        SlowClient(etcd.endpoint) as slow,
        slow.watch("key"),
    ):
        etcd.client().put_all((b"key", bytes(10_000)) for _ in range(count + 200))
        assert etcd.capture().counts.pending_response_count == count
