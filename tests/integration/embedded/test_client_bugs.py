"""The faults that find bugs in clients, and the recording of their calls."""

import json
import socket
from contextlib import closing
from http.client import HTTPConnection

import pytest

from miniet.client import ClientError, EtcdClient, watcher_of
from miniet.client.connections import connect
from tests.support.served import wait_until


def is_silent(connection):
    """Return whether a socket stays open without any data for a moment."""
    connection.settimeout(0.1)
    try:
        connection.recv(1, socket.MSG_PEEK)
    except TimeoutError:
        return True
    finally:
        connection.settimeout(30)
    return False


def gateway(etcd):
    return closing(HTTPConnection(etcd.endpoint, timeout=30))


def test_write_with_a_lost_response_is_applied(frozen):
    client = frozen.client()
    with frozen.losing_responses("Put", times=1) as lost:
        with pytest.raises(ClientError, match="request timed out") as error:
            client.put("a", "1")
        assert (error.value.code, lost.count) == ("UNAVAILABLE", 1)
        assert frozen.dump() == {"a": "1"}
        assert client.put("a", "2") == 3
    assert lost.count == 1


def test_fault_that_drops_responses_also_drops_error_responses(frozen):
    with frozen.losing_responses("Put"), pytest.raises(ClientError, match="timed out"):
        frozen.client().put("a", lease=123)


def test_fault_that_drops_responses_cannot_be_applied_to_streaming_rpcs(frozen):
    with (
        pytest.raises(ValueError, match="black_hole"),
        frozen.losing_responses("Watch"),
    ):
        pass


def test_black_hole_fault_stalls_both_existing_and_new_grpc_connections(frozen):
    with EtcdClient(frozen.endpoint, timeout_s=0.2) as new:
        old = frozen.client()
        with old.watch("a") as events:
            with frozen.black_hole():
                frozen.load({"a": "1"})
                reading = old.begin_range(b"a")
                with pytest.raises(ClientError, match="in time"):
                    new.get("a")
                assert not reading.done()
            assert next(events).value == b"1"
            assert old.result(reading).count == 1


def test_black_hole_fault_delays_events_and_requests_until_it_ends(frozen):
    with gateway(frozen) as watch, gateway(frozen) as put:
        watch.request("POST", "/v3/watch", '{"create_request": {"key": "YQ=="}}')
        events = watch.getresponse()
        assert json.loads(events.readline())["result"]["created"]
        with frozen.black_hole():
            with frozen.black_hole():
                frozen.load({"a": "1"})
            put.request("POST", "/v3/kv/put", '{"key": "Yg=="}')
            assert is_silent(watch.sock)
            assert is_silent(put.sock)
            assert frozen.dump() == {"a": "1"}
        assert json.loads(events.readline())["result"]["events"]
        assert put.getresponse().status == 200


def test_black_hole_stalls_tls_connections(etcd_factory):
    etcd = etcd_factory(tls=True)
    client = etcd.client()
    with client.watch("a") as events:
        with etcd.black_hole():
            etcd.load({"a": "1"})
            reading = client.begin_range(b"a")
            with pytest.raises(TimeoutError):
                connect(client.endpoint, client.credentials.tls(), timeout_s=0.2)
            assert not reading.done()
        assert (next(events).value, client.result(reading).count) == (b"1", 1)


def test_reset_discards_a_write_delayed_by_the_black_hole_fault(frozen):
    with gateway(frozen) as put, frozen.black_hole():
        put.request("POST", "/v3/kv/put", '{"key": "YQ=="}')
        assert is_silent(put.sock)
        frozen.reset()
        with pytest.raises(ConnectionError):
            put.getresponse()
    assert frozen.client().put("b") == 2


def test_cancelled_watchers_get_the_reason_and_no_more_events(frozen):
    client = frozen.client()
    with client.watch([watcher_of(b"a"), watcher_of(b"b")]) as stream:
        stream.wait_created()
        assert frozen.cancel_watches("moved") == 2
        responses = [stream.receive(), stream.receive()]
        assert [(r.watch_id, r.canceled, r.cancel_reason) for r in responses] == [
            (0, True, "moved"),
            (1, True, "moved"),
        ]
        assert frozen.statistics().watch.watcher_count == 0


def test_code_can_delete_and_compact_while_clients_cannot_reach_the_server(frozen):
    frozen.load({"a/1": "", "a/2": "", "b": "", "bb": ""})
    with frozen.unreachable():
        assert (frozen.delete("a/", prefix=True), frozen.delete("b")) == (2, 1)
        assert frozen.compact() == 7
    assert frozen.dump() == {"bb": ""}
    with pytest.raises(ClientError, match="compacted"):
        frozen.client().get("b", revision=6)


def test_recording_method_lists_each_call_with_its_request_and_status_code(frozen):
    client = frozen.client()
    client.put("before")
    with frozen.recording() as calls, frozen.recording("Range") as ranges:
        assert calls == []
        frozen.load({"not a call": ""})
        with frozen.failing("Put"), pytest.raises(ClientError):
            client.put("a", "1")
        with pytest.raises(ClientError):
            client.get("a", revision=99)
        with gateway(frozen) as put:
            put.request("POST", "/v3/kv/put", '{"key": "Yg=="}')
            put.getresponse().read()
        with client.watch("c"):
            assert calls[-1].code is None
        wait_until(lambda: calls[-1].code, "the watch has ended")
    client.put("after")
    assert [(call.method, call.code) for call in calls] == [
        ("Put", "UNAVAILABLE"),
        ("Range", "OUT_OF_RANGE"),
        ("Put", "OK"),
        ("Watch", "CANCELLED"),
    ]
    assert [call.request.key for call in calls[:3]] == [b"a", b"a", b"b"]
    assert calls[3].requests[0].create_request.key == b"c"
    assert calls[0].time_s < calls[3].time_s
    assert ranges == [calls[1]]


def test_recorded_calls_and_failure_counts_survive_a_restart(frozen):
    with frozen.recording() as calls, frozen.failing("Put") as failure:
        with pytest.raises(ClientError):
            frozen.client().put("a")
        frozen.stop()
    frozen.start()
    assert (len(calls), failure.count) == (1, 1)
