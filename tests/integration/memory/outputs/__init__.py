"""The table of keys and the summary of typical loads, kept whole as text files.

    python -m tests.integration.memory.outputs [NAME...]

rewrites the files. Read their diff: it shows what a change adds, and what it removes.
"""

import re
from contextlib import ExitStack
from pathlib import Path
from textwrap import fill

import miniet
from tests.integration.memory.outputs.loads import LOADS
from tests.integration.memory.trace_clock import measured_peaks, trace_clock

_SIZE = r"(?:~ )?[\d.]+ (?:[KMG]i)?B"
_VARYING = (
    # The file's size depends on the timing of its commits.
    rf"(The backend has) {_SIZE}",
    # These depend on the sockets' buffers and on the resident pages.
    rf"(queued up to|would grow by about) {_SIZE}(?! or less)",
    # With or without the entry that exceeds the limit, and causes a truncation at once.
    r"(The raft log grew by up to) (?:2\.9|3\.1) MiB(?=.*--max-raft-log-bytes)",
)


def path_of(name):
    return Path(__file__).with_name(f"{name}.txt")


def trace_of(name):
    """Run a load. The trace's clock moves one second whenever the load yields."""
    load, older, settings = LOADS[name]
    now_s = 0.0
    with (
        trace_clock(lambda: now_s),
        measured_peaks(),
        miniet.Server(clock="frozen", **settings) as etcd,
        ExitStack() as left_open,
    ):
        for pairs in older:
            etcd.load(pairs)
        with etcd.trace_memory() as trace:
            for _ in load(etcd, etcd.client(), left_open):
                now_s += 1
    return trace


def output_of(name):
    text = str(trace_of(name))
    assert max(map(len, text.splitlines())) <= 80
    assert len(text.splitlines()) <= 40
    # Whether a component's figure is an estimate varies from run to run.
    text = re.sub(r"\n~ Estimated: .*", "", text)
    components, *keys, summary = text.split("\n\n")
    counts = re.findall(r"\([\d,]+ deleted key.*?\)", " ".join(components.split()))
    paragraphs = map(_masked, re.split(r"\n(?! )", summary))
    parts = f"# {LOADS[name][0].__doc__}", *counts, *keys, "\n".join(paragraphs)
    return "\n\n".join(parts) + "\n"


def _masked(paragraph):
    paragraph = " ".join(paragraph.split())
    for pattern in _VARYING:
        paragraph = re.sub(pattern, r"\1 [size]", paragraph)
    return fill(paragraph, 80, subsequent_indent="  ", break_on_hyphens=False)
