"""Play a history on the page or on real etcds, and read RSS after every action.

A run is a list with the start and each action: a `Measured` per running member.
"""

import re
from collections import Counter
from typing import NamedTuple

from miniet.memory.process import read_process
from miniet.tools.explore import actions
from miniet.tools.explore.fields import Fields
from miniet.tools.explore.lessons import LESSONS
from tests.conformance.lessons.replay import (
    EtcdSandbox,
    running_pages,
    untraced_explorer,
)

GC_TRACE = {"GODEBUG": "gctrace=1"}
_NEW_PROCESS = ("restart", "start")
_NEW_FILE = (*_NEW_PROCESS, "defragment", "unpause", "reconnect")


class Measured(NamedTuple):
    """One member after one action. Sizes are bytes."""

    rss: int
    mapped: int
    program: int
    collections: int
    """Since the process was started."""
    low: int = 0
    high: int = 0


def on_page(release, history):
    run, collections = [], Counter()
    with untraced_explorer(release) as explorer:
        for action in (
            {"action": "lesson", "lesson": history.lesson},
            *history.actions,
        ):
            run.append({})
            for name, page in running_pages(explorer, explorer.act(action)).items():
                if (
                    action["action"] in _NEW_PROCESS
                    and action.get("member", name) == name
                ):
                    collections[name] = 0
                points, rss = page["history"][-1]["points"], page["rss"]
                collections[name] += sum(each["is_collection"] for each in points)
                run[-1][name.replace("default", "infra1")] = Measured(
                    rss["likely"],
                    rss["parts"]["backend"],
                    0,
                    collections[name],
                    rss["low"],
                    rss["high"],
                )
    return run


def on_etcd(binary, history):
    """Time really passes here, where the history advances the clock."""
    etcds, run = EtcdSandbox(binary, environment=GC_TRACE, rests_from_s=0), []
    try:
        etcds.start(LESSONS[history.lesson].process_count)
        for action in (None, *history.actions):
            if action:
                actions.run(etcds, Fields(action))
            etcds.settle()
            run.append({each.name: measure(each) for each in etcds.running()})
    finally:
        etcds.stop()
    return run


def measure(member):
    """Read an etcd that has `GC_TRACE`."""
    process = read_process(member.pid, member.data_dir / "member/snap/db")
    return Measured(
        process.resident_bytes,
        process.mapped_bytes,
        process.file_bytes - process.mapped_bytes,
        len(re.findall(rb"gc \d+ @", member.log_path.read_bytes())),
    )


def without_page_outs(run, history):
    """Add back the file pages that some kernels take from an idle process.

    No page can know that. etcd itself unmaps pages only when it opens another file.
    """
    restored = [run[0]]
    for action, members in zip(history.actions, run[1:], strict=True):
        restored.append({})
        for name, now in members.items():
            before = restored[-2].get(name, now)
            mapped, program = (
                max(before.mapped, now.mapped),
                max(before.program, now.program),
            )
            mapped = now.mapped if action["action"] in _NEW_FILE else mapped
            program = now.program if action["action"] in _NEW_PROCESS else program
            rss = now.rss + mapped - now.mapped + program - now.program
            restored[-1][name] = Measured(rss, mapped, program, now.collections)
    return restored
