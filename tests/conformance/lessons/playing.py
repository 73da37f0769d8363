"""Play a history on the page and on real etcds, and read RSS after every action."""

import re
from contextlib import closing
from typing import NamedTuple

from miniet.explore import actions
from miniet.explore.fields import Fields
from miniet.explore.lessons import LESSONS
from miniet.memory.process import read_process
from tests.conformance.lessons.replay import EtcdSandbox


class Measured(NamedTuple):
    """A real etcd after an action."""

    rss: int
    mapped: int
    program: int
    collections: list[str]
    """The lines of `GODEBUG=gctrace=1` since the process was started."""


def on_etcd(binary, history):
    """Return the running members at the start and after each action."""
    etcds = EtcdSandbox(binary, environment={"GODEBUG": "gctrace=1"}, rests=True)
    readings = []
    try:
        etcds.start(LESSONS[history.lesson].process_count)
        for action in (None, *history.actions):
            if action:
                actions.run(etcds, Fields(action))
            etcds.settle()
            readings.append({each.name: _measure(each) for each in etcds.running()})
    finally:
        etcds.stop()
    return readings


def _measure(member):
    process = read_process(member.pid, member.data_dir / "member/snap/db")
    return Measured(
        process.resident_bytes,
        process.mapped_bytes,
        process.file_bytes - process.mapped_bytes,
        re.findall(r"gc \d+ @.*", member.log_path.read_text(errors="replace")),
    )
