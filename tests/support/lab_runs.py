"""Experiments of the lab at a small scale, on miniet and on a real etcd."""

import re

import pytest

from miniet.report.text import write
from miniet.tools.lab.output.page import summary_page
from miniet.tools.lab.run import FORMAT, Run
from miniet.tools.lab.runner import Options, Scenario, run_scenario
from miniet.tools.lab.target import target_of
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary
from tests.support.lab_pages import run_text

MINIET = "embedded"
ETCD = etcd_binary() or ""
TARGETS = pytest.mark.parametrize(
    "target",
    [MINIET, pytest.param(ETCD, marks=[*NEEDS_ETCD, pytest.mark.slow], id="etcd")],
)


def run(scenario: Scenario, target: str, scale: float) -> Run:
    """Run an experiment; check that it fits 80 columns and round-trips through JSON."""
    result = run_scenario(scenario, Options(target=target_of(target), scale=scale))
    assert max(map(len, run_text(result).splitlines())) <= 80
    assert_readable(result)
    for variant in result.variants:
        if prediction := variant.stages[-1].prediction:
            assert f"for etcd {prediction.profile}" in result.verdict[-1]
    assert FORMAT.from_json(Run, FORMAT.to_json(result)) == result
    return result


def assert_readable(result):
    """Check that the summary fits 30 lines of 80 columns and has exactly one table.

    The first paragraph of the verdict may have at most three sentences.
    """
    text = write(summary_page(result))
    lines = text.splitlines()
    assert len(lines) <= 30, text
    assert max(map(len, lines)) <= 80, text
    assert len(re.findall(r"\.(?: |$)", result.verdict[0])) <= 3, text
    (rule,) = (n for n, line in enumerate(lines) if set(line) == {"-"})
    assert "measured" in lines[rule - 1].partition("predicted")[0], text
