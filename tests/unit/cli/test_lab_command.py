"""`miniet lab run`: what it says of a mistake, before anything is started."""

import os
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main


def lab(out: Path, *words: str) -> Result:
    return CliRunner().invoke(
        main, ["lab", "run", "write-path", f"--out={out}", *words]
    )


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--scale=0"], "--scale must be greater than 0, not 0"),
        (["--idle=-1"], "--idle must be 0 or more, not -60 s"),
        (["--idle=nan"], "--idle must be 0 or more, not nan s"),
        (["--scale=1e9"], "the experiment needs "),
        (["--emulate=3.4.9", f"--target={sys.executable}"], "--emulate requires"),
        (["--pid=1"], "--pid requires"),
        (["--target=/no/such/program"], "/no/such/program is not executable"),
        (["--target=http://[", "--yes"], "is not an endpoint"),
        (["--out=/dev/null/none"], "/dev/null/none"),
    ],
)
def test_usage_error_is_reported_in_one_line(
    words: list[str], said: str, tmp_path: Path
) -> None:
    result = lab(tmp_path / "out", *words)
    assert result.exit_code == 2
    assert said in result.stderr
    # What the lab was doing may come before it.
    *_, line = result.stderr.splitlines()
    assert line.startswith("miniet: ")


def test_unwritable_output_directory_is_rejected_before_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Root may write anywhere, so permissions alone would not show it.
    monkeypatch.setattr("os.access", lambda path, mode: mode != os.W_OK)
    result = lab(tmp_path)
    assert result.exit_code == 2
    assert "is not writable" in result.stderr
