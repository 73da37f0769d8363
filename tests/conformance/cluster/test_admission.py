"""Each method on a learner and without a leader, over gRPC and the gateway."""

import json
from contextlib import closing
from http.client import HTTPConnection
from queue import SimpleQueue

import grpc
import pytest
from google.protobuf.json_format import ParseDict

import miniet
from miniet.server.gateway.paths import PATHS, PREFIX
from miniet.server.rpc.method import StreamMethod
from tests.conformance.cluster.cluster import Cluster, retried
from tests.conformance.cluster.node import ETCD, MINIET, Kind
from tests.support.api_client import ApiClient

TIMEOUT_S = 60
OK = 0, ""
NO_LEADER = 14, "etcdserver: no leader"
NOT_FOR_LEARNERS = 14, "etcdserver: rpc not supported for learner"
NEEDS_LEADER = {"hasleader": "true"}
RANGE = "/etcdserverpb.KV/Range"
OBSERVE = "/v3electionpb.Election/Observe"
REQUESTS = {
    RANGE: {"key": "YQ==", "serializable": True},
    OBSERVE: {"name": "YQ=="},
    "/etcdserverpb.Watch/Watch": {"create_request": {"key": "YQ=="}},
}
"""Other methods get an empty request."""
OTHER_ENDINGS = {
    ("/grpc.health.v1.Health/Watch", "over_grpc"): (1, "Stream has ended."),
    ("/etcdserverpb.Lease/LeaseKeepAlive", "over_gateway"): None,  # with its request
}


def over_grpc(node, method, metadata):
    """Yield `OK` for each response, and the code and text of an error."""
    request = ParseDict(REQUESTS.get(method.path, {}), method.request_type())
    requests = SimpleQueue()
    requests.put(request.SerializeToString())
    if method.kind.name != "BIDI_STREAM":
        requests.put(None)
    with grpc.insecure_channel(node.endpoint) as channel:
        call = channel.stream_stream(method.path)
        try:
            for _ in call(iter(requests.get, None), TIMEOUT_S, [*metadata.items()]):
                yield OK
        except grpc.RpcError as error:
            yield error.code().value[0], error.details()
        finally:
            requests.put(None)


def over_gateway(node, method, metadata):
    """Like `over_grpc`."""
    headers = {f"Grpc-Metadata-{name}": value for name, value in metadata.items()}
    body = json.dumps(REQUESTS.get(method.path, {}))
    with closing(HTTPConnection(node.endpoint, timeout=TIMEOUT_S)) as connection:
        connection.request("POST", PREFIX + PATHS[method.path][0], body, headers)
        with connection.getresponse() as response:
            if response.status == 404:
                yield 5, "Not Found"
            for line in map(json.loads, response):
                error = line["error"] if isinstance(line.get("error"), dict) else line
                code = error.get("code") or error.get("grpc_code")
                yield (code, error["message"]) if code else OK


def methods_of(release):
    """Return the server's own method table."""
    with miniet.Server(emulate=release) as server:
        return [each.method for each in server._server._calls.values()]


def calls(node, methods, metadata):
    """Return a call for each method and transport; it begins with the first read."""
    return {
        (method.path, over.__name__): over(node, method, metadata)
        for method in methods
        for over in (over_grpc, over_gateway)
        if over is over_grpc or method.path in PATHS
    }


def read(calls):
    """Return the next outcome of each call, or None if it has ended without one."""
    return {name: next(call, None) for name, call in calls.items()}


def outcomes(directory, kind, methods):
    """Return the outcome for each state, method and transport."""
    directory.mkdir()
    endless = [m for m in methods if isinstance(m, StreamMethod) and m.is_endless]
    local = [m for m in methods if m.path == RANGE or "Health" in m.path]
    with Cluster(directory, [kind] * 2) as cluster:
        learner = cluster.add(kind, is_promoted=False)
        leader = cluster.leader()
        [follower] = {*cluster.nodes} - {leader, learner}
        with ApiClient(leader.endpoint) as client:
            retried(client, "Campaign", name=b"a", lease=client.grant(600))
        found = {"learner": read(calls(learner, methods, {}))}
        streams = calls(follower, endless, NEEDS_LEADER)
        found["with a leader"] = read(streams)
        leader.server.kill()
        found["open stream"] = read(streams)
        found["no leader"] = read(calls(follower, methods, NEEDS_LEADER))
        found["no leader needed"] = read(calls(follower, local, {}))
    return {
        (state, *call): found[state][call] for state in found for call in found[state]
    }


def test_learner_or_leaderless_member_rejects_etcd_rpcs_but_not_miniets_own_rpcs(
    tmp_path,
):
    found = outcomes(tmp_path / MINIET, Kind(MINIET, "3.5"), methods_of("3.5"))
    for_learners = RANGE, "Maintenance/Status", "Maintenance/Snapshot"
    for (state, path, transport), outcome in found.items():
        if path.startswith("/miniet."):
            assert outcome not in (NO_LEADER, NOT_FOR_LEARNERS), (state, path)
            continue
        if state == "learner":
            expected = OK if path.endswith(for_learners) else NOT_FOR_LEARNERS
        elif state == "open stream":
            expected = OTHER_ENDINGS.get((path, transport), NO_LEADER)
        else:
            expected = NO_LEADER if state == "no leader" else OK
        assert outcome == expected, (state, path, transport)


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_learner_or_leaderless_member_responds_to_each_rpc_as_etcd_does(
    tmp_path, release
):
    if not Kind(ETCD, release).is_here:
        pytest.skip(f"etcd {release} is not installed")
    methods = [m for m in methods_of(release) if not m.path.startswith("/miniet.")]
    expected = outcomes(tmp_path / ETCD, Kind(ETCD, release), methods)
    found = outcomes(tmp_path / MINIET, Kind(MINIET, release), methods)
    if release == "3.4":  # its gateway lacks this route, which miniet always has
        for state in "learner", "no leader":
            call = state, "/etcdserverpb.Maintenance/HashKV"
            expected[*call, "over_gateway"] = expected[*call, "over_grpc"]
    assert found == expected
