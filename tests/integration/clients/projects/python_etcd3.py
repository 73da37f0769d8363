import threading
from contextlib import nullcontext

import etcd3
import grpc
import pytest
from etcd3.exceptions import (
    ConnectionFailedError,
    ConnectionTimeoutError,
    RevisionCompactedError,
)
from hypothesis import Phase, given, settings

from miniet.testing import check_cache, histories


@pytest.fixture
def client(etcd):
    with etcd3.client(etcd.host, etcd.port) as client:
        yield client


def test_lease_expiry_reaches_a_watcher(etcd, client):
    client.put("key", "value", lease=client.lease(60))
    events, cancel = client.watch("key")
    etcd.advance(60)
    assert isinstance(next(events), etcd3.events.DeleteEvent)
    cancel()


def test_faults(etcd, client):
    with etcd.failing("Put", times=1):
        with pytest.raises(ConnectionFailedError):
            client.put("key", "lost")
        client.put("key", "kept")
    with etcd.no_space(), pytest.raises(grpc.RpcError, match="database space exceeded"):
        client.put("key", "lost")
    with etcd.unreachable(), pytest.raises(ConnectionFailedError):
        client.put("key", "lost")
    assert etcd.dump() == {"key": "kept"}


def test_slow(etcd_factory):
    etcd = etcd_factory()
    with etcd.slow(30), pytest.raises(ConnectionTimeoutError):
        etcd3.client(etcd.host, etcd.port, timeout=0.2).get("key")


def test_tls_and_users(etcd_factory):
    etcd = etcd_factory(tls=True, users={"app": "secret"})
    client = etcd3.client(
        etcd.host, etcd.port, etcd.certificates.ca, user="app", password="secret"
    )
    client.put("a", "1")
    assert etcd.dump() == {"a": "1"}


class Cache(threading.Thread):
    """A copy of the keys under /app/. With `skips`, it skips compacted events."""

    def __init__(self, client, skips):
        super().__init__(daemon=True)
        self.client, self.skips = client, skips
        self.data, self.revision, self.is_done = {}, 0, False

    def run(self):
        while not self.is_done:
            try:
                if not self.revision:
                    self.load()
                self.watch()
            except RevisionCompactedError as error:
                self.revision = error.compacted_revision - 1 if self.skips else 0
            except ConnectionFailedError, grpc.RpcError:
                pass

    def load(self):
        found = self.client.get_prefix_response("/app/")
        self.data = {kv.key: kv.value for kv in found.kvs}
        self.revision = found.header.revision

    def watch(self):
        start = self.revision + 1
        events, cancel = self.client.watch_prefix("/app/", start_revision=start)
        while not self.is_done:
            event = next(events)
            if isinstance(event, etcd3.events.PutEvent):
                self.data[event.key] = event.value
            else:
                self.data.pop(event.key, None)
            self.revision = event.mod_revision
        cancel()


@pytest.mark.parametrize("skips", [False, True])
def test_only_a_cache_that_lists_again_survives_a_compaction(etcd, skips):
    @settings(deadline=None, database=None, max_examples=20, phases=[Phase.generate])
    @given(histories(prefix="/app/", min_steps=20))
    def check(history):
        etcd.reset()
        cache = Cache(client, skips)
        cache.start()
        try:
            check_cache(history, etcd, second, lambda: cache.data)
        finally:
            cache.is_done = True
            etcd.load({"/app/end": ""})  # it wakes the thread
            cache.join()

    with (
        etcd.second_endpoint() as second,
        etcd3.client(second.host, second.port) as client,
        pytest.raises(AssertionError, match="in the cache") if skips else nullcontext(),
    ):
        check()
