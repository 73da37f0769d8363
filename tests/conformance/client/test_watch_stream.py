"""A `WatchStream`'s sending side and threads last exactly as long as the stream."""

import subprocess
import threading
from contextlib import suppress

import pytest

from miniet.client import ClientError, EtcdClient, watchdog
from miniet.client.watch import watcher_of
from miniet.embedded.cluster.ports import free_ports
from tests.support.binaries import find_binary
from tests.support.served import wait_until


@pytest.mark.etcd
def test_watch_works_through_the_grpc_proxy(etcd, tmp_path):
    binary = find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")
    front = f"127.0.0.1:{free_ports(1)[0]}"
    command = [binary, "grpc-proxy", "start", f"--endpoints={etcd.endpoint}"]
    command += [f"--listen-addr={front}", f"--advertise-client-url={front}"]

    def put():
        with suppress(ClientError), EtcdClient(front) as client:
            return client.put("a", "1")

    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.DEVNULL) as proxy:
        try:
            wait_until(put, "the proxy serves")
            with EtcdClient(front) as client, client.watch("b", start_revision=2) as b:
                for value in (b"1", b"2"):
                    client.put("b", value)
                    assert next(b).value == value
        finally:
            proxy.kill()


@pytest.mark.parametrize("ending", ["cancel", "close", "disconnect", "forget"])
def test_ended_watch_leaves_no_thread(etcd, ending):
    before = {*threading.enumerate()}
    with EtcdClient(etcd.endpoint) as client:
        streams = [client.watch("a")]
        client.put("a")
        next(streams[0])
        {
            "cancel": lambda: streams[0].cancel(),
            "close": client.close,
            "disconnect": etcd.drop_connections,
            "forget": streams.clear,
        }[ending]()
        wait_until(lambda: {*threading.enumerate()} <= before, "its threads end")


def test_reading_more_events_starts_no_more_threads(etcd, monkeypatch):
    client = etcd.client()
    with client.watch("a") as events:
        revisions = [client.put("a") for _ in range(5)]
        assert next(events).revision == revisions[0]
        monkeypatch.setattr(threading.Thread, "start", None)
        assert [next(events).revision for _ in range(4)] == revisions[1:]


def test_creating_a_watcher_times_out_on_a_silent_server(etcd):
    with (
        EtcdClient(etcd.endpoint, timeout_s=0.05) as client,
        etcd.holding_calls("Watch"),
        pytest.raises(ClientError, match="did not create the watcher") as raised,
    ):
        client.watch("a")
    assert raised.value.code == "DEADLINE_EXCEEDED"


def test_only_the_first_error_of_a_watch_reports_the_timeout(etcd):
    with EtcdClient(etcd.endpoint, timeout_s=0.05) as client:
        events = client.watch([watcher_of(b"a")])
        for code in ("DEADLINE_EXCEEDED", "CANCELLED"):
            with pytest.raises(ClientError) as raised:
                next(events)
            assert raised.value.code == code


def test_watch_accepts_an_infinite_timeout(etcd):
    revision = etcd.client().put("a")
    with EtcdClient(etcd.endpoint, timeout_s=float("inf")) as client:
        assert next(client.watch("a", start_revision=revision)).revision == revision


class Call:
    is_cancelled = False

    def add_callback(self, callback):
        return False  # starts no thread, so that the test decides when to check

    def cancel(self):
        self.is_cancelled = True


def test_timeout_applies_to_each_wait_and_not_to_the_time_between(monkeypatch):
    call, now_s = Call(), 0
    monkeypatch.setattr(watchdog, "monotonic", lambda: now_s)
    dog = watchdog.Watchdog(call, timeout_s=30)
    dog.begin_wait(call)
    dog.end_wait()
    now_s = 100
    assert (dog._check(), call.is_cancelled) == (30, False)
    dog.begin_wait(call)
    now_s = 120
    assert (dog._check(), call.is_cancelled) == (10, False)
    now_s = 130
    dog._check()
    assert call.is_cancelled
    assert dog.has_fired
