"""A trace counts what streams send, and names the streams that stay open."""

import re
from contextlib import ExitStack, closing, contextmanager
from threading import Event

import grpc
import pytest

import miniet
from miniet.common.units import KIB
from miniet.memory.open_calls import OPEN_CALLS
from miniet.pb.rpc_pb2 import LeaseKeepAliveRequest, RangeRequest, WatchRequest
from miniet.pb.v3election_pb2 import CampaignRequest, LeaderRequest
from tests.integration.memory.key_loads import table_of, value_of
from tests.integration.memory.trace_clock import measured_peaks
from tests.support.served import wait_until

pytestmark = [pytest.mark.traced, pytest.mark.extended]

KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
OBSERVE = "/v3electionpb.Election/Observe"
RANGE_STREAM = "/etcdserverpb.KV/RangeStream"


def connect(etcd):
    options = [("grpc.use_local_subchannel_pool", 1)]  # a connection of its own
    return closing(grpc.insecure_channel(etcd.endpoint, options))


def counters_of(etcd):
    return {each.path: each for each in etcd._server._member.call_metrics.methods}


@contextmanager
def open_streams(etcd, path, requests, count, connection_count=1):
    """Open streams that send `requests`, and end only with the block."""
    has_ended, calls = Event(), counters_of(etcd)[path]

    def send():
        yield from (request.SerializeToString() for request in requests)
        has_ended.wait()

    with ExitStack() as stack:
        stack.callback(has_ended.set)
        streams = []
        for _ in range(connection_count):
            method = stack.enter_context(connect(etcd)).stream_stream(path)
            streams += [method(send()) for _ in range(count // connection_count)]
        wait_until(lambda: calls.started == count, "the streams")
        for stream in streams if requests else ():
            next(stream)
        yield
    wait_until(lambda: sum(calls.handled) == count, "the end of the streams")


def summary_of(trace):
    return " ".join(str(trace).rpartition("\n\n")[2].split())


def sent_bytes(trace):
    return sum(value_of(row["Sent"]) for row in table_of(trace).values())


def test_each_streaming_method_is_known_to_the_trace():
    with miniet.Server(emulate="3.7") as etcd:
        counters = counters_of(etcd)
    streaming = {path for path, each in counters.items() if each.kind != "unary"}
    backup = "/etcdserverpb.Maintenance/Snapshot"
    assert streaming - OPEN_CALLS.keys() == {RANGE_STREAM, backup}
    assert OPEN_CALLS.keys() <= counters.keys()


@pytest.mark.parametrize("limit", [0, -1, 25])
def test_range_stream_bytes_are_attributed_to_the_requested_prefix(limit):
    request = RangeRequest(key=b"/pods/", range_end=b"/pods0", limit=limit)
    with miniet.Server(emulate="3.7") as etcd, connect(etcd) as channel:
        etcd.load({f"/pods/{n}": bytes(10_000) for n in range(100)})
        with etcd.trace_memory() as trace:
            parts = [*channel.unary_stream(RANGE_STREAM)(request.SerializeToString())]
    assert table_of(trace).keys() == {"/pods/*"}
    assert sent_bytes(trace) == pytest.approx(sum(map(len, parts)), rel=0.01)


def test_chunks_of_one_range_stream_are_not_reported_as_concurrent_ranges():
    request = RangeRequest(key=b"/pods/", range_end=b"/pods0")
    with miniet.Server(emulate="3.7") as etcd, connect(etcd) as channel:
        etcd.load({f"/pods/{n}": bytes(250_000) for n in range(40)})
        with etcd.trace_memory() as trace:
            [*channel.unary_stream(RANGE_STREAM)(request.SerializeToString())]
    assert "A RangeStream part of /pods/* returned up to 2.4 MiB" in summary_of(trace)


def test_sent_bytes_include_the_responses_of_the_election_observe_rpc():
    with miniet.Server() as etcd, connect(etcd) as channel:
        etcd.client().put("chief/1", bytes(50 * KIB))
        with etcd.trace_memory() as trace:
            request = LeaderRequest(name=b"chief").SerializeToString()
            leaders = channel.unary_stream(OBSERVE)(request)
            next(leaders)
            etcd.client().put("chief/1", bytes(30 * KIB))
            next(leaders)
    assert sent_bytes(trace) == pytest.approx(80 * KIB, rel=0.01)


def test_leaked_keep_alive_streams_are_reported_and_estimated():
    with measured_peaks(), miniet.Server() as etcd:
        renewal = LeaseKeepAliveRequest(ID=etcd.client().lease(600))
        with (
            etcd.trace_memory() as trace,
            open_streams(etcd, KEEP_ALIVE, [renewal], 500),
        ):
            pass
    summary = summary_of(trace)
    assert summary.startswith("Up to 500 LeaseKeepAlive calls were open at once.")
    assert "One stream can renew any number of leases." in summary
    assert "response" not in summary
    assert re.search(r"about 1[2-5] MiB, mostly for open streams", summary)


def test_one_keep_alive_stream_per_client_is_not_a_leak():
    with miniet.Server() as etcd:
        renewal = LeaseKeepAliveRequest(ID=etcd.client().lease(600))
        streams = open_streams(etcd, KEEP_ALIVE, [renewal], 210, connection_count=210)
        with etcd.trace_memory() as trace, streams:
            pass
    assert "Restart" not in summary_of(trace)


def test_closed_keep_alive_streams_are_not_reported():
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        lease = etcd.client().lease(600)
        for _ in range(250):
            etcd.client().keep_alive(lease)
    assert (
        summary_of(trace) == "etcd 3.6 would grow by about 10 MiB or less (estimate)."
    )


def test_watch_streams_without_watchers_are_reported():
    with (
        measured_peaks(),
        miniet.Server() as etcd,
        etcd.trace_memory() as trace,
        open_streams(etcd, "/etcdserverpb.Watch/Watch", [], 900),
    ):
        pass
    summary = summary_of(trace)
    assert summary.startswith("Up to 900 Watch calls, most of them without a watcher,")
    assert "0 watchers" not in summary


@pytest.mark.parametrize(("count", "is_reported"), [(100, True), (10, False)])
def test_unread_watch_streams_get_a_sentence_from_two_mib(count, is_reported):
    has_ended = Event()

    def send():
        yield WatchRequest(create_request={"key": b"/g"}).SerializeToString()
        has_ended.wait()

    # Without gRPC's probe, a stream's window stays at 64 KiB, as in a Go client.
    options = [("grpc.http2.bdp_probe", 0)]
    with (
        miniet.Server() as etcd,
        grpc.insecure_channel(etcd.endpoint, options) as channel,
    ):
        with etcd.trace_memory() as trace:
            watch, streams = channel.stream_stream("/etcdserverpb.Watch/Watch"), []
            for _ in range(count):
                streams.append(watch(send()))
                next(streams[-1])  # only the confirmation
                for _ in range(2):
                    etcd.client().put("/g", bytes(3000))
        has_ended.set()
    sentence = r'^The row "connections, requests" grew by up to .*? MiB. Such .* watch'
    assert bool(re.search(sentence, summary_of(trace))) == is_reported


def test_etcd_estimate_is_a_lower_bound_while_many_campaign_calls_wait():
    path = "/v3electionpb.Election/Campaign"
    with miniet.Server() as etcd, connect(etcd) as channel:
        etcd.client().put("chief/0")
        leases = etcd.client().grant_all(600, range(1, 211))
        with etcd.trace_memory() as trace:
            requests = (CampaignRequest(name=b"chief", lease=n) for n in leases)
            campaign = channel.unary_unary(path, CampaignRequest.SerializeToString)
            calls = [*map(campaign.future, requests)]
            wait_until(lambda: etcd.statistics().watch.open_count == 210, "the waits")
        assert not any(call.done() for call in calls)
    summary = summary_of(trace)
    assert "Up to 210 Campaign calls were open at once. These calls wait" in summary
    assert re.search("at least .* leaves out 210 calls that waited", summary)
