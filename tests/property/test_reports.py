"""How a failure of a test in `compaction/` reads."""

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


@pytest.mark.extended
@pytest.mark.parametrize(
    ("module", "name"),
    [
        pytest.param(
            "test_histories",
            "test_engine_keeps_every_property",
            marks=pytest.mark.patching,
        ),
        ("test_retained", "test_retained_records_and_counts_are_those_of_the_model"),
        ("test_interleaving", "test_any_interleaving_matches_the_model"),
    ],
)
def test_failure_is_a_counterexample_of_at_most_40_lines(pytester, module, name):
    pytester.makeconftest("from tests.property.conftest import pytest_pyfunc_call")
    source = WITH_A_BUG.format(module=module, name=name)
    pytester.makepyfile(**{"compaction/test_bug": source})
    [failure] = pytester.inline_run("-x", "-p", "no:cacheprovider").getfailures()
    lines = failure.longreprtext.splitlines()
    assert len(lines) <= 40
    starts = ["Violated: ", "    test_etcdctl compact ", "Expected: ", "Actual: "]
    assert all(any(line.startswith(each) for line in lines) for each in starts), lines
