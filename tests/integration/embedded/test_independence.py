"""The server and the test around it leave each other alone."""

import os
import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import freezegun
import pytest
import time_machine

import miniet
from miniet.client import ClientError, EtcdClient


def run(code):
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=100
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.extended
def test_server_and_cluster_change_no_global_state():
    assert run("""
import gc, logging, os, random, resource, signal, socket, sys

def state():
    return {
        "environment": dict(os.environ),
        "random": random.getstate(),
        "gc": (gc.get_threshold(), gc.get_freeze_count()),
        "logging": (logging.root.level, [*logging.root.handlers]),
        "signals": [signal.getsignal(each) for each in signal.Signals],
        "files": resource.getrlimit(resource.RLIMIT_NOFILE),
        "threads": sys.getswitchinterval(),
    }

os.environ.pop("GRPC_ENABLE_FORK_SUPPORT", None)
before = state()
import miniet
with miniet.Server() as etcd, miniet.Cluster(1, election_timeout_ms=500):
    etcd.client().put("a")
    print([name for name, value in state().items() if value != before[name]])
""") == ["[]"]


def test_server_does_not_call_the_users_mock_of_asyncio_sleep(etcd_factory):
    with mock.patch("asyncio.sleep", new=mock.AsyncMock()) as sleep:
        etcd = etcd_factory(process=False)
        etcd.client().compact(etcd.client().put("a"))
        etcd.reset()
    sleep.assert_not_called()


@pytest.mark.extended
@pytest.mark.parametrize("years", [-10, 10])
@pytest.mark.parametrize("travel", [freezegun.freeze_time, time_machine.travel])
def test_mocked_date_affects_neither_leases_nor_timeouts(etcd, travel, years):
    client = etcd.client()
    before = client.lease(3600)
    with travel(datetime.now(UTC) + timedelta(days=365 * years)):
        etcd.advance(0)  # expires whatever the server thinks is due
        assert 3000 < client.ttl(before) <= 3600
        inside = client.lease(60)
        client.put_all([(b"a", b"")])
        with (
            EtcdClient(etcd.endpoint, timeout_s=0.05) as hasty,
            etcd.slow(20),
            pytest.raises(ClientError, match="in time"),
        ):
            hasty.get("a")
    assert client.ttl(inside) > 0
    etcd.advance(60)
    assert client.ttl(inside) == -1


def test_mocked_clocks_expire_no_lease(etcd):
    lease = etcd.client().lease(3600)
    with mock.patch("time.monotonic", return_value=time.monotonic() + 10**6):
        etcd.advance(0)
    assert etcd.client().ttl(lease) > 3000


GREEN = """
import miniet

with miniet.Server() as etcd:
    etcd.client().put("a", "1")
    with etcd.failing("Put") as failure:
        print(etcd.dump(), failure.count)
    try:
        with etcd.client().watch("a") as events:
            etcd.delete("a")
            print(next(events).type)
    except RuntimeError as error:
        print(error)
try:
    miniet.Server(process=False).start()
except miniet.StartError as error:
    print(error)
"""
GEVENT = "from gevent import monkey; monkey.patch_all()\n"


@pytest.mark.parametrize(
    ("patch", "watch"),
    [
        (GEVENT, "only after grpc.experimental.gevent.init_gevent()"),
        (f"{GEVENT}import grpc.experimental.gevent as g; g.init_gevent()", "DELETE"),
        ("import eventlet; eventlet.monkey_patch()", "use an HTTP client"),
    ],
    ids=["gevent", "gevent with grpcio", "eventlet"],
)
@pytest.mark.extended
def test_server_runs_in_a_child_process_under_green_threads(patch, watch):
    data, watched, refusal = run(patch + GREEN)
    assert data == "{'a': '1'} 0"
    assert watch in watched
    assert refusal.endswith("use process=True")


@pytest.mark.slow
@pytest.mark.parametrize("patch", [GEVENT, "import eventlet; eventlet.monkey_patch()"])
def test_cluster_replicates_while_a_green_thread_blocks(patch):
    assert run(f"""{patch}
import miniet
with miniet.Cluster(3) as cluster:
    cluster.client().put("a", "1")
    cluster.partition(cluster.leader)
    print(cluster.dump())
""") == ["{'a': '1'}"]


@pytest.mark.slow
def test_documented_calls_pass_strict_type_checking(tmp_path):
    (tmp_path / "use.py").write_text("""
from typing import assert_type
import miniet

def use(etcd: miniet.Server, member: miniet.Member) -> None:
    client = etcd.client()
    assert_type(client.range("a").kvs[0].value, bytes)
    assert_type(client.txn(success={"a": "b"}).succeeded, bool)
    assert_type(client.status().version, str)
    assert_type(client.members()[0].name, str)
    assert_type(member.dump(b""), dict[bytes, bytes])
    with member.recording() as calls, member.failing("Put") as failure:
        assert_type((calls[0].method, failure.count), tuple[str, int])
""")
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "use.py"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(Path(miniet.__file__).parents[1])},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout
