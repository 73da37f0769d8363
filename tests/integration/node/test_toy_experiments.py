"""The experiments in the toy node's docstring, typed into a shell with etcdctl."""

import os
import re
import signal
import subprocess
import time
from contextlib import contextmanager

import pytest

from miniet.client import EtcdClient
from miniet.common.units import KIB, MIB
from miniet.memory.process import read_process
from miniet.node import grpc_server as toy_node
from tests.integration.node.test_toy_node import changed_copy
from tests.support.binaries import find_binary

PARAGRAPHS = [each for each in toy_node.__doc__.split("\n\n") if "  grow:" in each]
COMMAND = re.compile(r"(?m)^  (setup|grow|keep|shrink): +(.*)")
CHANGES_MIN = {"entries": 30, "keyIndex": 1.8 * MIB, "leases": 8 * KIB}
"""Each other column must change by 15 MiB."""
# A log of 5,000 entries would need minutes of etcdctl, so the last step shortens it.
# `replace` reads the private attribute, so renaming it fails instead of hanging.
SHORTER_LOG = {
    "import asyncio\n": "import asyncio\nfrom dataclasses import replace\n",
    "return response\n": "if self.raft_log.last_index() >= 600:\n"
    "            self._truncation = replace(self._truncation, catchup_entries=10)\n"
    "        return response\n",
}


def columns_of(paragraph):
    return paragraph.partition(":")[0].split(", ")


def test_module_docstring_suggests_an_experiment_for_each_printed_column():
    named = [name for each in PARAGRAPHS for name in columns_of(each)]
    assert sorted(named) == sorted(toy_node.COLUMNS)


@contextmanager
def shell_with(etcdctl):
    """Yield a function that types a line, and waits until it has run."""

    def type_line(line):
        print(f"{line}\necho finished", file=shell.stdin, flush=True)
        assert "finished\n" in shell.stdout, line

    with subprocess.Popen(
        ["sh", "-e"],
        env={"PATH": os.path.dirname(etcdctl) + os.pathsep + os.environ["PATH"]},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            yield type_line
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


def run_command(node, type_line, line):
    """Replace a sleep by the event that it waits for, so that any pace works."""
    line = line.replace("localhost:2379", node.endpoint).replace("5100", "170")
    first, *rest = re.split(r"(?:sleep|freeze) [\d.]+", line)
    rss = read_process(node.process.pid).resident_bytes
    type_line(first)
    if rest and "etcdctl get" in first:
        while read_process(node.process.pid).resident_bytes < rss + 20 * MIB:
            time.sleep(0.001)
    elif rest and "etcdctl watch" in first:
        idle_bytes = node.rows[-1]["watchers"]
        node.row_where(lambda row: row["watchers"] > idle_bytes)
    if rest and first:
        type_line("freeze 0")


def current_row(node, client):
    client.put("marker")
    index = client.status().raftIndex
    return node.row_where(lambda row: row["entries"] >= index)


def wait_for_change(node, column, before, sign):
    def value(row):
        # Under memory pressure, the kernel can evict mapped pages at any time.
        return row["RSS"] - (row["mapped"] or 0) if column == "RSS" else row[column]

    least = CHANGES_MIN.get(column, 15 * MIB)
    while sign * (value(node.rows[-1]) - value(before)) < least:
        node.row()


@pytest.mark.etcd
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "release", [pytest.param("3.4", marks=pytest.mark.slow), "3.6"]
)
def test_experiments_in_the_docstring_change_each_output_column_as_described(
    release, tmp_path
):
    if not (etcdctl := find_binary("etcdctl", release)):
        pytest.skip(f"no etcdctl {release}")
    with (
        changed_copy(tmp_path, SHORTER_LOG) as node,
        shell_with(etcdctl) as type_line,
        EtcdClient(node.endpoint) as client,
    ):
        for paragraph in toy_node.__doc__.split("\n\n"):
            for kind, line in COMMAND.findall(paragraph):
                before = current_row(node, client)
                run_command(node, type_line, line)
                for column in columns_of(paragraph) if kind != "setup" else ():
                    if kind != "keep":
                        sign = 1 if kind == "grow" else -1
                        wait_for_change(node, column, before, sign)
                    elif column != "mapped":  # the kernel can evict those pages
                        assert current_row(node, client)[column] >= before[column]
            if paragraph == PARAGRAPHS[0]:
                row = current_row(node, client)
                assert row["file"] < 2 * MIB < 30 * MIB < row["raft log"]
