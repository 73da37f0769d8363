"""A compiled miniet does not trace its memory, and says how it would."""

import subprocess
import sys
from pathlib import Path

import pytest

from miniet.client import ClientError
from miniet.probe.capture import read_capture, set_tracing
from tests.support.served import Served
from tests.support.trace_command import trace_command

pytestmark = pytest.mark.compiled

REASON = (
    "memory tracing does not work in compiled code; "
    "restart miniet with MINIET_INTERPRETED=1"
)


def test_compiled_build_rejects_the_memory_trace_flag(tmp_path: Path) -> None:
    said = Served(tmp_path / "data", "--memory-trace").refused()
    assert said.splitlines()[-1].endswith(REASON)


def test_compiled_build_rejects_set_tracing(tmp_path: Path) -> None:
    with Served(tmp_path / "data") as served:
        with pytest.raises(ClientError, match=REASON) as refused:
            set_tracing(served.endpoint, on=True)
        assert refused.value.code == "FAILED_PRECONDITION"
        assert read_capture(served.endpoint).traced is None


@pytest.mark.usefixtures("interpreted")
def test_interpreted_build_can_toggle_tracing(tmp_path: Path) -> None:
    with Served(tmp_path / "data", "--memory-trace") as served:
        assert read_capture(served.endpoint).traced is not None
        set_tracing(served.endpoint, on=False)
        assert read_capture(served.endpoint).traced is None
        set_tracing(served.endpoint, on=True)
        assert read_capture(served.endpoint).traced is not None


def test_miniet_started_by_the_trace_command_still_uses_its_compiled_build():
    miniet = [sys.executable, "-m", "miniet"]
    trace = [*trace_command(), "--listen-client-urls=http://127.0.0.1:0"]
    printed = subprocess.check_output([*trace, "--", *miniet, "--version"], text=True)
    assert "(compiled)" in printed
    assert "Python heap" in printed


def test_compiled_server_stops_cleanly_if_warnings_are_errors():
    program = "import miniet\nwith miniet.Server(): pass"
    ran = subprocess.run(
        [sys.executable, "-W", "error", "-c", program], capture_output=True, text=True
    )
    assert (ran.returncode, ran.stderr) == (0, "")
