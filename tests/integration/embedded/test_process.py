"""`Server(process=True)`: what differs because the server is in a child process."""

import os
import signal
import subprocess
import sys
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event
from types import MappingProxyType
from unittest.mock import patch

import pytest

import miniet
from miniet.embedded.cluster.status import is_serving
from tests.support.served import wait_until


@pytest.fixture(scope="module")
def etcd_server():
    with miniet.Server(process=True) as server:
        yield server


def pid_of(etcd):
    return etcd._link()._process.pid


@pytest.mark.extended
def test_restart_keeps_ports_data_and_clients(tmp_path):
    metrics = "http://127.0.0.1:0"
    users = {"app": "secret"}
    with miniet.Server(
        tmp_path, process=True, tls=True, users=users, listen_metrics_urls=metrics
    ) as etcd:
        client, urls = etcd.client("app"), (etcd.client_urls, etcd.metrics_urls)
        client.put("a", "1")
        pid = pid_of(etcd)
        etcd.stop()
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
        etcd.start()
        assert (etcd.client_urls, etcd.metrics_urls) == urls
        assert client.get("a") == b"1"


def test_error_from_the_child_process_keeps_its_type_and_attributes(tmp_path):
    (snapshot := tmp_path / "backup.db").write_text("not a snapshot")
    etcd = miniet.Server(snapshot=snapshot, process=True)
    with pytest.raises(miniet.DataError, match="not an etcd snapshot") as error:
        etcd.start()
    assert error.value.path == str(snapshot)
    assert not etcd.is_running


@pytest.mark.extended
def test_arguments_need_not_be_picklable(etcd, tmp_path, monkeypatch):
    class Key(str):
        pass

    etcd.load(MappingProxyType({Key("a"): "1"}))
    assert etcd.dump(Key("a")) == {"a": "1"}
    monkeypatch.chdir(tmp_path)
    etcd.save("backup.db")
    assert (tmp_path / "backup.db").exists()


def test_several_threads_can_call_server_methods_concurrently(etcd):
    with ThreadPoolExecutor() as threads:
        with etcd.hold("wal"):
            loading = threads.submit(etcd.load, {"a": "1"})
            wait_until(lambda: etcd.inspect("a").holders, "the put is held")
            assert not loading.done()
        loading.result()
        dumps = threads.map(etcd.dump, ["a", "b"] * 50)
        assert [*dumps] == [{"a": "1"}, {}] * 50


def test_interrupted_call_does_not_affect_the_next_call(etcd):
    pipe = etcd._link()._process.pipe
    with ExitStack() as holds, ThreadPoolExecutor(1) as other:
        other.submit(holds.enter_context, etcd.hold("wal")).result()
        with (
            patch.object(pipe, "receive", side_effect=KeyboardInterrupt),
            pytest.raises(KeyboardInterrupt),
        ):
            etcd.compact()  # waits for the other's hold; its reply comes too late
    assert etcd.dump() == {}


def test_thread_that_wakes_late_after_a_restart_does_not_break_new_connections(
    etcd, monkeypatch
):
    """The restart ends the other thread's wait, and that thread is then starved."""
    pipe, main = etcd._link()._process.pipe, threading.current_thread()
    send, ask, is_waiting, may_go_on = pipe.send, pipe.ask, Event(), Event()

    def note_wait(request, *rest):
        send(request, *rest)
        if request[0] == "call_block":
            is_waiting.set()

    def starve(request, *rest):
        reply = ask(request, *rest)
        if threading.current_thread() is not main and request[0] == "call_block":
            may_go_on.wait()
        return reply

    monkeypatch.setattr(pipe, "send", note_wait)
    monkeypatch.setattr(pipe, "ask", starve)
    with ThreadPoolExecutor(1) as other, etcd.holding_calls("Txn") as held:
        try:
            waiting = other.submit(held.wait)
            is_waiting.wait()
            etcd.restart()
            events = etcd.client().watch("a")
        finally:
            may_go_on.set()
        with pytest.raises(RuntimeError, match="has ended"):
            waiting.result()
        etcd.client().put("a", "1")
        assert next(events).value == b"1"


@pytest.mark.extended
def test_recorded_calls_can_be_read_while_the_server_is_stopping(etcd, monkeypatch):
    process, counts = etcd._link()._process, []
    kill = process._kill

    def read_then_kill():
        counts.append(len(calls))  # the server has stopped, but its process remains
        kill()

    with etcd.recording("Put") as calls:
        etcd.client().put("a")
        monkeypatch.setattr(process, "_kill", read_then_kill)
        etcd.stop()
    assert counts == [1]


@pytest.mark.extended
@pytest.mark.traced
def test_trace_memory_enables_tracemalloc_only_in_the_child_process(etcd):
    with etcd.trace_memory() as trace:
        etcd.client().put("a", bytes(1_000_000))
        assert not tracemalloc.is_tracing()
    assert 1_000_000 < trace["raft log"] < 1_100_000


def test_killed_server_is_reported_and_can_be_restarted(etcd):
    endpoint = etcd.endpoint
    with etcd.failing("Put"):
        os.kill(pid_of(etcd), signal.SIGKILL)
        with pytest.raises(miniet.NotRunningError, match=r"call start\(\)"):
            etcd.dump()
    assert not etcd.is_running
    etcd.start()
    assert (etcd.endpoint, etcd.client().put("a")) == (endpoint, 2)


@pytest.mark.extended
def test_server_process_exits_if_its_parent_is_killed_and_the_next_run_cleans_up(
    tmp_path,
):
    program = """
import os, signal, sys, miniet
etcd = miniet.Server(process=True, quota_backend_bytes=1 << 40)  # not in /dev/shm
etcd.start()
print(etcd.endpoint, flush=True)
if sys.argv[1] == "killed":
    os.kill(etcd._link()._process.pid, signal.SIGSTOP)  # it cannot notice anything
    os.kill(os.getpid(), signal.SIGKILL)
"""

    def run(ending):
        command = [sys.executable, "-c", program, ending]
        environment = os.environ | {"TMPDIR": str(tmp_path)}
        # This also waits for the child, which shares the output.
        return subprocess.check_output(command, env=environment, text=True, timeout=60)

    with pytest.raises(subprocess.CalledProcessError) as killed:
        run("killed")
    assert not is_serving(killed.value.output.strip())
    assert [*tmp_path.iterdir()]
    run("normal")
    assert not [*tmp_path.iterdir()]
