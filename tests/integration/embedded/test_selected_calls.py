"""Faults select calls by method and key; recordings list every call."""

import asyncio
import ssl
import urllib.error
import urllib.request
from contextlib import AsyncExitStack, closing, suppress
from http.client import HTTPSConnection

import grpc
import pytest

import miniet
from miniet.client import ClientError, EtcdClient
from miniet.embedded.faults.methods import name_of
from miniet.pb import rpc_pb2, v3election_pb2, v3lock_pb2
from tests.support.served import wait_until

NESTED = rpc_pb2.TxnRequest(
    failure=[{"request_txn": {"success": [{"request_put": {"key": b"/b"}}]}}]
)
CALLS = {
    "put": lambda client: client.put("/b"),
    "put longer": lambda client: client.put("/b/1"),
    "put other": lambda client: client.put("/c"),
    "get": lambda client: client.get("/b"),
    "range around": lambda client: client.range("/a", "/c"),
    "range before": lambda client: client.range("/a", "/b"),
    "range from": lambda client: client.range("/b/", b"\0"),
    "delete": lambda client: client.delete("/", prefix=True),
    "compare": lambda client: client.txn(compare={"/b": None}),
    "nested": lambda client: client.txn(NESTED),
    "watch": lambda client: client.watch(key="/b").cancel(),
    "watch other": lambda client: client.watch(key="/c").cancel(),
    "lease": lambda client: client.lease(ttl=5),
}
# These two methods would not respond to an empty request.
REQUESTS = {
    "Watch/Watch": rpc_pb2.WatchRequest(
        create_request={"key": b"/b"}
    ).SerializeToString(),
    "Election/Campaign": v3election_pb2.CampaignRequest(lease=1).SerializeToString(),
}
ON_KEY = {"put", "get", "range around", "delete", "compare", "nested", "watch"}


def failed_calls(client):
    failed = set(CALLS)
    for name, call in CALLS.items():
        with suppress(ClientError):
            call(client)
            failed.remove(name)
    return failed


@pytest.mark.parametrize(
    ("selection", "expected"),
    [
        ({}, set(CALLS)),
        ({"key": "/b"}, ON_KEY),
        ({"key": b"/b", "prefix": True}, ON_KEY | {"put longer", "range from"}),
        ({"method": "Range", "key": "/b"}, {"get", "range around"}),
        ({"method": "Watch", "key": "/b"}, {"watch"}),
    ],
)
def test_failing_fault_affects_only_calls_that_match_its_filter(
    frozen, selection, expected
):
    with frozen.failing(**selection) as failure:
        assert failed_calls(frozen.client()) == expected
    assert failure.count == len(expected)


@pytest.mark.parametrize(
    "control", ["recording", "failing", "holding_calls", "losing_responses", "slow"]
)
def test_fault_or_recording_on_one_rpc_method_does_not_affect_other_methods(control):
    def call_all(channel, paths):
        """Return the status of each method's first response to an empty request."""
        codes = {}
        for path in paths:
            request = REQUESTS.get(path.partition(".")[2], b"")
            call = channel.stream_stream(path)(iter([request]), timeout=20)
            try:
                next(call, None)
                codes[path] = "OK"
            except grpc.RpcError as error:
                codes[path] = error.code().name
            call.cancel()
        return codes

    async def run(selected):
        async with miniet.AsyncServer() as etcd, AsyncExitStack() as blocks:
            names = {path: name_of(path) for path in etcd._calls}
            assert len({*names.values()}) == len(names)
            # Observe does not respond until an election has a leader.
            others = {*names.values()} - {"Put", "Observe"}
            if selected:
                arguments = (600, selected) if control == "slow" else (selected,)
                await blocks.enter_async_context(getattr(etcd, control)(*arguments))
            with grpc.insecure_channel(etcd.endpoint) as channel:
                paths = [path for path in names if names[path] in others]
                return await asyncio.to_thread(call_all, channel, paths)

    expected = asyncio.run(run(None))
    assert expected["/grpc.health.v1.Health/Watch"] == "OK"
    assert asyncio.run(run("Put")) == expected


def test_injected_response_loss_is_used_up_only_by_calls_that_match_its_filter(frozen):
    with frozen.losing_responses(key="/b", times=1):
        frozen.client().put("/a")
        with frozen.client().watch("/b"), pytest.raises(ClientError):
            frozen.client().put("/b", "lost")
    assert frozen.dump("/b") == {"/b": "lost"}


def test_slow_fault_delays_only_calls_that_match_its_filter(frozen):
    with (
        frozen.slow(600, "Put", key="/b"),
        EtcdClient(frozen.endpoint, timeout_s=0.2) as impatient,
    ):
        frozen.client().put("/a")
        frozen.client().get("/b")
        with pytest.raises(ClientError, match="in time"):
            impatient.put("/b")


@pytest.mark.parametrize(
    ("selection", "error", "text"),
    [
        ({"method": "LeaseGrant", "key": "a"}, ValueError, "has no key"),
        ({"prefix": True}, TypeError, "needs a key"),
        ({"key": 1}, TypeError, "str"),
    ],
)
def test_fault_rejects_a_filter_that_no_call_can_match(frozen, selection, error, text):
    with pytest.raises(error, match=text), frozen.failing(**selection):
        pass


def test_calls_that_reach_no_handler_are_recorded(frozen):
    client = frozen.client()
    request, response = rpc_pb2.PutRequest(), rpc_pb2.PutResponse
    with frozen.recording() as calls:
        with pytest.raises(ClientError):
            client.put("large", bytes(3 << 20))
        with pytest.raises(ClientError):
            client.call("KV/Unknown", request, response)
        with pytest.raises(urllib.error.HTTPError) as refusal:
            urllib.request.urlopen(f"{frozen.client_urls[0]}/v3/kv/put", b"{]")
        refusal.value.close()
    assert [(call.method, call.code, call.request) for call in calls] == [
        ("Put", "RESOURCE_EXHAUSTED", None),
        ("Unknown", "UNIMPLEMENTED", None),
        ("Put", "INVALID_ARGUMENT", None),
    ]


def test_recorded_call_gets_its_status_code_even_after_the_recording_ends(frozen):
    with frozen.recording("Watch") as calls:
        watch = frozen.client().watch("a")
        kept = calls[0]
    assert kept.code is None
    watch.cancel()
    wait_until(lambda: kept.code == "CANCELLED", "the call has ended")
    assert calls == [kept]


@pytest.mark.extended
def test_stopping_the_server_marks_recorded_open_calls_as_cancelled(process):
    with miniet.Server(process=process) as etcd, etcd.recording("Watch") as calls:
        etcd.client().watch("a")
    assert [call.code for call in calls] == ["CANCELLED"]


LEADER = {"leader": {"name": b"/jobs/a", "key": b"/jobs/a/1f"}}
CONTESTS = {
    "Lock": v3lock_pb2.LockRequest(name=b"/jobs/a"),
    "Unlock": v3lock_pb2.UnlockRequest(key=b"/jobs/a/1f"),
    "Campaign": v3election_pb2.CampaignRequest(name=b"/jobs/a"),
    "Leader": v3election_pb2.LeaderRequest(name=b"/jobs/a"),
    "Observe": v3election_pb2.LeaderRequest(name=b"/jobs/a"),
    "Proclaim": v3election_pb2.ProclaimRequest(**LEADER),
    "Resign": v3election_pb2.ResignRequest(**LEADER),
}


@pytest.mark.parametrize("method", CONTESTS)
def test_fault_key_filter_matches_lock_and_election_calls_by_name_or_key(
    frozen, method
):
    service = "v3lockpb.Lock" if "ock" in method else "v3electionpb.Election"
    path, request = f"/{service}/{method}", CONTESTS[method]
    for key, prefix in [("/jobs/", True), ("/jobs/a", False), ("/jobs/a/1f", False)]:
        with (
            frozen.failing(key="/jobs/ab", prefix=True, message="longer"),
            frozen.failing(key="/jobs", message="shorter"),
            frozen.failing(method, key=key, prefix=prefix, message="selected"),
            pytest.raises(ClientError, match="selected"),
        ):
            frozen.client().call(path, request, rpc_pb2.PutResponse)


def has_key(message, depth=3):
    parts = [each.message_type for each in message.fields if each.message_type]
    return "key" in message.fields_by_name or (
        depth and any(has_key(each, depth - 1) for each in parts)
    )


def test_fault_accepts_a_key_filter_for_every_rpc_whose_request_has_a_key(etcd_factory):
    etcd = etcd_factory(emulate="3.7")
    services = rpc_pb2.DESCRIPTOR.services_by_name.values()
    methods = [method for service in services for method in service.methods]
    keyed = {each.name for each in methods if has_key(each.input_type)}
    assert {"Txn", "Watch", "RoleGrantPermission"} < keyed
    for name in keyed:
        with etcd.failing(name, key="a"):
            pass


@pytest.mark.parametrize("count", [0, -1, 1.5, "1", None])
def test_waiting_for_paused_calls_rejects_an_invalid_count(etcd, count):
    with etcd.holding_calls() as held, pytest.raises(ValueError, match="at least 1"):
        held.wait(count)


def test_adding_a_second_endpoint_fails_if_the_server_has_no_tcp_port(
    etcd_factory, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    etcd = etcd_factory(listen_client_urls="unix://etcd:1", process=False)
    with pytest.raises(miniet.UnsupportedError, match="TCP"), etcd.second_endpoint():
        pass


@pytest.mark.parametrize("fault", ["holding_calls", "slow"])
def test_delayed_gateway_call_is_cancelled_when_its_tls_client_disconnects(
    etcd_factory, fault
):
    etcd = etcd_factory(tls=True)
    context = ssl.create_default_context(cafile=etcd.certificates.ca)
    waiting = etcd.slow(600) if fault == "slow" else etcd.holding_calls()
    with etcd.recording("Put") as calls, waiting:
        with closing(HTTPSConnection(etcd.endpoint, context=context)) as connection:
            connection.request("POST", "/v3/kv/put", '{"key": "YQ=="}')
            call = calls.wait()
        wait_until(lambda: call.code == "CANCELLED", "the call has ended")
    assert etcd.dump() == {}
