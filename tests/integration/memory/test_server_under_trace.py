"""The traces of a running server are read in a child that is none of gRPC's business.

In a process of its own, because what grpcio does in forked children is settled when it
is imported.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from miniet.common.compiled import INTERPRETED_VARIABLE

_CAPTURE = """
import os, sys, threading
import miniet
from miniet.memory import tracing
from miniet.memory.components import Component
from tests.support.api_client import ApiClient, CallRefused, Refusal

with miniet.Server() as server, ApiClient(server.endpoint) as client:
    tracing.start()
    for _ in range(50):
        client.put(b"k", b"v" * 1000)
    ended = threading.Event()
    def put():
        while not ended.is_set():
            client.put(b"k", b"v" * 1000)
    putting = threading.Thread(target=put)
    putting.start()
    for _ in range(3):
        found = tracing.read_traced_apart()
        assert found.bytes_by_component[Component.RAFT] > 50_000
    tracing.stop()
    ended.set()
    putting.join()
"""
_COUNT_THREADS = """
    import warnings
    warnings.simplefilter("ignore")  # of forking beside threads
    pid = os.fork()
    if pid == 0:
        os._exit(len(os.listdir("/proc/self/task")))
    thread_count = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    sys.stdout.write(f"{thread_count} thread")
"""


def run(code: str, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": ".", INTERPRETED_VARIABLE: "1"}
    environment.pop("GRPC_ENABLE_FORK_SUPPORT", None)
    return subprocess.run(
        [sys.executable, "-W", "error", "-c", code],
        capture_output=True,
        text=True,
        cwd=Path(__file__).parents[3],
        env=environment | variables,
        check=False,
    )


@pytest.mark.extended
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs a fork")
@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="needs Linux's /proc")
def test_child_process_that_reads_traces_has_one_thread_and_prints_no_errors() -> None:
    ended = run(_CAPTURE + _COUNT_THREADS, GRPC_ENABLE_FORK_SUPPORT="0")
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "1 thread", "")


@pytest.mark.extended
def test_memory_capture_succeeds_when_grpcio_fork_support_is_enabled() -> None:
    ended = run(_CAPTURE)
    assert (ended.returncode, ended.stderr) == (0, "")


_BESIDE_ZLIB = """
import os, threading, time, zlib
from miniet.memory import tracing

def unpack():
    packed = zlib.compress(bytes(64_000))
    while True:
        zlib.decompress(packed)

for _ in range(4):
    threading.Thread(target=unpack, daemon=True).start()
for _ in range(300):
    for switch in tracing.start, tracing.stop:
        switch()
        time.sleep(0.0001)  # lets a thread that waits in the allocator's hook continue
os._exit(0)
"""


@pytest.mark.extended
def test_tracing_can_stop_while_threads_allocate_without_the_gil():
    """A Python without the fix for CPython issue 128679 crashes here."""
    ended = run(_BESIDE_ZLIB)
    assert (ended.returncode, ended.stderr) == (0, "")
