"""A disk that takes no more: the member stops, and loses nothing it promised."""

import resource
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import miniet
from miniet.client import ClientError
from tests.integration.embedded.modes import started
from tests.support.api_client import ApiClient
from tests.support.small_disk import SmallDisk

ROOT = Path(__file__).parents[3]

# In a process of its own, whose files may not grow beyond a limit.
CODE = """
import resource, signal, sys
import miniet
from tests.support.api_client import ApiClient, CallRefused, Refusal
from tests.integration.embedded.test_status_pages import ask

signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
config = miniet.Config(
    listen_client_urls=("http://127.0.0.1:0",),
    listen_metrics_urls=("http://127.0.0.1:0",),
)
etcd = miniet.Server(sys.argv[1], config=config)
with etcd, ApiClient(etcd.endpoint) as client:
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, 200_000))
    count = 0
    try:
        while True:
            client.put(b"k%d" % count, bytes(1000))
            count += 1
    except CallRefused as error:
        print(count, error.refusal.code, error.refusal.text)
    refusal = client.refusal("Range", key=b"k0")
    print(refusal.code, refusal.text)
    print(ask(etcd.metrics_urls[0], "/health").status)
    try:
        etcd.dump()
    except miniet.RequestError as error:  # a NotRunningError would invite a retry
        print(etcd.is_running, error)
"""


@pytest.mark.extended
def test_member_on_a_full_disk_stops_and_keeps_acknowledged_writes(
    tmp_path: Path,
) -> None:
    done = subprocess.run(
        [sys.executable, "-c", CODE, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
        cwd=ROOT,
    )
    assert done.returncode == 0, done.stderr
    refusal, read, health, control = done.stdout.splitlines()
    count, _, rest = refusal.partition(" ")
    assert rest == read == "UNAVAILABLE etcdserver: server stopped"
    assert health == "503"
    assert control == "False etcdserver: server stopped"
    assert "stopping after a fatal error" in done.stderr
    assert 20 < int(count) < 200
    with miniet.Server(tmp_path) as etcd, ApiClient(etcd.endpoint) as client:
        found = client.range(b"k", b"l").count
        # The last one was refused; whether it reached the disk is open.
        assert found in (int(count), int(count) + 1)


def test_server_restarts_after_a_write_failure_during_stop(tmp_path: Path) -> None:
    etcd = miniet.Server(tmp_path)
    etcd.start()
    with ApiClient(etcd.endpoint) as client:
        client.put(b"k")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
        # No error if a commit fails first: then the stop writes nothing more.
        with suppress(miniet.DataError):
            etcd.stop()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    with etcd, ApiClient(etcd.endpoint) as client:
        assert client.range(b"k").count == 1


@pytest.mark.extended
@pytest.mark.parametrize("mode", ["thread", "process", "async"])
def test_server_that_stopped_on_a_full_disk_is_not_running_and_starts_again(
    tmp_path: Path, mode: str
) -> None:
    with (
        SmallDisk(tmp_path / "disk", 70 << 20) as disk,
        started(mode, data_dir=disk.path) as (etcd, _),
    ):
        client = etcd.client()
        client.put("kept", "value")
        disk.fill()
        assert etcd.is_running
        with pytest.raises(ClientError):
            all(client.put(f"key-{number}", bytes(500_000)) for number in range(400))
        assert not etcd.is_running
        disk.grow(400 << 20)
        etcd.start()
        assert etcd.is_running
        assert etcd.dump("kept") == {"kept": "value"}
