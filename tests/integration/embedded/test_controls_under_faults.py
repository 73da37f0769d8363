"""No control waits for a hold or a fault of the test that calls it."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import miniet
from miniet.common.compiled import is_compiled

# With this election timeout, a request times out after pytest has ended the test. So a
# control that waits for a timeout fails too.
SETTINGS = {
    "clock": "frozen",
    "election_timeout_ms": 50_000,
    "auto_compaction_retention": "1h",
}
pytestmark = pytest.mark.timeout(60)


def entered(block):
    with block:
        pass


CONTROLS = {
    "load": lambda etcd, _: etcd.load({"a": "1"}),
    "delete": lambda etcd, _: etcd.delete("old"),
    "compact": lambda etcd, _: etcd.compact(),
    "no_space": lambda etcd, _: entered(etcd.no_space()),
    "save": lambda etcd, path: etcd.save(path / "backup.db"),
    "dump": lambda etcd, _: etcd.dump(),
    "advance": lambda etcd, _: etcd.advance(7200),
    "inspect": lambda etcd, _: etcd.inspect("old"),
    "capture": lambda etcd, _: etcd.capture(),
    "statistics": lambda etcd, _: etcd.statistics(),
    "memory_budget": lambda etcd, _: entered(etcd.memory_budget("1 GiB")),
    "drop_connections": lambda etcd, _: etcd.drop_connections(),
    "cancel_watches": lambda etcd, _: etcd.cancel_watches(),
    "hold": lambda etcd, _: [entered(etcd.hold(s)) for s in ("wal", "apply", "commit")],
    "trace_memory": lambda etcd, _: is_compiled() or entered(etcd.trace_memory()),
}
WRITING = {"load", "delete", "compact", "no_space"}
FAULTS = {
    "unreachable": (),
    "black_hole": (),
    "slow": (600,),
    "failing": (),
    "losing_responses": (),
}


@pytest.fixture(scope="module")
def server(process):
    with miniet.Server(process=process, **SETTINGS) as server:
        yield server


@pytest.fixture
def etcd(server):
    server.reset()
    server.load({"old": "1"}, lease=server.client().lease(3600))
    return server


def refused_controls(etcd, path):
    refused = set()
    for name, control in CONTROLS.items():
        try:
            control(etcd, path)
        except miniet.RequestError as error:
            assert f"{name}() would wait" in str(error)  # noqa: PT017
            refused.add(name)
    return refused


@pytest.mark.extended
@pytest.mark.parametrize(
    ("stage", "refused"),
    [("wal", WRITING), ("apply", WRITING | {"save"}), ("commit", set())],
)
def test_server_methods_work_or_raise_but_never_hang_while_writes_are_paused(
    etcd, tmp_path, stage, refused
):
    with etcd.hold(stage) as held:
        held.put("new", "1")
        assert refused_controls(etcd, tmp_path) == refused
    assert "old" not in etcd.dump()  # its lease has expired
    assert etcd.dump("new") == {"new": "1"}


@pytest.mark.extended
@pytest.mark.parametrize("fault", FAULTS)
def test_server_methods_work_during_every_injected_fault(etcd, tmp_path, fault):
    with getattr(etcd, fault)(*FAULTS[fault]):
        assert refused_controls(etcd, tmp_path) == set()


@pytest.mark.parametrize("stage", ["wal", "apply"])
@pytest.mark.parametrize("control", ["reset", "restart"])
def test_resetting_or_restarting_the_server_unblocks_paused_writes(
    etcd, stage, control
):
    with etcd.hold(stage) as held:
        held.put("new", "1")
        getattr(etcd, control)()
        etcd.load({"after": "1"})


def test_dump_method_omits_writes_that_are_not_yet_applied(etcd):
    with etcd.hold("apply") as held:
        held.put("new", "1")
        assert etcd.dump() == {"old": "1"}


def test_no_space_fault_can_be_removed_while_wal_writes_are_paused(etcd):
    with ExitStack() as full:
        full.enter_context(etcd.no_space())
        with etcd.hold("wal"):
            full.close()
    etcd.load({"a": "1"})


def test_write_raises_in_the_task_that_paused_writes_but_waits_in_other_tasks():
    async def run():
        async with miniet.AsyncServer() as etcd:
            async with etcd.hold("wal"):
                other = asyncio.create_task(etcd.load({"a": "1"}))
                await asyncio.sleep(0)
                with pytest.raises(miniet.RequestError, match="would wait"):
                    await etcd.load({"b": "1"})
            await other
            return await etcd.dump()

    assert asyncio.run(run()) == {"a": "1"}


@pytest.fixture(scope="module")
def cluster():
    with miniet.Cluster(clock="frozen") as cluster:
        yield cluster


@pytest.mark.parametrize("stage", ["wal", "apply"])
@pytest.mark.extended
def test_cluster_clock_can_advance_while_a_followers_writes_are_paused(
    cluster, monkeypatch, stage
):
    monkeypatch.setattr("miniet.embedded.cluster.cluster.ELECTION_S_MAX", 600)
    cluster.reset()
    leader = cluster.leader
    cluster.load({"key": "value"}, lease=leader.client().lease(60))
    follower = next(each for each in cluster.members if each is not leader)
    assert follower.dump() == {"key": "value"}
    with follower.hold(stage):
        cluster.advance(60)
        assert (cluster.dump(), follower.dump()) == ({}, {"key": "value"})
    assert follower.dump() == {}


@pytest.mark.extended
def test_memory_capture_works_during_the_black_hole_fault(cluster):
    cluster.reset()
    with cluster.leader.black_hole():
        assert cluster.leader.capture().process.resident_bytes


@pytest.mark.extended
def test_advancing_the_clock_fails_if_wal_writes_are_paused_on_all_followers(cluster):
    cluster.reset()
    leader = cluster.leader
    leader.client().lease(60)
    with ExitStack() as holds:
        for each in set(cluster.members) - {leader}:
            holds.enter_context(each.hold("wal"))
        with pytest.raises(miniet.MinietError, match=r"time|leader"):
            cluster.advance(60)


@pytest.mark.extended
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_no_space_fault_is_cleared_when_its_member_stops(cluster, end):
    cluster.reset()
    member = next(each for each in cluster.members if each is not cluster.leader)
    with member.no_space():
        getattr(member, end)()
    cluster.load({"a": "1"})


@pytest.mark.extended
def test_write_timeout_error_explains_that_another_thread_has_paused_writes():
    with (
        miniet.Server(election_timeout_ms=500) as etcd,
        etcd.hold("wal"),
        ThreadPoolExecutor() as other,
        pytest.raises(miniet.RequestError, match="behind the hold"),
    ):
        other.submit(etcd.load, {"a": "1"}).result()
