"""Which process a server is, as far as the system tells. Real etcds: conformance."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.client.endpoint import Endpoint
from miniet.client.errors import ClientError
from miniet.probe.etcd_process import (
    EtcdProcess,
    exact_start_of,
    find_process,
    start_of,
)

pytestmark = pytest.mark.skipif(
    not Path("/proc/self").exists(), reason="looks into /proc"
)


@pytest.fixture
def young() -> Iterator[int]:
    """A process that has just been started."""
    with subprocess.Popen(
        [sys.executable, "-c", "input()"], stdin=subprocess.PIPE
    ) as child:
        yield child.pid
        child.communicate(b"\n")


def test_process_start_times_are_ordered_and_in_the_past(young: int) -> None:
    assert start_of(os.getpid()) <= start_of(young) <= time.time()


def test_pid_of_a_non_etcd_process_is_rejected(young: int) -> None:
    here = Endpoint("127.0.0.1", 1)
    with pytest.raises(ClientError, match=f"process {young} is not etcd"):
        find_process(here, None, young)


def test_find_process_returns_none_for_a_remote_endpoint() -> None:
    # An address of RFC 5737, which no machine has.
    assert find_process(Endpoint("192.0.2.1", 2379), time.time()) is None


def test_read_text_resolves_paths_from_the_process_working_directory(
    tmp_path: Path,
) -> None:
    (tmp_path / "file").write_text("text")
    with subprocess.Popen(
        [sys.executable, "-c", "input()"], stdin=subprocess.PIPE, cwd=tmp_path
    ) as child:
        process = EtcdProcess(child.pid)
        assert process.read_text("file") == "text"
        assert process.read_text(str(tmp_path / "file")) == "text"
        assert process.read_text("missing") is None
        child.communicate(b"\n")


def test_exact_start_time_is_accurate_to_a_clock_tick():
    tick_s = 0.02
    before_s = time.time()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        assert before_s - tick_s <= exact_start_of(process.pid) <= time.time()


def test_process_must_listen_on_the_address_as_well_as_the_port():
    with socket.create_server(("127.0.0.11", 0)) as server:
        port, process = server.getsockname()[1], EtcdProcess(os.getpid())
        assert process.serves(Endpoint("127.0.0.11", port))
        assert process.serves(Endpoint("127.0.0.12", port)) is False
