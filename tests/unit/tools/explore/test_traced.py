"""Each step of a lesson keeps what tracemalloc has measured, also in a process."""

from pathlib import Path

import pytest

from miniet.common.units import KIB, MIB
from miniet.memory.attribution import ROOT
from miniet.tools.explore.explorer import exploring

pytestmark = [pytest.mark.extended, pytest.mark.traced]


@pytest.fixture(scope="module")
def explorer():
    with exploring() as explorer:
        yield explorer


def show(explorer, lesson, step):
    explorer.act({"action": "open", "lesson": lesson, "step": str(step or "")})
    explorer.measure()
    return explorer.state()["traced"]


@pytest.mark.parametrize(
    ("lesson", "step", "component", "size", "package"),
    [
        ("raft-log", 3, "raft", 4 * MIB, "raft"),
        ("watchers", 3, "watch", MIB, "watch"),
        ("range", 3, "server", 16 * MIB, "server"),
        ("crash", 1, "raft", 64 * KIB, "raft"),
    ],
)
def test_stored_values_are_attributed_to_a_single_source_line(
    explorer, lesson, step, component, size, package
):
    traced = show(explorer, lesson, step)[component]
    (line,) = traced["lines"]
    assert traced["bytes"] - traced["empty_bytes"] == pytest.approx(size, rel=0.2)
    assert line["bytes"] == pytest.approx(size, rel=0.2)
    assert line["file"].startswith(f"miniet/{package}/")
    text = Path(ROOT, line["file"]).read_text("utf-8").splitlines()
    assert line["source"] == text[line["line"] - 1].strip()


def test_source_lines_shown_for_the_index_exclude_startup_allocations(explorer):
    lines = show(explorer, "index", 1)["mvcc"]["lines"]
    assert "TreeIndex._insert" in {each["function"] for each in lines}
    assert "Store.clear" not in {each["function"] for each in lines}


def test_going_back_in_a_lesson_shows_the_tracemalloc_sizes_of_each_step(explorer):
    sizes = [show(explorer, "raft-log", step)["raft"]["bytes"] for step in (5, 4, 1, 0)]
    assert [round(each / MIB) for each in sizes] == [0, 4, 4, 0]


def test_size_after_another_clients_write_is_not_used_as_the_empty_server_baseline(
    explorer,
):
    explorer.act({"action": "lesson", "lesson": "index"})
    explorer.sandbox.client.put("foo", bytes(MIB))
    assert explorer.measure()["raft"] > MIB
    traced = explorer.state()["traced"]["raft"]
    assert (traced["empty_bytes"], traced["lines"][0]["bytes"] // MIB) == (None, 1)


def test_no_tracemalloc_sizes_are_shown_after_a_client_turns_tracing_off(explorer):
    explorer.act({"action": "lesson", "lesson": "index", "step": "1", "erase": "yes"})
    explorer.sandbox.server.set_tracing(False)
    assert (explorer.measure(), explorer.state()["traced"]) == ({}, {})
