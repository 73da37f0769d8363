"""1,000 careless tests in random order; `test_isolation.py` runs them under xdist."""

import gc
import os
import random
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

import pytest

import miniet

LEAKED = []


def leak(context):
    LEAKED.append(context)
    context.__enter__()


ACTIONS = {
    "write": lambda etcd: etcd.load({"b": bytes(100_000)}),
    "watch": lambda etcd: LEAKED.append(etcd.client().watch("a")),
    "advance": lambda etcd: etcd.advance(1000),
    "stop": lambda etcd: etcd.stop(),
    "trace": lambda etcd: etcd.set_tracing(True),
    "member": lambda etcd: etcd.client().add_learner("http://127.0.0.1:0"),
    "unreachable": lambda etcd: leak(etcd.unreachable()),
    "black_hole": lambda etcd: leak(etcd.black_hole()),
    "recording": lambda etcd: leak(etcd.recording()),
    "losing": lambda etcd: leak(etcd.losing_responses("Put")),
    "slow": lambda etcd: leak(etcd.slow(100)),
    "failing": lambda etcd: leak(etcd.failing("Put")),
    "no_space": lambda etcd: leak(etcd.no_space()),
}
KINDS = [*ACTIONS] * 75 + ["factory"] * 21 + ["cluster"] * 4
random.Random(1).shuffle(KINDS)


def resources():
    """Return this process's Python threads, children, sockets and open files."""
    gc.collect()
    found = {thread.name for thread in threading.enumerate()}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) == os.getpid():
                found.add(str(stat))
    for fd in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            if (target := os.readlink(fd)).startswith(("socket:", "/")):
                found.add(target)
    return found


@pytest.fixture(scope="session", autouse=True)
def nothing_is_left():
    with miniet.Server() as etcd:
        etcd.client().put("a")  # libraries open what they keep for good
    before, directories = resources(), []

    def audit(event, arguments):
        if event == "tempfile.mkdtemp":
            directories.append(arguments[0])

    sys.addaudithook(audit)
    yield
    deadline = time.monotonic() + 10
    while resources() - before and time.monotonic() < deadline:
        time.sleep(0.1)
    assert not resources() - before
    assert directories
    assert not [*filter(os.path.exists, directories)]


@pytest.mark.parametrize("kind", KINDS)
def test_starts_clean(kind, request, etcd, etcd_factory):
    client = etcd.client()
    assert not etcd._link().call("is_tracing")
    assert (client.leases(), len(client.members())) == ([], 1)
    assert client.put("a", lease=client.lease(60)) == 2
    assert etcd.statistics().watch.watcher_count == 0
    if kind == "factory":
        etcd_factory(tls=True, users={"app": "x"}).client().put("a")
    elif kind == "cluster":
        cluster = request.getfixturevalue("etcd_cluster")
        assert cluster.client().txn(compare={"a": None}, success={"a": ""}).succeeded
        cluster.leader.kill()
    else:
        ACTIONS[kind](etcd)
