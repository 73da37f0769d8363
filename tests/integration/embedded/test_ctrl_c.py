"""Ctrl-C at each point where a control waits leaves a consistent server."""

import asyncio
import gc
import os
import signal
import threading
from contextlib import ExitStack, suppress
from itertools import chain, count
from pathlib import Path

import pytest

import miniet
from miniet.client import ClientError
from miniet.embedded.cluster.ports import free_ports, release_ports
from miniet.embedded.cluster.real_etcd import RealEtcd
from tests.integration.embedded.modes import REAL, started
from tests.support.binaries import find_binary
from tests.support.ctrl_c import interruptions
from tests.support.served import wait_until

pytestmark = pytest.mark.filterwarnings(
    # Ctrl-C can arrive between the creation of a call's coroutine and its submission.
    "ignore:coroutine .* was never awaited",
    # If it interrupts `Popen()`, nobody has the object that would reap the process.
    "ignore:subprocess .* is still running",
)

PROCESS = pytest.param("process", marks=pytest.mark.extended)
MEMBER = pytest.param("member", marks=pytest.mark.extended)
CLUSTER = pytest.param("cluster", marks=pytest.mark.extended)
NETWORK_BLOCKS = {
    "unreachable": lambda etcd: etcd.unreachable(),
    "black_hole": lambda etcd: etcd.black_hole(),
    "no_space": lambda etcd: etcd.no_space(),
}
BLOCKS = {
    **NETWORK_BLOCKS,
    "failing": lambda etcd: etcd.failing(),
    "losing_responses": lambda etcd: etcd.losing_responses("Put"),
    "slow": lambda etcd: etcd.slow(600),
    "holding_calls": lambda etcd: etcd.holding_calls(),
    "hold": lambda etcd: etcd.hold("wal"),
    "recording": lambda etcd: etcd.recording(),
    "memory_budget": lambda etcd: etcd.memory_budget("1 GiB"),
}


@pytest.fixture(autouse=True, scope="module")
def _collected():
    """Collect the tests' garbage while their warning filters still apply."""
    yield
    gc.collect()


def entering(block, *arguments):
    def action():
        with block(*arguments):
            pass

    return action


def assert_serves(etcd):
    assert etcd.client().put("probe", "value")
    assert etcd.delete("probe") == 1


def helpers():
    """Return the threads and the live child processes that a server may leave."""
    names = "miniet", "ThreadPoolExecutor"
    threads = filter(threading.Thread.is_alive, threading.enumerate())
    found = {each for each in threads if each.name.startswith(names)}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
            if int(parent) == os.getpid() and state != "Z":
                found.add(stat.parent.name)
    return found


def new_server(mode, data_dir=None):
    if mode == "etcd":
        binary = find_binary("etcd", "3.6") or pytest.skip("needs etcd 3.6")
        return RealEtcd(str(binary), data_dir)
    if mode == "cluster":
        return miniet.Cluster(1, data_dir)
    return miniet.Server(data_dir, process=mode == "process")


@pytest.fixture(scope="module", params=["thread", PROCESS, MEMBER])
def shared(request):
    with started(request.param) as (server, _):
        yield server


@pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)
def test_interrupted_block_ends(shared, block):
    for _ in interruptions(entering(block, shared)):
        assert_serves(shared)
        assert not shared._recordings


def test_fault_ends_if_ctrl_c_skips_the_exit_of_its_block(shared):
    def is_serving():
        with suppress(ClientError):
            return shared.client().put("key")

    block = shared.failing("Put")
    block.__enter__()
    assert not is_serving()
    del block
    wait_until(is_serving, "the fault has ended")
    shared.delete("key")


@pytest.mark.traced
@pytest.mark.extended
def test_interrupted_trace_ends(shared):
    with shared.trace_memory():  # the first trace imports modules
        pass
    for _ in interruptions(entering(shared.trace_memory)):
        assert not shared._link().call("is_tracing")


@pytest.mark.etcd
@pytest.mark.parametrize("block", NETWORK_BLOCKS.values(), ids=NETWORK_BLOCKS)
def test_interrupted_fault_of_a_real_etcd_ends(block):
    with started("etcd") as (etcd, _):
        assert_serves(etcd)
        for _ in interruptions(entering(block, etcd)):
            assert_serves(etcd)


@pytest.mark.parametrize("fault", ["unreachable", "black_hole"])
def test_interrupted_fault_of_a_second_endpoint_ends(etcd, fault):
    with etcd.second_endpoint() as second:
        for _ in interruptions(entering(getattr(second, fault))):
            assert second.client().put("key")


@pytest.mark.extended
def test_interrupted_second_endpoint_leaves_no_process(etcd):
    before = helpers()
    for _ in interruptions(entering(etcd.second_endpoint)):
        wait_until(lambda: helpers() <= before, "the proxy has exited")


@pytest.mark.extended
def test_interrupted_loss_of_quorum_ends(etcd_cluster):
    def enter():
        block.enter_context(etcd_cluster.without_quorum())

    block = ExitStack()
    entries = interruptions(entering(etcd_cluster.without_quorum), limit=6)
    for _ in chain(entries, interruptions(block.close, enter, limit=2)):
        assert etcd_cluster.client().put("key")


@pytest.mark.parametrize("mode", ["thread", PROCESS])
@pytest.mark.parametrize("name", ["restart", "reset", "drop_connections"])
def test_server_serves_after_an_interrupted_call(mode, name):
    with new_server(mode) as etcd:
        etcd.load({"kept": "value"})
        for _ in interruptions(getattr(etcd, name)):
            assert_serves(etcd)
            assert name == "reset" or etcd.dump() == {"kept": "value"}


def test_interrupted_advance_expires_the_leases_if_the_clock_moved(frozen):
    def grant():
        frozen.load({"key": "value"}, lease=frozen.client().lease(60))

    for _ in interruptions(lambda: frozen.advance(60), grant):
        leases = frozen.client().leases()
        assert [frozen.client().ttl(each) for each in leases] in ([], [60])
        frozen.reset()


def test_interrupted_load_writes_nothing_after_the_next_reset(frozen):
    data = {f"key-{number}": "x" * 500 for number in range(2000)}
    for _ in interruptions(lambda: frozen.load(data)):
        frozen.reset()
        assert frozen.client().revision() == 1
        assert frozen.dump() == {}


def test_interrupted_large_reply_does_not_corrupt_the_next(frozen):
    data = {f"key-{number}": "x" * 100_000 for number in range(5)}
    frozen.load(data)
    for _ in interruptions(frozen.dump):
        assert frozen.dump() == data


@pytest.mark.parametrize("mode", ["thread", PROCESS, CLUSTER, REAL])
def test_interrupted_startup_leaves_nothing_behind(mode):
    before, etcd = helpers(), new_server(mode)
    for _ in interruptions(etcd.start):
        wait_until(lambda: helpers() <= before, "the threads and processes have ended")
    etcd.stop()
    with etcd:
        assert etcd.client().put("key")


@pytest.mark.parametrize("mode", ["thread", PROCESS, CLUSTER, REAL])
def test_interrupted_stop_leaves_nothing_behind_and_loses_no_write(mode, tmp_path):
    def start():
        etcd.start()
        assert etcd.dump() == written
        written[f"key-{len(written)}"] = "value"
        etcd.load(written)

    before, etcd, written = helpers(), new_server(mode, tmp_path), {}
    for _ in interruptions(etcd.stop, start, limit=8):
        wait_until(lambda: helpers() <= before, "the threads and processes have ended")


@pytest.mark.extended
def test_member_serves_or_is_down_after_an_interrupted_startup():
    with miniet.Cluster(1, has_gates=False) as cluster:
        [member] = cluster.members
        for _ in interruptions(member.start, member.kill, limit=12):
            if member.is_running:
                member.wait_serving(timeout_s=20)
                assert_serves(member)


@pytest.mark.extended
def test_signal_ends_a_startup_that_waits_for_other_members(process):
    """Unlike the other tests, this one sends a real signal."""
    ports = free_ports(2)
    own, other = (f"http://127.0.0.1:{port}" for port in ports)
    before = helpers()
    etcd = miniet.Server(
        process=process,
        initial_cluster=f"default={own},other={other}",
        initial_advertise_peer_urls=[own],
        listen_peer_urls=[own],
    )
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    main = threading.main_thread().ident
    timer = threading.Timer(1, signal.pthread_kill, (main, signal.SIGUSR1))
    try:
        timer.start()
        with pytest.raises(KeyboardInterrupt):
            etcd.start()
    finally:
        timer.cancel()
        signal.signal(signal.SIGUSR1, previous)
        release_ports(ports)
    assert not etcd.is_running
    assert helpers() <= before


async def cancellations(action):
    """Cancel `action` after each number of the loop's turns, as Ctrl-C would."""
    for turns in count(1):
        task = asyncio.ensure_future(action())
        for _ in range(turns):
            await asyncio.sleep(0 if turns < 20 else 0.001)
        if not task.cancel():
            task.result()
            return
        await asyncio.wait([task])
        assert task.cancelled() or not task.exception()
        yield


@pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)
def test_cancelled_block_of_an_async_server_ends(block):
    async def main():
        async def action():
            async with block(etcd):
                await asyncio.sleep(0)

        async with miniet.AsyncServer() as etcd:
            async for _ in cancellations(action):
                assert await asyncio.to_thread(etcd.client().put, "key")

    asyncio.run(main())


@pytest.mark.parametrize("name", ["start", "stop", "restart"])
def test_async_server_can_start_after_a_cancelled_call(name, tmp_path):
    async def main():
        etcd = miniet.AsyncServer(tmp_path, unsafe_no_fsync=True)
        async with etcd:
            await etcd.load({"kept": "value"})
        if name != "start":
            await etcd.start()
        async for _ in cancellations(getattr(etcd, name)):
            if not etcd.is_running:
                await etcd.start()
            assert await etcd.dump() == {"kept": "value"}
            if name == "start":
                await etcd.stop()
        await etcd.stop()

    before = helpers()
    asyncio.run(main())
    assert helpers() <= before
