"""`make test` runs the linters beside pytest; here, scripts stand in for all three."""

import os
import shutil
import signal
import subprocess
from contextlib import suppress
from select import select

import pytest

from tests.repository.architecture.sources import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("make"), reason="needs make")


def start_make(directory, **scripts):
    for name in "ruff", "mypy", "python":
        (directory / name).write_text(f"#!/bin/sh\n{scripts.get(name, '')}\n")
        (directory / name).chmod(0o755)
    # A test run in the background passes an ignored SIGINT on to its children.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return subprocess.Popen(
            ["make", "test", f"BIN={directory}", "TESTABLE="],
            cwd=ROOT,
            env={"PATH": os.environ["PATH"]},
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        )
    finally:
        signal.signal(signal.SIGINT, previous)


@pytest.mark.parametrize("failing", ["nothing", "ruff", "mypy", "python"])
def test_make_test_reports_a_failure_of_any_tool(tmp_path, failing):
    with start_make(tmp_path, **{failing: "echo problem; exit 1"}) as make:
        output, _ = make.communicate()
    assert ("problem" in output) == bool(make.returncode) == (failing != "nothing")


def test_ctrl_c_terminates_the_linters(tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    mypy = f"exec sleep 600 >'{fifo}'"
    with start_make(tmp_path, mypy=mypy) as make, fifo.open() as held_by_mypy:
        try:
            os.killpg(make.pid, signal.SIGINT)
            assert select([held_by_mypy], [], [], 30)[0], "mypy is still running"
            assert make.wait() != 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGKILL)
