"""The demo prints its answer early, and takes no samples that it does not show."""

import pytest
from click.testing import CliRunner

from miniet.cli import demo
from miniet.tools.demo.five_structures import PUTS, VALUE, new_server, overwrite
from miniet.tools.demo.tracing import trace_only_marks
from miniet.tools.lab.scenarios import case_study

pytestmark = [pytest.mark.traced, pytest.mark.extended]


def test_demo_prints_the_cause_even_if_demonstrating_the_fix_fails(monkeypatch):
    def fail(lab):
        raise OSError("the disk is full")

    monkeypatch.setattr(case_study, "fix_flags", fail)
    done = CliRunner().invoke(demo.command, ["--scale=0.01"])
    assert "The raft log is the cause." in done.stdout
    assert "tracemalloc   10.0 MiB in the raft log" in done.stdout
    assert "until raft log truncation\n" in done.stdout  # the line is not wrapped
    assert "with Go's garbage, predicted for 3.6." in done.stdout
    assert done.stderr.endswith("miniet: the disk is full\n")
    assert done.exit_code == 2


def test_demo_samples_memory_only_at_the_points_that_it_displays():
    with new_server() as etcd:
        trace_only_marks(etcd)
        with etcd.trace_memory() as trace:
            overwrite(etcd)
            size_bytes = trace.mark("written")["raft log"]
    assert size_bytes == pytest.approx(PUTS * len(VALUE), rel=0.01)
    assert len(trace.timeline["time_s"]) <= 4
    assert trace.snapshots[1].traceback_limit == 1
