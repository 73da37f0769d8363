"""One run of `miniet trace` for `make test`; `test_trace.py` has the slower tests."""

import re
import subprocess
import sys

import pytest

from tests.support.trace_command import trace_command

PROGRAM = """
import os
from miniet.client import EtcdClient
client = EtcdClient(os.environ["ETCDCTL_ENDPOINTS"])
client.compact(max(client.put("key", bytes(1 << 20)) for _ in range(3)))
"""


@pytest.mark.traced
def test_trace_shows_that_the_raft_log_keeps_compacted_values(tmp_path):
    free_port = "--listen-client-urls=http://127.0.0.1:0"
    command = [*trace_command(), free_port, "--", sys.executable, "-c", PROGRAM]
    output = subprocess.check_output(command, text=True, cwd=tmp_path)
    assert re.search(r"raft log +\+3.0 MiB", output)


@pytest.mark.traced
@pytest.mark.extended
def test_trace_estimates_nothing_if_no_client_connected(tmp_path):
    free_port = "--listen-client-urls=http://127.0.0.1:0"
    command = [*trace_command(), free_port, "--", "true"]
    output = subprocess.check_output(command, text=True, cwd=tmp_path)
    assert "No client connected" in output
    assert "would grow" not in output
