"""A trace shows each size under one name, and its rows add up."""

import re
import subprocess
import sys
from collections import Counter
from dataclasses import replace

import pytest

import miniet
from miniet.common.units import KIB, MIB, signed_size
from miniet.memory import stacks
from miniet.memory.compare import compare
from miniet.memory.components import Component
from miniet.report.growth import growth_sheets
from miniet.trace.memory_trace import result_of
from tests.support.proc import needs_proc

pytestmark = pytest.mark.traced

BACKEND_ROWS = ("backend size", "backend size in use", "mapped backend")


@pytest.fixture(scope="module")
def trace():
    """A compaction of 10 MB and of 1,000 keys, all older than the trace."""
    with miniet.Server() as etcd:
        client = etcd.client()
        etcd.load({f"/small/{n}": "" for n in range(1000)})
        client.delete("/small/", prefix=True)
        for _ in range(10):
            revision = client.put("key", bytes(MIB))
        with etcd.trace_memory() as trace:
            client.compact(revision)
    return trace


@pytest.mark.extended
def test_trace_shows_that_compaction_frees_pages_without_shrinking_the_file(trace):
    assert trace["backend size in use"] == pytest.approx(-9 * MIB, rel=0.05)
    assert 0 <= trace["backend size"] < MIB
    assert trace["mapped backend"] > 9 * MIB  # it hashes the values
    assert abs(trace["backend"]) < 32 * KIB


@pytest.mark.parametrize("name", BACKEND_ROWS)
@needs_proc
def test_backend_sizes_are_the_same_in_text_html_and_lookup_by_name(
    trace, name, tmp_path
):
    value = signed_size(trace[name])
    assert re.search(rf"(?m)^{name} +{re.escape(value)} ", str(trace))
    trace.save_report(path := tmp_path / "trace.html")
    rows = re.findall(rf">{name}</t[dh]>(.*?)</tr>", path.read_text(), re.DOTALL)
    assert rows
    assert all(f">{value}<" in row for row in rows)


def test_unknown_resident_size_is_not_shown_as_zero(trace, monkeypatch):
    monkeypatch.setattr(
        result_of(trace).end, "sizes", replace(trace.after, process=None)
    )
    assert re.search(r"mapped backend +unavailable", str(trace))
    with pytest.raises(KeyError, match="unavailable"):
        trace["mapped backend"]


def number(cell):
    """Return the last size in a cell in bytes, and how much rounding may hide."""
    digits, unit = re.findall(r"([+-]?[\d.,]+) ([KM]i)?B", cell)[-1]
    factor = {"": 1, "Ki": KIB, "Mi": MIB}[unit]
    return float(digits.replace(",", "")) * factor, factor / 20


def assert_adds_up(total, parts):
    sizes, errors = zip(*map(number, [total, *parts]), strict=True)
    assert sum(sizes[1:]) == pytest.approx(sizes[0], abs=sum(errors))


def test_sizes_in_the_diff_table_add_up_when_estimated_frees_are_included(trace):
    growth = compare(trace.before, trace.after)
    summary, *sheets = growth_sheets(trace.before, trace.after, growth)
    lines = {sheet.title.partition(": ")[2]: sheet.rows for sheet in sheets}
    assert any("older than the trace" in row[-1] for row in summary.rows)
    for name, before, after, grown, note in summary.rows:
        # "about" means that the row includes memory older than the trace.
        frees = [note] if note and not before.startswith("about") else []
        assert_adds_up(after, [before, grown, *frees])
        if lines.get(name):
            assert_adds_up(grown, [row[1] for row in lines[name]])


@pytest.mark.extended
def test_tracemalloc_snapshots_exclude_miniets_imports_if_tracing_began_earlier():
    program = """
import miniet
from miniet.trace.memory_trace import result_of
with miniet.Server() as etcd:
    etcd.set_tracing(True)
    etcd.client().put("key")
    with etcd.trace_memory() as trace:
        pass
print(len(trace.snapshots[0].traces))
"""
    assert int(subprocess.check_output([sys.executable, "-c", program])) < 3000


@pytest.mark.extended
def test_trace_imports_no_module_if_the_program_already_runs_tracemalloc():
    program = """
import sys, tracemalloc, urllib.request
import miniet
with miniet.Server() as etcd:
    etcd.client().put("warm")
    modules = set(sys.modules)
    tracemalloc.start(25)
    with etcd.trace_memory() as trace:
        etcd.client().put("key", bytes(100_000))
    str(trace)
    before, after = trace.snapshots
    assert set(sys.modules) == modules, set(sys.modules) - modules
    assert len(after.traces) < 3000
    largest = after.compare_to(before, "traceback")[0]
    assert largest.size_diff > 100_000 and len(largest.traceback) > 4

    with etcd.trace_memory() as trace:  # the server imports its HTTP modules
        urllib.request.urlopen(etcd.url + "/health").close()
    assert trace.total_bytes < 250_000, trace
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_tracemalloc_snapshots_of_a_trace_equal_those_in_its_captures(trace):
    for snapshot, end in zip(trace.snapshots, (trace.before, trace.after), strict=True):
        saved = stacks.unpack(end.traced.packed_snapshot, end.traced.frame_count)
        assert Counter(snapshot.traces) == Counter(saved.traces)
        assert snapshot.traceback_limit == saved.traceback_limit


def test_report_without_scripts_names_the_components_as_the_table_does(tmp_path):
    with miniet.Server() as etcd, etcd.trace_memory() as trace:
        etcd.client().put("key", "value")
    trace.save_report(path := tmp_path / "trace.html")
    still = re.search("<noscript>(.*)</noscript>", path.read_text(), re.DOTALL)[1]
    labels = set(re.findall(r'"text">([^<]*)</td><td>[^<]*</td><td><meter', still))
    assert "connections, requests" in labels
    assert labels <= {"smaller parts", *(each.label for each in Component)}
