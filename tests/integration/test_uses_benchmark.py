"""Runs a few rows of `benchmarks/uses.py` at a tiny size, to keep it working."""

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "benchmarks/uses.py"
ROWS = [
    "ToyNode: put and get",
    "AsyncServer: load, dump, delete, compact",
    "`trace_memory`: many puts",
    "`miniet doctor`: miniet directory",
]


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="the script reads /proc")
def test_selected_rows_are_measured_at_two_sizes():
    command = [sys.executable, SCRIPT, "--size=2", *ROWS]
    lines = subprocess.check_output(command, text=True).splitlines()
    heading, _, *rows = (line[2:-2].split(" | ") for line in lines)
    table = {row[0]: dict(zip(heading, row, strict=True)) for row in rows}
    assert list(table) == ROWS
    for row in table.values():
        assert row["Size"].startswith("2 → 20 ")
        assert all(float(time.split()[0]) > 0 for time in row["CPU time"].split("→"))
    assert table[ROWS[2]]["Alternative"].startswith("tracemalloc: ")
