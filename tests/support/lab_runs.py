"""Experiments of the lab at a small scale, on miniet and on a real etcd."""

import re

import pytest

from miniet.lab import Options, Scenario, run_scenario, target_of
from miniet.lab.summary import summary_page
from miniet.report import data
from miniet.report.run import Run
from miniet.report.text import render, write
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary

MINIET = "embedded"
ETCD = etcd_binary() or ""
TARGETS = pytest.mark.parametrize(
    "target",
    [MINIET, pytest.param(ETCD, marks=[*NEEDS_ETCD, pytest.mark.slow], id="etcd")],
)


def run(scenario: Scenario, target: str, scale: float) -> Run:
    """Do an experiment; its report fits a terminal and survives being saved."""
    result = run_scenario(scenario, Options(target=target_of(target), scale=scale))
    assert max(map(len, render(result).splitlines())) <= 80
    assert_readable(result)
    for variant in result.variants:
        if prediction := variant.stages[-1].prediction:
            assert f"for etcd {prediction.profile}" in result.verdict[-1]
    assert data.from_json(data.to_json(result)) == result
    return result


def assert_readable(result):
    """The text has at most three sentences, one unsplit table and 30 lines."""
    text = write(summary_page(result))
    lines = text.splitlines()
    assert len(lines) <= 30, text
    assert max(map(len, lines)) <= 80, text
    assert len(re.findall(r"\.(?: |$)", result.verdict[0])) <= 3, text
    (rule,) = (n for n, line in enumerate(lines) if set(line) == {"-"})
    assert "measured" in lines[rule - 1].partition("predicted")[0], text
