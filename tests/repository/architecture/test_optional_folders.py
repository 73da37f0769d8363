"""The three uses run on a copy of the package without the doctor and the tools."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.repository.docs.examples import ROOT, blocks
from tests.support.binaries import find_binary

pytestmark = [pytest.mark.traced, pytest.mark.extended]

MEASUREMENTS = """
import tracemalloc
import miniet

def test_trace_has_its_text_chart_and_page(tmp_path):
    tracemalloc.stop()
    with miniet.Server(process=True) as etcd, etcd.trace_memory() as trace:
        etcd.client().put("key", bytes(100_000))
        assert "key" in str(etcd.inspect("key"))
    assert "raft log" in str(trace)
    assert "data:image/png;base64," in trace._repr_html_()
    trace.save_report(tmp_path / "trace.html")
    assert "Memory trace" in (tmp_path / "trace.html").read_text()
"""
CLUSTER = """
import sys
import miniet

with miniet.Cluster(1, command=sys.argv[1]) as cluster:
    cluster.load({"a": "1", "b": "2"})
    capture = cluster.leader.capture()
print(capture.product.split()[0], capture.counts.key_count, bool(capture.go))
"""
LOADED = """
import sys
for name, module in [*sys.modules.items()]:
    if name.partition(".")[0] == "miniet":
        print("loaded", module.__file__)
"""
TRACE = "trace --listen-client-urls=http://127.0.0.1:0 --html=trace.html -- true"


def python_without(folders, directory, *arguments):
    """Run Python with a copy of miniet in which these folders cannot be imported."""
    copy = directory / "site" / "miniet"
    ignored = shutil.ignore_patterns(*folders)
    shutil.copytree(ROOT / "miniet", copy, ignore=ignored)
    for name in folders:
        # An editable installation would supply a folder that is merely missing.
        (copy / f"{name}.py").write_text(f"raise SystemExit('imported {name}')")
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(copy.parent)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_three_uses_need_no_optional_folder(tmp_path):
    uses = [b.text for b in blocks(ROOT / "README.md") if b.language == "python"]
    uses = [text for text in uses if "compare_memory" not in text]
    assert len(uses) == 3
    script = "\n".join([*uses, MEASUREMENTS])
    script = script.replace("deadline=None", "deadline=None, max_examples=2")
    (tmp_path / "test_uses.py").write_text(script)
    words = "-m", "pytest", "test_uses.py"
    assert "2 passed" in python_without(["diagnosis", "tools", "cli"], tmp_path, *words)


@pytest.mark.parametrize(
    ("use", "example"),
    [
        ("the toy node loads", "take_snapshot"),
        ("a property test", "check_history"),
        ("the embedded server", "miniet.Server"),
    ],
)
def test_readme_states_the_lines_that_each_use_loads(tmp_path, use, example):
    [text] = (b.text for b in blocks(ROOT / "README.md") if example in b.text)
    printed = python_without([], tmp_path, "-c", text + LOADED)
    files = re.findall(r"(?m)^loaded (.*)", printed)
    count = sum(Path(file).read_text("utf-8").count("\n") for file in files)
    stated = re.search(rf"{use} ([\d,]+\d)", (ROOT / "README.md").read_text("utf-8"))
    assert count == pytest.approx(int(stated[1].replace(",", "")), rel=0.1)


@pytest.mark.etcd
def test_capture_of_a_real_etcd_needs_no_optional_folder(tmp_path):
    words = "-c", CLUSTER, find_binary("etcd", "3.6") or pytest.skip("no etcd 3.6")
    output = python_without(["diagnosis", "tools", "cli"], tmp_path, *words)
    assert output == "etcd 2 True\n"


@pytest.mark.parametrize(
    ("command", "folders"),
    [
        (TRACE, ["diagnosis", "tools"]),
        ("check compaction --help", ["diagnosis", "tools"]),
        ("cluster --help", ["diagnosis", "tools"]),
        ("inspect --help", ["diagnosis", "tools"]),
        ("explore --help", ["diagnosis"]),
        ("demo --scale=0.02 --html=demo.html", ["diagnosis"]),
    ],
)
def test_command_that_diagnoses_nothing_needs_no_doctor(tmp_path, command, folders):
    python_without(folders, tmp_path, "-m", "miniet", *command.split())
