"""Readable names for the stages, whose names in JSON must not change."""

import re

from miniet.common.units import counted

_STAGES = {
    "left alone": "idle",
    "put many": "all puts",
    "all run": "all members up",
    "back": "caught up",
    "back again": "caught up again",
    "from the start": "watching history",
    "snapshot sent": "further writes",
    "hold over": "truncated again",
}


def stage_label(name: str) -> str:
    """Return the name that reports show for a stage: `idle` for `left alone`."""
    if shape := re.fullmatch(r"(\d+) x (\d+) x (\d+)", name):
        return _opened(*map(int, shape.groups()))
    name = re.sub(r"^(\d+) more$", r"\1 more puts", name)
    name = re.sub(r"^(\d+) at once", lambda n: counted(int(n[1]), "client"), name)
    return _STAGES.get(name, name)


def _opened(connections: int, streams_each: int, watchers_each: int) -> str:
    """Label a stage of the `watchers` experiment, such as `+10 connections`."""
    streams = connections * streams_each
    if watchers_each:
        watchers = counted(streams * watchers_each, "watcher")
        return f"+{watchers} on {counted(streams, 'stream')}"
    if streams:
        return f"+{counted(streams, 'stream')} on {counted(connections, 'connection')}"
    return f"+{counted(connections, 'connection')}"
