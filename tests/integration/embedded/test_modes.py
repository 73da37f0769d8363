"""Each control behaves the same in every mode of running a server."""

import base64
import itertools
import json
import urllib.error
import urllib.request
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from queue import SimpleQueue
from tempfile import TemporaryDirectory
from threading import Event
from types import SimpleNamespace

import grpc
import pytest
from google.protobuf.json_format import MessageToJson
from websockets import ConnectionClosed
from websockets.sync.client import connect

import miniet
from miniet.client import ClientError, EtcdClient
from miniet.embedded.controls import Controls
from miniet.pb import rpc_pb2
from tests.integration.embedded.modes import MINIET, REAL, started
from tests.support.served import wait_until

FAST = {"heartbeat_interval_ms": 10, "election_timeout_ms": 100}
CHECKS = {}
"""The table: for each check, the controls that it covers."""
ON_ETCD = []
"""The checks that a real etcd must pass too."""


def check(*controls, on_etcd=False):
    def register(function):
        CHECKS[function] = controls
        if on_etcd:
            ON_ETCD.append(function)
        return function

    return register


def in_background(function, *arguments):
    pool = ThreadPoolExecutor(1)
    future = pool.submit(function, *arguments)
    pool.shutdown(wait=False)
    return future


def post(etcd, path, **fields):
    encoded = {name: base64.b64encode(each).decode() for name, each in fields.items()}
    url, body = f"http://{etcd.endpoint}/v3/{path}", json.dumps(encoded).encode()
    try:
        with urllib.request.urlopen(url, body, 60) as response:
            return response.status
    except urllib.error.HTTPError as error:
        error.close()
        return error.code


class Stream:
    """A stream that stays open, as those of most clients do."""

    def __init__(self, etcd, path):
        options = [("grpc.use_local_subchannel_pool", 1)]
        self._channel = grpc.insecure_channel(etcd.endpoint, options)
        self._requests = SimpleQueue()
        open_stream = self._channel.stream_stream(f"/etcdserverpb.{path}")
        self.responses = open_stream(iter(self._requests.get, None), timeout=60)

    def send(self, request):
        self._requests.put(request.SerializeToString())

    def watch(self, key):
        self.send(rpc_pb2.WatchRequest(create_request={"key": key}))

    def receive(self, kind=rpc_pb2.WatchResponse):
        return kind.FromString(next(self.responses))

    def close(self):
        self._requests.put(None)
        self._channel.close()


class GatewayStream(Stream):
    """The gateway's stream that stays open: a WebSocket."""

    def __init__(self, etcd, path):
        route = "watch" if path == "Watch/Watch" else "lease/keepalive"
        url, self._open = f"ws://{etcd.endpoint}/v3/{route}", ExitStack()
        self._socket = self._open.enter_context(connect(url, proxy=None))

    def send(self, request):
        self._socket.send(MessageToJson(request, indent=None))

    def receive(self, kind=None):
        return json.loads(self._socket.recv(60))["result"]

    def close(self):
        self._open.close()


def assert_silent(endpoint):
    with (
        EtcdClient(endpoint, timeout_s=0.2) as impatient,
        pytest.raises(ClientError, match="in time"),
    ):
        impatient.get("a")


# ---- held calls


@check("holding_calls")
def held_call_runs_when_the_block_ends(etcd):
    client = etcd.client()
    with etcd.holding_calls("Put", key="a") as held:
        put = in_background(client.put, "a", "late")
        held.wait()
        first = client.put("b")
        assert client.get("a") is None
    assert put.result() == first + 1
    held.release()
    with pytest.raises(RuntimeError, match="has ended"):
        held.wait()


@check()
def released_calls_run_in_order_and_later_ones_pass(etcd):
    client, puts = etcd.client(), []
    with etcd.holding_calls("Put") as held:
        for count in range(1, 6):
            puts.append(in_background(client.put, "a"))
            held.wait(count)
        held.release()
        revisions = [put.result() for put in puts]
        assert revisions == sorted(revisions)
        assert client.put("a") == revisions[-1] + 1


@check()
def two_holds_reverse_two_calls(etcd):
    client = etcd.client()
    with (
        etcd.holding_calls("Put", times=1) as one,
        etcd.holding_calls("Put", times=1) as other,
    ):
        first = in_background(client.put, "a", "first")
        one.wait()
        second = in_background(client.put, "a", "second")
        other.wait()
        client.put("a", "third")
        other.release()
        second.result()
    first.result()
    assert client.get("a") == b"first"


@check()
def held_call_of_a_client_that_left_never_runs(etcd):
    with etcd.recording("Put") as calls, etcd.holding_calls("Put") as held:
        with closing(HTTPConnection(etcd.endpoint)) as connection:
            connection.request("POST", "/v3/kv/put", '{"key": "YQ=="}')
            held.wait()
        wait_until(lambda: calls.wait().code == "CANCELLED", "the call has ended")
    etcd.client().put("later")
    assert etcd.dump() == {"later": ""}


@check()
def released_reads_and_writes_take_effect_in_order(etcd):
    client, results = etcd.client(), []
    calls = [(client.get, "a"), (client.put, "a", "1")] * 2 + [(client.get, "a")]
    calls[3] = (client.delete, "a")
    with etcd.holding_calls(key="a") as held:
        for count, call in enumerate(calls, 1):
            results.append(in_background(*call))
            held.wait(count)
    assert [each.result() for each in results[::2]] == [None, b"1", None]


@check()
def released_call_does_not_wait_for_one_that_another_hold_takes(etcd):
    client = etcd.client()
    with etcd.holding_calls("Put") as both, etcd.holding_calls(key="a") as again:
        first = in_background(client.put, "a")
        both.wait()
        second = in_background(client.put, "b")
        both.wait(2)
        both.release()
        again.wait()
        revision = second.result()
    assert first.result() == revision + 1


@check()
def requests_of_open_streams_are_held(etcd):
    etcd.restart()  # so that the streams are older than the first fault
    lease = etcd.client().lease(60)
    renewal = rpc_pb2.LeaseKeepAliveRequest(ID=lease)
    with (
        closing(Stream(etcd, "Watch/Watch")) as watch,
        closing(Stream(etcd, "Lease/LeaseKeepAlive")) as renewals,
    ):
        watch.watch(b"a")
        renewals.send(renewal)
        assert watch.receive().created
        assert renewals.receive(rpc_pb2.LeaseKeepAliveResponse).TTL == 60
        with etcd.holding_calls() as held:
            watch.send(rpc_pb2.WatchRequest(progress_request={}))
            watch.receive()
            watch.watch(b"b")
            renewals.send(renewal)
            held.wait(2)
            etcd.load({"b": "missed", "a": "seen"}, lease=lease)
            assert watch.receive().events[0].kv.value == b"seen"
            etcd.advance(60)
            assert watch.receive().events[0].type == 1
        assert watch.receive().created
        assert renewals.receive(rpc_pb2.LeaseKeepAliveResponse).TTL == 0
        with etcd.failing(key="c"):
            watch.watch(b"c")
            with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
                watch.receive()


@check()
def snapshot_is_held(etcd):
    with etcd.holding_calls("Snapshot") as held:
        parts = in_background(list, etcd.client().snapshot())
        held.wait()
    assert parts.result()


@check()
def timeout_of_a_hold_lists_the_calls_that_arrived(etcd):
    with etcd.holding_calls("Put", key="/lock") as held:
        with pytest.raises(TimeoutError, match="No call arrived"):
            held.wait(timeout_s=0)
        for _ in range(21):
            etcd.client().put("/locks/a")
        etcd.client().lease(60)
        with pytest.raises(TimeoutError) as error:
            held.wait(timeout_s=0.01)
    assert str(error.value).splitlines() == [
        "0 of 1 calls were held within 0.01 s. These calls arrived:",
        "  (2 earlier calls)",
        *["  Put '/locks/a'"] * 19,
        "  LeaseGrant",
    ]


@check()
def timeout_of_a_hold_lists_a_call_in_an_earlier_hold(etcd):
    with etcd.holding_calls("Put") as outer, etcd.holding_calls(key="a") as inner:
        put = in_background(etcd.client().put, "a")
        outer.wait()
        with pytest.raises(TimeoutError, match=r"Put 'a': held by an earlier hold$"):
            inner.wait(timeout_s=0)
        outer.release()
        inner.wait()
        with pytest.raises(TimeoutError, match=r"arrived:\n  Put 'a': held$"):
            inner.wait(2, timeout_s=0)
    put.result()


@check()
def restart_ends_a_hold_without_running_its_calls(etcd):
    with etcd.holding_calls("Put") as held:
        put = in_background(post, etcd, "kv/put")
        held.wait()
        etcd.restart()
        assert put.result() == 503
        etcd.client().put("b")
        with pytest.raises(RuntimeError, match="has ended"):
            held.wait()
        held.release()


# ---- a second endpoint


@check("second_endpoint", on_etcd=True)
def faults_of_a_second_endpoint_spare_other_clients(etcd):
    with (
        etcd.second_endpoint() as second,
        EtcdClient(etcd.endpoint) as other,
        other.watch("a") as spared,
    ):
        assert second.endpoint == f"{second.host}:{second.port}" != etcd.endpoint
        with second.unreachable():
            with pytest.raises(ClientError, match="cannot reach"):
                second.client().get("a")
            other.put("a", "1")
        with EtcdClient(second.endpoint) as own, own.watch("a") as events:
            with second.black_hole():
                assert_silent(second.endpoint)
                other.put("a", "2")
            assert next(events).value == b"2"
            second.drop_connections()
            with pytest.raises(ClientError) as dropped:
                next(events)
        assert dropped.value.code == "UNAVAILABLE"
        second.client().put("a", "3")
        assert [next(spared).value for _ in range(3)] == [b"1", b"2", b"3"]
    with pytest.raises(ConnectionRefusedError):
        HTTPConnection(second.endpoint).connect()


@check(on_etcd=True)
def second_endpoint_shares_faults_and_outlasts_a_restart(etcd):
    with etcd.second_endpoint() as second:
        second.client().put("a", "1")
        with etcd.unreachable(), pytest.raises(ClientError):
            second.client().get("a")
        assert second.client().get("a") == b"1"
        with second.black_hole():
            reading = second.client().begin_range(b"a")
            etcd.restart()
            assert_silent(second.endpoint)
            assert not reading.done()
        assert second.client().get("a") == b"1"


# ---- other faults


@check("failing")
def key_selects_locks_and_elections(etcd):
    with etcd.failing(key="/locks/", prefix=True) as failure:
        assert post(etcd, "lock/lock", name=b"/locks/job") == 503
        assert post(etcd, "election/campaign", name=b"/locks/job") == 503
        assert post(etcd, "lock/lock", name=b"/other") == 200
    assert (failure.count, etcd.dump("/locks/")) == (2, {})


@check("losing_responses")
def write_with_a_lost_response_is_applied(etcd):
    with etcd.losing_responses("Put") as lost, pytest.raises(ClientError):
        etcd.client().put("a", "1")
    assert (lost.count, etcd.dump()) == (1, {"a": "1"})


@check("slow")
def slow_call_times_out(etcd):
    with etcd.slow(600, "Range"):
        assert_silent(etcd.endpoint)
        etcd.client().put("a")


@check("unreachable", "black_hole", "drop_connections", on_etcd=True)
def network_faults_reach_a_client(etcd):
    with etcd.unreachable(), pytest.raises(ClientError, match="cannot reach"):
        etcd.client().get("a")
    with etcd.black_hole():
        assert_silent(etcd.endpoint)
    with EtcdClient(etcd.endpoint) as own, own.watch("a") as events:
        etcd.drop_connections()
        with pytest.raises(ClientError) as dropped:
            next(events)
    assert dropped.value.code == "UNAVAILABLE"


@check("no_space", on_etcd=True)
def full_server_rejects_puts(etcd):
    with etcd.no_space(), pytest.raises(ClientError, match="space exceeded"):
        etcd.client().put("a")
    etcd.client().put("a")


@check("cancel_watches")
def watchers_are_cancelled(etcd):
    with etcd.client().watch("a") as stream:
        assert etcd.cancel_watches("moved") == 1
        assert stream.receive().cancel_reason == "moved"


@check("hold")
def write_waits_before_a_stage(etcd):
    with etcd.hold("apply") as held:
        held.put("a", "1")
        assert etcd.dump() == {}
    assert etcd.dump() == {"a": "1"}


# ---- recordings


@check("recording")
def recording_lists_calls(etcd):
    with etcd.recording("Put") as calls:
        etcd.client().put("a")
        etcd.client().get("a")
    etcd.client().put("b")
    assert [(call.request.key, call.code) for call in calls] == [(b"a", "OK")]


@check()
def recording_selects_by_key_across_a_restart(etcd):
    with etcd.recording(key="/a/", prefix=True) as calls:
        etcd.client().put("/a/1")
        etcd.restart()
        etcd.client().put("/b/1")
        assert post(etcd, "kv/range", key=b"/a/2") == 200
    found = [(call.method, call.request.key, call.code) for call in calls]
    assert found == [("Put", b"/a/1", "OK"), ("Range", b"/a/2", "OK")]


@check()
def recording_waits_for_its_nth_call(etcd):
    client = etcd.client()
    with etcd.recording("Put", "Watch") as calls:
        second = in_background(calls.wait, 2)
        client.put("a")
        with closing(Stream(etcd, "Watch/Watch")) as stream:
            stream.watch(b"b")
            assert second.result().request.create_request.key == b"b"
            assert etcd.statistics().watch.watcher_count == 1
            with pytest.raises(TimeoutError) as error:
                calls.wait(3, timeout_s=0.01)
    assert str(error.value).splitlines() == [
        "call 3 of the recording did not arrive within 0.01 s. These calls arrived:",
        "  Put 'a': OK",
        "  Watch 'b': open",
    ]
    assert calls.wait().code == "OK"
    with pytest.raises(RuntimeError, match="has ended"):
        calls.wait(3)


@check()
def recording_continues_across_restarts(etcd):
    with etcd.recording("Put") as calls:
        third = in_background(calls.wait, 3)
        etcd.client().put("before")
        etcd.restart()
        etcd.client().put("between")
        etcd.stop()
        etcd.start()
        etcd.client().put("after")
        assert third.result().request.key == b"after"
    assert [call.request.key for call in calls] == [b"before", b"between", b"after"]


@check()
def recording_misses_no_call_around_a_restart(etcd):
    address, is_done, succeeded = SimpleNamespace(endpoint=etcd.endpoint), Event(), []

    def write():
        for number in itertools.count():
            is_last, key = is_done.is_set(), b"%d" % number
            with suppress(OSError, HTTPException):
                if post(address, "kv/put", key=key) == 200:
                    succeeded.append(key)
            if is_last:
                return

    with etcd.recording("Put") as calls:
        writing = in_background(write)
        try:
            calls.wait(2)
            etcd.restart()
        finally:
            is_done.set()
        writing.result()
    assert {*succeeded} <= {call.request.key for call in calls if call.code == "OK"}


@check()
def recording_has_the_status_of_a_call_that_a_stop_ended(etcd):
    with etcd.recording("Put") as calls, etcd.holding_calls("Put") as held:
        put = in_background(post, etcd, "kv/put")
        held.wait()
        etcd.stop()
        etcd.start()
    assert put.result() == 503
    assert [call.code for call in calls] == ["UNAVAILABLE"]


# ---- several threads


@check()
def control_during_a_restart_works_or_says_that_the_server_is_down(etcd):
    etcd.load({"a": "1"})
    restart = in_background(etcd.restart)
    while not restart.done():
        with suppress(miniet.NotRunningError, CancelledError):
            assert etcd.dump() == {"a": "1"}
    restart.result()


@check()
def control_that_a_restart_interrupts_says_that_the_server_is_down(etcd):
    with etcd.hold("apply"):
        load = in_background(lambda: etcd.load({"a": "1"}))
        wait_until(lambda: etcd.inspect("a").raft_log.entries, "the put is held")
        etcd.restart()
    # The stop ends the hold, so the put may still be applied in time.
    if error := load.exception():
        assert isinstance(error, miniet.NotRunningError)
    else:
        assert etcd.dump() == {"a": "1"}


@check()
def overlapping_restarts_keep_the_server_and_its_data(etcd):
    etcd.load({"a": "1"})
    restarts = [in_background(etcd.restart) for _ in range(2)]
    errors = [error for each in restarts if (error := each.exception())]
    assert len(errors) < 2
    assert all(isinstance(error, miniet.MinietError) for error in errors)
    assert etcd.dump() == {"a": "1"}


# ---- data and memory


@check("load", "dump", "delete", "compact", "save", on_etcd=True)
def data_is_changed_and_saved(etcd):
    etcd.load({"a": "1", "b": "2"})
    assert etcd.delete("b") == 1
    with pytest.raises(ClientError, match="compacted"):
        etcd.client().get("a", revision=etcd.compact() - 1)
    with TemporaryDirectory() as directory:
        etcd.save(path := f"{directory}/backup.db")
        with miniet.Server(snapshot=path) as restored:
            assert restored.dump() == etcd.dump() == {"a": "1"}


@check("statistics", "inspect", "capture", "memory_budget")
def contents_are_reported(etcd):
    with pytest.raises(AssertionError, match="over the budget"), etcd.memory_budget(1):
        etcd.load({"a": "1"}, lease=etcd.client().lease(60))
    assert etcd.statistics().lease.lease_count == etcd.capture().counts.lease_count == 1
    assert etcd.inspect("a").holders


@check("set_tracing", "trace_memory")
@pytest.mark.slow
def memory_is_traced(etcd):
    etcd.set_tracing(True)
    with etcd.trace_memory() as trace:
        etcd.load({"a": bytes(100_000)})
    etcd.set_tracing(False)
    assert trace.by_component["raft"] > 100_000


@check("memory")
@pytest.mark.slow
def structures_are_measured(etcd):
    etcd.set_tracing(True)
    before = etcd.memory()
    etcd.load({"a": bytes(100_000)})
    after = etcd.memory()
    etcd.set_tracing(False)
    assert after["raft log"] - before["raft log"] > 90_000
    assert after["backend"] > 100_000


@pytest.fixture(scope="module")
def _running(request):
    settings = {} if request.param == "etcd" else {"clock": "frozen"}
    with started(request.param, **settings, **FAST) as running:
        yield running


@pytest.fixture
def server(_running):
    server, reset = _running
    reset()
    return server


@pytest.mark.extended
@pytest.mark.parametrize(
    "run",
    [pytest.param(each, marks=getattr(each, "pytestmark", ())) for each in CHECKS],
)
@pytest.mark.parametrize("_running", MINIET, indirect=True)
def test_each_test_kit_method_works_in_every_server_mode(server, run):
    run(server)


@pytest.mark.parametrize("run", ON_ETCD)
@pytest.mark.parametrize("_running", [REAL], indirect=True)
def test_supported_test_kit_methods_work_on_a_real_etcd(server, run):
    run(server)


@pytest.mark.parametrize("_running", MINIET, indirect=True)
def test_reset_ends_a_recording(_running):
    etcd, reset = _running
    with etcd.recording("Put") as calls:
        reset()
        etcd.client().put("a")
        with pytest.raises(RuntimeError, match="has ended"):
            calls.wait()
    assert [*calls] == []


@pytest.mark.parametrize("age", ["new", "open"])
@pytest.mark.parametrize("kind", [Stream, GatewayStream])
@pytest.mark.parametrize(
    ("method", "key"), [("Watch", None), ("Watch", "a"), ("LeaseKeepAlive", None)]
)
@pytest.mark.parametrize("_running", MINIET, indirect=True)
def test_recordings_and_injected_faults_select_the_same_requests_on_a_stream(
    server, method, key, kind, age
):
    path, request = "Watch/Watch", rpc_pb2.WatchRequest(create_request={"key": b"a"})
    if method == "LeaseKeepAlive":
        path, request = "Lease/LeaseKeepAlive", rpc_pb2.LeaseKeepAliveRequest(ID=1)
    response = getattr(rpc_pb2, f"{method}Response")

    def ask(stream, request):
        stream.send(request)
        stream.receive(response)

    @contextmanager
    def stream_within(control):
        with ExitStack() as stack:
            if age == "open":
                ask(stream := stack.enter_context(closing(kind(server, path))), request)
            value = stack.enter_context(control)
            if age == "new":
                stream = stack.enter_context(closing(kind(server, path)))
            if key:
                ask(stream, rpc_pb2.WatchRequest(create_request={"key": b"other"}))
            yield stream, value

    with stream_within(server.recording(method, key=key)) as (stream, calls):
        ask(stream, request)
        if method == "Watch":
            ask(stream, rpc_pb2.WatchRequest(progress_request={}))
        ask(stream, request)
        assert calls.wait(1).request == calls.wait(2).request == request
        with pytest.raises(TimeoutError):
            calls.wait(3, timeout_s=0)
        assert len([*calls]) == (2 if key else int(age == "new"))

    with stream_within(server.holding_calls(method, key=key)) as (stream, held):
        stream.send(request)
        held.wait(1)
        with pytest.raises(TimeoutError):
            held.wait(2, timeout_s=0)
        held.release()
        stream.receive(response)

    with stream_within(server.failing(method, key=key)) as (stream, failure):
        with pytest.raises((grpc.RpcError, KeyError, ConnectionClosed)):
            ask(stream, request)
        assert failure.count == 1


def test_every_public_test_kit_method_has_a_check_in_this_file():
    controls = {name for name in vars(Controls) if not name.startswith("_")}
    assert {name for names in CHECKS.values() for name in names} == controls


@pytest.mark.extended
@pytest.mark.parametrize("mode", [*MINIET, REAL])
def test_second_endpoint_method_works_with_tls_and_authentication(mode):
    secure = {"tls": True, "client_cert_auth": True, "users": {"app": "secret"}}
    with started(mode, **secure, **FAST) as (etcd, _), etcd.second_endpoint() as second:
        assert second.url == f"https://{second.endpoint}"
        second.client("app").put("a", "1")
        with second.unreachable():
            with pytest.raises(ClientError, match="cannot reach"):
                second.client("app").get("a")
            etcd.client("app").put("a", "2")
        assert second.client("app").get("a") == b"2"
