"""What connections, streams and watchers take, as tracemalloc sees it."""

import gc
from collections.abc import Callable
from contextlib import ExitStack
from queue import SimpleQueue
from typing import Any

import grpc
import pytest

import miniet
from miniet.memory.components import Component
from miniet.pb import rpc_pb2
from tests.support.api_client import ApiClient
from tests.support.served import wait_until

pytestmark = pytest.mark.traced

WATCH = "/etcdserverpb.Watch/Watch"
CONNECTIONS = 20
WATCHERS_EACH = 20


def connect(etcd: miniet.Server) -> Any:
    channel = ApiClient(etcd.endpoint).channel
    grpc.channel_ready_future(channel).result()
    return channel


def wait_streams(etcd: miniet.Server, count: int) -> None:
    wait_until(
        lambda: etcd.statistics().watch.stream_count == count, f"{count} watch streams"
    )


def create_request(key: bytes) -> bytes:
    create = rpc_pb2.WatchCreateRequest(key=key)
    return rpc_pb2.WatchRequest(create_request=create).SerializeToString()


def booked_bytes(etcd: miniet.Server, *components: Component) -> int:
    """Bytes booked to these components now."""
    traced = etcd.capture().traced
    assert traced is not None
    return sum(traced.bytes_by_component[component] for component in components)


@pytest.mark.extended
def test_connection_stream_and_watcher_sizes_stay_within_bounds() -> None:
    with miniet.Server() as etcd, ExitStack() as held:
        with connect(etcd) as first:  # what is loaded and made once
            next(first.stream_stream(WATCH)(iter([create_request(b"k")])))
        wait_streams(etcd, 0)
        channels: list[Any] = []
        streams: list[tuple[SimpleQueue[bytes], Any]] = []

        def add_connections() -> None:
            new = (held.enter_context(connect(etcd)) for _ in range(CONNECTIONS))
            channels.extend(new)

        def add_streams() -> None:
            for channel in channels:
                requests: SimpleQueue[bytes] = SimpleQueue()
                call = channel.stream_stream(WATCH)(iter(requests.get, b""))
                held.callback(requests.put, b"")
                streams.append((requests, call))
            wait_streams(etcd, CONNECTIONS)

        def add_watchers() -> None:
            for number, (requests, call) in enumerate(streams):
                for key in range(WATCHERS_EACH):
                    requests.put(create_request(b"key/%05d/%05d" % (number, key)))
                    next(call)

        def bytes_each(add: Callable[[], None], count: int) -> float:
            gc.collect()  # what nobody holds any more counts for no stream
            before = booked_bytes(etcd, Component.SERVER, Component.WATCH)
            add()
            gc.collect()
            after = booked_bytes(etcd, Component.SERVER, Component.WATCH)
            return (after - before) / count

        etcd.set_tracing(True)
        assert bytes_each(add_connections, CONNECTIONS) < 17_000
        assert 2_000 < bytes_each(add_streams, CONNECTIONS) < 6_000
        assert 200 < bytes_each(add_watchers, CONNECTIONS * WATCHERS_EACH) < 350
