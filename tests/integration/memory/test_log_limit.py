"""`--max-raft-log-bytes` at full size, on a server in its own process."""

import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

import miniet
from miniet.common.units import MIB, size
from tests.support.api_client import ApiClient
from tests.support.served import Served

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

LIMIT = 64 * MIB


@contextmanager
def sampled(pid, samples):
    """Append the anonymous memory of a process to `samples` every 5 ms."""
    done = threading.Event()

    def sample():
        while not done.wait(0.005):
            status = Path(f"/proc/{pid}/status").read_text()
            samples.append(int(re.search(r"RssAnon:\s+(\d+)", status)[1]) * 1024)

    with ThreadPoolExecutor(1) as pool:
        sampling = pool.submit(sample)
        try:
            yield
        finally:
            done.set()
        sampling.result()


@pytest.mark.parametrize("line", ["3.4", "3.6"])
def test_case_study_stays_under_200_mib_also_after_a_restart(tmp_path, line):
    flags = (f"--emulate={line}", f"--max-raft-log-bytes={LIMIT}")
    running, restarting = [], []
    with Served(tmp_path / "data", *flags) as server:
        with sampled(server.pid, running), ApiClient(server.endpoint) as client:
            for number in range(1000):
                revision = client.put(b"key", bytes([number % 256]) * MIB)
            client.compact(revision, physical=True)
            client.call("Defragment")
        server.kill()
        server.spawn()
        with sampled(server.pid, restarting), ApiClient(server.endpoint) as client:
            read = client.send("Range", client.request("Range", key=b"key"), wait=True)
            assert read.kvs[0].mod_revision == revision
    sys.stdout.write(f"peak {size(max(running))}, restart {size(max(restarting))}\n")
    assert LIMIT < max(running) < 200 * MIB
    assert max(restarting) < 200 * MIB


def test_log_keeps_all_catch_up_entries_of_small_values():
    with miniet.Server(max_raft_log_bytes=LIMIT) as etcd:
        client = etcd.client()
        for number in range(6000):
            client.put(f"key{number % 100}", bytes(number % 1000))
        assert 5000 <= etcd.statistics().raft.storage.entry_count < 5200
