"""A snapshot shows a line without its context, so the line must explain itself."""

import ast
import re

import pytest

from miniet.demo.five_structures import STRUCTURES, new_server
from miniet.demo.screens import SCREENS
from miniet.memory.compare import line_growth
from miniet.report.html.flame import flame_json, grown

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def size_of(lines):
    return sum(line.bytes for line in lines)


@pytest.mark.parametrize("name", [name for name in SCREENS if SCREENS[name].component])
def test_nine_tenths_of_the_growth_is_at_statements_that_say_until_when(name):
    screen = SCREENS[name]
    load = next(load for title, load, _ in STRUCTURES if title == screen.name)
    with new_server() as etcd, etcd.trace_memory() as trace:
        start, steps = trace.before.traced.lines[screen.component], []
        for step in load(etcd):
            trace.mark(step.text)
            now = etcd.capture().traced.lines[screen.component]
            steps.append(line_growth(start, now))
    for lines in steps:
        if size_of(lines) > max(map(size_of, steps)) / 3:
            explained = [x for x in lines if re.search(r"  # .*\buntil\b", x.source)]
            assert size_of(explained) >= 0.9 * size_of(lines), lines[:12]
            bars = flame_json(grown("", {screen.component: lines}))["bars"]
            labels = " ".join(bar["label"].replace("<br>", " ") for bar in bars)
            for line in explained:
                ast.parse(line.source)
                assert line.source.partition("# ")[2] in labels
