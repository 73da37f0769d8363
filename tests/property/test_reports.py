"""The format of the failure reports of the tests in `compaction/`."""

import pytest

pytest_plugins = ["pytester"]

WITH_A_BUG = """
import pytest
from miniet.mvcc.store import Store
from tests.property.compaction.{module} import {name}

@pytest.fixture(autouse=True)
def compacts_too_little(monkeypatch):
    compact = Store.compact
    monkeypatch.setattr(Store, "compact", lambda self, at: compact(self, at - (at > 2)))
    monkeypatch.setattr("tests.property.reports.SHRINKING_S", 0.5)
"""
WITH_A_NOTE = """
from hypothesis import given, note, strategies as st
from tests.property.reports import TRACE, Counterexample

@given(st.integers(0, 9000))
def test_own(budget):
    TRACE.begin("no keys")
    note(f"twice that is {{2 * budget}}")
    if budget >= 4321:
        raise {error}("too much")
"""
WITH_A_WRONG_READ = """
from miniet.testing.api import Put, Range
from tests.property.store_machine import ETCD_3_6, TRACE, MemoryMachine

def test_read():
    machine = MemoryMachine()
    machine.release = ETCD_3_6
    TRACE.begin("no keys")
    machine.open(machine.first_backend())
    machine.read([Range(b"right")])
    machine.model.put(Put(b"lost"))
    machine.read([Range(b"lost", limit=7)])
"""


def report(pytester, source):
    pytester.makeconftest("from tests.property.conftest import pytest_pyfunc_call")
    pytester.makepyfile(**{"compaction/test_bug": source})
    [failure] = pytester.inline_run("-x", "-p", "no:cacheprovider").getfailures()
    return failure.longreprtext


@pytest.mark.extended
@pytest.mark.parametrize("error", ["AssertionError", "Counterexample"])
def test_failure_shows_the_drawn_arguments_and_notes(pytester, error):
    text = report(pytester, WITH_A_NOTE.format(error=error))
    assert "budget=4321" in text
    assert "twice that is 8642" in text


@pytest.mark.extended
def test_state_machine_failure_report_ends_with_the_mismatched_read(pytester):
    text = report(pytester, WITH_A_WRONG_READ)
    assert "test_etcdctl get lost --limit=7\n\nExpected: " in text
    assert "get right" not in text


@pytest.mark.extended
@pytest.mark.parametrize(
    ("module", "name"),
    [
        pytest.param(
            "test_histories",
            "test_engine_satisfies_all_compaction_properties",
            marks=pytest.mark.patching,
        ),
        ("test_retained", "test_retained_records_and_counts_match_the_model"),
        ("test_interleaving", "test_any_interleaving_matches_the_model"),
    ],
)
def test_failure_report_shows_a_counterexample_in_at_most_40_lines(
    pytester, module, name
):
    lines = report(pytester, WITH_A_BUG.format(module=module, name=name)).splitlines()
    assert len(lines) <= 40
    starts = ["Violated: ", "    test_etcdctl compact ", "Expected: ", "Actual: "]
    assert all(any(line.startswith(each) for line in lines) for each in starts), lines
