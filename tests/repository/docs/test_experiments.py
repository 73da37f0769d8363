"""The session in docs/experiments.md prints what it shows."""

import re
import tracemalloc

import pytest

from tests.repository.docs.examples import ROOT, Block, blocks
from tests.repository.docs.test_examples import (
    assert_same_sizes,
    assert_shows,
    run,
    words,
)
from tests.support.binaries import find_binary

*SESSION, COMPARISON = (
    block
    for block in blocks(ROOT / "docs/experiments.md")
    if block.language == "python"
)
CONSUMER = Block("python", (ROOT / "tests/repository/docs/consumer.py").read_text(), "")
(IN_README,) = (b for b in blocks(ROOT / "README.md") if "compare_memory" in b.text)


def with_etcd(script):
    binary = find_binary("etcd", "3.6") or pytest.skip("no etcd 3.6")
    return script.replace('"etcd"', repr(str(binary)))


@pytest.mark.traced
def test_example_session_prints_the_documented_output(tmp_path):
    script = "print('---')\n".join(block.text for block in SESSION)
    outputs = run(["python", "-W", "error", "-c", script], tmp_path).split("---\n")
    for block, printed in zip(SESSION, outputs, strict=True):
        if "print(node.memory())" in block.text:
            assert words(block.output).startswith(
                words(printed)
            )  # macOS has a row less
            assert_same_sizes(printed, block.output)
        else:
            assert printed == block.output
    assert tracemalloc.Snapshot.load(tmp_path / "after.snapshot").traces


@pytest.mark.extended
def test_state_machine_passes_in_another_project(tmp_path):
    machine = ROOT / "tests/property/compaction/test_state_machine.py"
    (tmp_path / "test_compaction.py").write_text(machine.read_text("utf-8"))
    assert "1 passed" in run(["python", "-m", "pytest", "test_compaction.py"], tmp_path)


@pytest.mark.etcd
@pytest.mark.traced
@pytest.mark.parametrize("block", [COMPARISON, CONSUMER], ids=["sizes", "consumer"])
def test_comparison_example_prints_the_documented_output(block, tmp_path):
    script = with_etcd(block.text)
    assert run(["python", "-W", "error", "-c", script], tmp_path) == block.output


@pytest.mark.etcd
@pytest.mark.traced
def test_comparison_in_the_readme_prints_the_documented_rows(tmp_path):
    script = with_etcd(IN_README.text.replace("range(1000)", "range(20)"))
    printed = run(["python", "-W", "error", "-c", script], tmp_path)
    assert_shows(printed, IN_README.output)
    assert max(map(len, printed.splitlines())) <= 80


@pytest.mark.traced
def test_comparison_in_the_readme_also_runs_without_etcd(tmp_path):
    script = IN_README.text.replace("range(1000)", "range(20)").replace(', "etcd"', "")
    printed = run(["python", "-W", "error", "-c", script], tmp_path)
    assert re.search(r"measured\n  raft log +20.0 +20.0 +20.0\n", printed)
