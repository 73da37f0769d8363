"""Injected faults, as plain grpcio sees them on miniet and on a real etcd."""

from contextlib import ExitStack, contextmanager

import grpc
import pytest

import miniet
from miniet.client import ClientError
from miniet.embedded.cluster.cluster import MINIET
from miniet.pb import rpc_pb2
from tests.support.binaries import find_binary

KEY = rpc_pb2.PutRequest(key=b"a").SerializeToString()  # also a range and a delete
WATCH = rpc_pb2.WatchRequest(create_request={"key": b"a"}).SerializeToString()
FAULTS = [
    ("unreachable",),
    ("black_hole",),
    ("slow", 300),
    ("failing", "Put"),
    ("no_space",),
]
ON_ETCD = pytest.param("etcd", marks=[pytest.mark.etcd, pytest.mark.slow])


def connect(server):
    options = [("grpc.use_local_subchannel_pool", 1)]
    return grpc.insecure_channel(server.endpoint, options)


def status(server, method="Put", request=KEY, timeout=30, **options):
    with connect(server) as channel:
        try:
            call = channel.unary_unary(f"/etcdserverpb.KV/{method}")
            call(request, timeout=timeout, **options)
        except grpc.RpcError as error:
            return f"{error.code().name} {error.details()}"
    return "OK"


def etcd_command():
    return [find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")]


class RealFaults:
    """Puts a real etcd into the situations that the faults stand for."""

    def __init__(self, member):
        self.member, self.endpoint = member, member.endpoint

    @contextmanager
    def unreachable(self):
        self.member.kill()
        yield

    @contextmanager
    def slow(self, seconds):
        self.member.pause()
        yield

    def black_hole(self):
        return self.slow(None)

    @contextmanager
    def no_space(self):
        with pytest.raises(ClientError):
            self.member.client().put("large", bytes(1 << 20))
        yield

    def drop_connections(self):
        self.member.kill()
        self.member.start()


@pytest.fixture(params=["miniet", ON_ETCD])
def server(request, frozen):
    if request.param == "miniet":
        yield frozen
        return
    with miniet.Cluster(1, command=etcd_command(), quota_backend_bytes=1 << 20) as real:
        yield RealFaults(real.members[0])


def test_unreachable_fault_makes_calls_fail_as_unavailable(server):
    with server.unreachable():
        assert status(server).startswith("UNAVAILABLE")


def test_slow_fault_makes_calls_exceed_their_deadline(server):
    with server.slow(30):
        assert status(server, timeout=0.1).startswith("DEADLINE_EXCEEDED")


def test_black_hole_fault_makes_calls_exceed_their_deadline(server):
    with server.black_hole():
        assert status(server, timeout=0.1).startswith("DEADLINE_EXCEEDED")


def test_no_space_fault_rejects_puts_but_allows_reads_and_deletes(server):
    with server.no_space():
        assert (
            status(server)
            == "RESOURCE_EXHAUSTED etcdserver: mvcc: database space exceeded"
        )
        assert status(server, "Range") == status(server, "DeleteRange") == "OK"


def test_drop_connections_ends_watches_and_allows_new_calls(server):
    with connect(server) as channel:
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter([WATCH]))
        next(watch)
        server.drop_connections()
        with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
            next(watch)
    assert status(server) == "OK"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["miniet", ON_ETCD])
def test_puts_fail_until_the_without_quorum_fault_ends(kind):
    stale = rpc_pb2.RangeRequest(key=b"a", serializable=True).SerializeToString()
    with miniet.Cluster(
        command=etcd_command() if kind == "etcd" else MINIET
    ) as cluster:
        with cluster.without_quorum():
            for member in cluster.members:
                assert status(member, "Range", stale) == "OK"
                found = status(member, metadata=[("hasleader", "true")])
                assert found == "UNAVAILABLE etcdserver: no leader"
            # etcd resets the stream at the deadline, which can overtake the client.
            reset = ("CANCELLED",) if kind == "etcd" else ()
            assert status(member, timeout=1).startswith(("DEADLINE_EXCEEDED", *reset))
            # A known difference, once the server's own request timeout has passed.
            assert status(member) == (
                "DEADLINE_EXCEEDED context deadline exceeded"
                if kind == "etcd"
                else "UNAVAILABLE etcdserver: request timed out"
            )
        assert status(member) == "OK"


def test_failing_method_rejects_matching_calls_and_reports_how_many(frozen):
    with frozen.failing("Put", code="UNAVAILABLE", times=2) as failure:
        assert status(frozen, "Range") == "OK"
        for _ in range(2):
            assert status(frozen) == "UNAVAILABLE etcdserver: request timed out"
        assert frozen.client().put("a") == 2
    assert failure.count == 2
    with (
        frozen.failing("Watch", grpc.StatusCode.CANCELLED, message="mine"),
        pytest.raises(ClientError, match="mine"),
    ):
        frozen.client().watch("a")


@pytest.mark.parametrize(
    ("fault", "hint"),
    [
        (["put"], "try Put"),
        (["get"], "try Range"),
        (["delete"], "try DeleteRange"),
        (["Put", "OK"], "UNAVAILABLE"),
    ],
)
def test_failing_fault_rejects_an_unknown_method_or_status_code(frozen, fault, hint):
    with pytest.raises(ValueError, match=hint), frozen.failing(*fault):
        pass


def test_delayed_calls_complete(frozen):
    client = frozen.client()
    with frozen.slow(0.01):
        client.put("a")
    with frozen.slow(300):
        reading = client.begin_range(b"a")
    assert client.result(reading).count == 1


def test_built_in_client_reconnects_immediately_after_a_dropped_connection(frozen):
    client = frozen.client()
    events = client.watch("a")
    frozen.drop_connections()
    assert client.put("a") == 2
    with pytest.raises(ClientError) as error:
        next(events)
    assert error.value.code == "UNAVAILABLE"
    with frozen.unreachable(), pytest.raises(ClientError, match="cannot reach"):
        client.put("a")
    assert client.put("a") == 3


@pytest.mark.extended
@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_faults_can_be_nested_and_end_on_an_exception_a_reset_or_a_stop(frozen, fault):
    def inject():
        return getattr(frozen, fault[0])(*fault[1:])

    with pytest.raises(SystemExit), inject():
        raise SystemExit
    assert status(frozen) == "OK"
    with ExitStack() as leaked:
        leaked.enter_context(inject())
        with inject():
            pass
        assert status(frozen, timeout=0.1) != "OK"
        frozen.reset()
        assert frozen.client().put("a") == 2
    with inject():
        frozen.stop()
    frozen.start()
    assert status(frozen) == "OK"


def test_injected_alarm_is_not_left_on_disk(etcd_factory, tmp_path):
    etcd = etcd_factory(tmp_path)
    with etcd.no_space():
        etcd.stop()
    etcd.start()
    assert status(etcd) == "OK"


def test_server_methods_raise_a_helpful_type_error_for_a_wrong_argument_type(etcd):
    with pytest.raises(TypeError, match="must be a number, not '1s'"), etcd.slow("1s"):
        pass
    with pytest.raises(TypeError, match="must be a number, not '1h'"):
        etcd.advance("1h")
    with pytest.raises(TypeError, match=r"not str; .* Server\(snapshot=path\)"):
        etcd.load("backup.db")
