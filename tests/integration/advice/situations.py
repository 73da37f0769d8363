"""A situation for each kind of finding: how one gets there, and what goes on after."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from tempfile import TemporaryDirectory

from miniet.client import ClientError, EtcdClient, watcher_of
from miniet.memory.capture import Capture
from miniet.pb import rpc_pb2
from miniet.probe.capture import set_tracing
from tests.integration.advice.cluster import Cluster
from tests.integration.advice.dead_patient import DeadPatient
from tests.integration.advice.patient import MINIET, SERVERS, Patient, wait_answering
from tests.support.binaries import find_binary
from tests.support.http2 import Wire, call
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

MIB = 1 << 20
ETCDS = tuple(kind for kind in SERVERS if kind != MINIET)
WITH_PROFILE_OF_INDEX = ("3.6",)

Fall = Callable[[Patient], AbstractContextManager[None]]
"""What happens to a server; some of it lasts only while the block does."""


@contextmanager
def nothing(patient: Patient) -> Iterator[None]:
    """The data alone are the situation."""
    yield


@dataclass(frozen=True, kw_only=True)
class Situation:
    """What is wrong, and how to see that it is no longer."""

    kind: str
    """The finding that it leads to."""
    name: str = ""
    """Where several lead to the same kind."""
    load: Callable[[EtcdClient], None] = lambda client: None
    """What was written before; nothing of it may be lost."""
    fall: Fall = nothing
    flags: tuple[str, ...] = ()
    servers: tuple[str, ...] = SERVERS
    """Those that can come into it and say so."""
    patient: type[Patient] = Patient
    is_clients_fault: bool = False
    """The cure is in the clients: they do it when the block of `fall` ends."""
    afterwards: Callable[[EtcdClient], None] = lambda client: None
    """Life that goes on; some advice works only then."""
    measure: Callable[[Capture], int] | None = None
    """What has become smaller, in bytes."""
    freed_share: float = 0.8
    """Of what was at stake, at least."""
    is_slow: bool = False

    def __str__(self) -> str:
        return f"{self.kind}-{self.name}" if self.name else self.kind


def put_large(client: EtcdClient, count: int, *, keys: int = 1) -> None:
    """Put random values of 1 MiB, in turn over a few keys."""
    client.put_all(
        ((b"large%d" % (place % keys), os.urandom(MIB)) for place in range(count)),
        in_flight=4,
    )


def put_in_a_loop(client: EtcdClient) -> None:
    """Rewrite one key with 100 MB in total."""
    client.put_all(((b"large0", bytes(100_000)) for _ in range(1_000)), in_flight=4)


def fill(client: EtcdClient, keys: int) -> None:
    """Put values of 1 MiB until the quota refuses them."""
    with suppress(ClientError):
        for _ in range(100):
            put_large(client, keys, keys=keys)


def nearly_fill(client: EtcdClient) -> None:
    """Put 14 MB in values of 100 kB: few enough for the quota, whatever the pages."""
    client.put_all((b"%d" % n, os.urandom(100_000)) for n in range(140))


def leave_free_pages(client: EtcdClient) -> None:
    """Overwrite large values and compact."""
    put_large(client, 40)
    client.compact(client.put(b"after"))


def delete_many(client: EtcdClient) -> None:
    """Delete very many keys and compact at that very revision."""
    for begin in range(0, 60_000, 100):
        client.put_together((b"%0480d" % (begin + place), b"") for place in range(100))
    client.delete(b"0", b"1")
    client.compact(client.status().header.revision)


@contextmanager
def many_connections(patient: Patient) -> Iterator[None]:
    """Have many clients that are connected and do nothing."""
    with ExitStack() as stack:
        for _ in range(2_600):
            stack.enter_context(patient.client()).status()
        yield


@contextmanager
def many_watchers(patient: Patient) -> Iterator[None]:
    """Have a client that watches very many keys."""
    with patient.client() as client:
        stream = client.watch(watcher_of(b"watched%d" % n) for n in range(150_000))
        stream.wait_created()
        yield
        stream.cancel()


@contextmanager
def leases_without_keys(patient: Patient) -> Iterator[None]:
    """Have a client that grants leases and never uses them."""
    with patient.client() as client:
        leases = client.grant_all(3_600, [0] * 200_000)
        yield
        client.revoke_all(leases)


@contextmanager
def leases_with_long_keys(patient: Patient) -> Iterator[None]:
    """Have clients with a lease each, and very long keys on it."""
    with patient.client() as client:
        leases = client.grant_all(3_600, [0] * 700)
        client.attach_all(
            (lease, [(b"%d/%010000d" % (lease, place), b"") for place in range(10)])
            for lease in leases
        )
        yield
        client.revoke_all(leases)


@contextmanager
def large_range(patient: Patient) -> Iterator[None]:
    """Have a client that lists everything at once."""
    with patient.client() as client:
        client.range(b"\0", b"\0")
    yield
    patient.restart()


@contextmanager
def slow_watcher(patient: Patient) -> Iterator[None]:
    """Have a client that watches and does not read."""
    with patient.client() as client, patient.client() as idle:
        stream = idle.watch([watcher_of(b"\0", b"\0")])
        stream.wait_created()
        client.put_all((b"news", bytes(100_000)) for _ in range(400))
        yield
        stream.cancel()


def unread_calls(
    patient: Patient, method: str, request: bytes, count: int, *, end: bool = True
) -> Wire:
    """Start calls on one connection, and read none of their responses."""
    wire = Wire.http2(int(patient.endpoint.rpartition(":")[2]))
    for number in range(count):
        wire.pour(
            call(2 * number + 1, f"/etcdserverpb.{method}", request, end_stream=end)
        )
    return wire


@contextmanager
def leaked_keep_alives(patient: Patient) -> Iterator[None]:
    """Have a client that opens a stream for each renewal."""
    with unread_calls(patient, "Lease/LeaseKeepAlive", b"", 6_000, end=False):
        yield


@contextmanager
def unread_responses(patient: Patient) -> Iterator[None]:
    """Have a client that keeps asking for a value, but has stopped reading."""
    with patient.client() as client:
        client.put(b"value", bytes(100_000))
    request = rpc_pb2.RangeRequest(key=b"value").SerializeToString()
    with unread_calls(patient, "KV/Range", request, 1_000):
        yield
    patient.restart()  # the peak stays a finding until then


@contextmanager
def stalled_backup(patient: Patient) -> Iterator[None]:
    """Rewrite and compact a few keys while a backup hangs."""
    with patient.client() as client:
        put_large(client, 4, keys=4)
        with unread_calls(patient, "Maintenance/Snapshot", b"", 1):
            for _ in range(15):
                put_large(client, 4, keys=4)
                client.compact(client.status().header.revision)
            yield


@contextmanager
def corrupt_leader(patient: Patient) -> Iterator[None]:
    """Change a value in the leader's file, and blame a follower as its check would."""
    assert isinstance(patient, Cluster)
    leader = patient.members["one"]
    leader.stop()
    backend = leader.data_dir / "member/snap/db"
    backend.write_bytes(backend.read_bytes().replace(b"GOODVALUE", b"BAD-VALUE"))
    patient.restart()
    patient.wait_writable()
    assert patient.contents()[b"k"] == b"BAD-VALUE"
    urls = ",".join(etcd.client_url for etcd in patient.members.values())
    patient.run(f"etcdctl --endpoints={urls} move-leader {patient.member_id('one'):x}")
    patient.raise_alarm("CORRUPT", patient.member_id("two"))
    yield


@contextmanager
def dead_learner(patient: Patient) -> Iterator[None]:
    """Kill a learner after it has joined, and lose its files."""
    with TemporaryDirectory() as folder, patient.client() as client:
        learner = RealEtcd(f"{folder}/data", binary=find_binary("etcd", patient.kind))
        client.add_learner(learner.peer_url)
        peers = f"test={patient.etcds[0].peer_url},learner={learner.peer_url}"
        learner.flags = (
            "--name=learner",
            f"--initial-cluster={peers}",
            "--initial-cluster-state=existing",
        )
        learner.spawn()
        try:
            wait_answering(learner)
            wait_until(lambda: all(m.name for m in client.members()), "it has joined")
        finally:
            learner.kill()
    yield


@contextmanager
def one_away(patient: Patient) -> Iterator[None]:
    """Stop one member of three."""
    assert isinstance(patient, Cluster)
    patient.members["two"].kill()
    yield


@contextmanager
def two_away(patient: Patient) -> Iterator[None]:
    """Stop two members of three."""
    assert isinstance(patient, Cluster)
    patient.members["two"].kill()
    patient.members["three"].kill()
    yield


@contextmanager
def one_behind(patient: Patient) -> Iterator[None]:
    """Cut one member of three off, and write more than the log keeps for it."""
    assert isinstance(patient, Cluster)
    patient.cut_off("two")
    patient.wait_writable()  # it may have been the leader
    with patient.client() as client:
        client.put_all((b"news", b"") for _ in range(6_000))
    yield


@contextmanager
def death(patient: Patient) -> Iterator[None]:
    """Let a member be killed once its last writes are in its backend."""
    assert isinstance(patient, DeadPatient)
    patient.die()
    yield


@contextmanager
def death_and_damage(patient: Patient) -> Iterator[None]:
    """Let a member be killed, and its disk lose half of its backend."""
    assert isinstance(patient, DeadPatient)
    patient.die()
    backend = patient.data_dir / "member/snap/db"
    os.truncate(backend, backend.stat().st_size // 2)
    yield


@contextmanager
def listing_clients(patient: Patient) -> Iterator[None]:
    """Have clients that listed everything, at once, and left."""
    with patient.client() as client:
        for answer in [client.begin_range(b"\0", b"\0") for _ in range(8)]:
            client.result(answer)
    yield
    patient.restart()


@contextmanager
def traced(patient: Patient) -> Iterator[None]:
    """Leave tracing on."""
    set_tracing(patient.endpoint, True)
    yield


def backend_size(capture: Capture) -> int:
    """Return the size of the backend."""
    return capture.counts.backend_size_bytes


def live_heap(capture: Capture) -> int:
    """Return the live heap of an etcd; of miniet, the log's payload."""
    if capture.live_heap_bytes is None:
        return capture.counts.raft_payload_bytes
    return capture.live_heap_bytes


SMALL_QUOTA = "--quota-backend-bytes=16777216"

SITUATIONS = (
    Situation(
        kind="no-space",
        name="of-history",
        load=lambda client: fill(client, 1),
        flags=(SMALL_QUOTA,),
        measure=backend_size,
    ),
    Situation(
        kind="no-space",
        name="of-living-keys",
        load=lambda client: fill(client, 100),
        flags=(SMALL_QUOTA,),
    ),
    Situation(
        kind="quota",
        load=nearly_fill,
        flags=(SMALL_QUOTA,),
    ),
    Situation(
        kind="corrupt",
        load=lambda client: client.put(b"k", b"GOODVALUE"),
        fall=corrupt_leader,
        servers=("3.4", "3.6"),
        patient=Cluster,
    ),
    Situation(kind="no-leader", fall=two_away, servers=("3.6",), patient=Cluster),
    Situation(kind="members-away", fall=one_away, servers=("3.6",), patient=Cluster),
    Situation(kind="members-away", name="learner", fall=dead_learner, servers=("3.6",)),
    Situation(kind="member-behind", fall=one_behind, servers=("3.6",), patient=Cluster),
    Situation(
        kind="raft-log",
        name="of-large-values",
        load=put_in_a_loop,
        servers=(MINIET, "3.5", "3.6"),
        afterwards=put_in_a_loop,
        measure=live_heap,
    ),
    Situation(
        kind="history",
        load=lambda client: put_large(client, 50),
        measure=backend_size,
    ),
    Situation(kind="free-pages", load=leave_free_pages, measure=backend_size),
    Situation(
        kind="deleted-keys",
        load=delete_many,
        flags=("--snapshot-catchup-entries=10",),
        servers=("3.6",),
        measure=live_heap,
    ),
    Situation(
        kind="slow-watchers",
        fall=slow_watcher,
        servers=(MINIET, "3.6"),
        is_clients_fault=True,
    ),
    Situation(
        kind="connections",
        fall=many_connections,
        servers=("3.4", "3.6"),  # they cost miniet 17 MiB, too little for a finding
        is_clients_fault=True,
        is_slow=True,
    ),
    Situation(
        kind="watchers",
        fall=many_watchers,
        servers=("3.6",),
        is_clients_fault=True,
        is_slow=True,
    ),
    Situation(
        kind="large-ranges",
        load=lambda client: put_large(client, 20, keys=20),
        fall=large_range,
        servers=(MINIET,),
        is_clients_fault=True,
    ),
    Situation(
        kind="leases",
        fall=leases_with_long_keys,
        servers=(MINIET,),
        is_clients_fault=True,
    ),
    Situation(
        kind="leases-without-keys",
        fall=leases_without_keys,
        servers=(MINIET,),
        is_clients_fault=True,
        is_slow=True,
    ),
    *(
        Situation(
            kind=kind,
            fall=fall,
            flags=("--snapshot-catchup-entries=10",),
            servers=("3.6",),
            is_clients_fault=True,
            is_slow=True,
        )
        for kind, fall in {
            "open-calls": leaked_keep_alives,
            "unread-responses": unread_responses,
            "open-backup": stalled_backup,
        }.items()
    ),
    Situation(
        kind="large-ranges",
        name="concurrent",
        is_clients_fault=True,
        load=lambda client: put_large(client, 30, keys=30),
        fall=listing_clients,
        servers=("3.6",),
    ),
    Situation(
        kind="damage",
        load=lambda client: put_large(client, 5, keys=5),
        fall=death_and_damage,
        servers=("3.4",),
        patient=DeadPatient,
    ),
    Situation(
        kind="free-pages",
        name="of-a-dead-member",
        load=leave_free_pages,
        fall=death,
        servers=("3.4", "3.6"),
        patient=DeadPatient,
    ),
    Situation(
        kind="no-space",
        name="of-a-dead-member",
        load=lambda client: fill(client, 1),
        fall=death,
        flags=(SMALL_QUOTA,),
        servers=(MINIET, "3.6"),
        patient=DeadPatient,
    ),
    Situation(kind="tracing", fall=traced, servers=(MINIET,)),
)
