"""etcdctl cannot tell miniet from a real etcd: the same commands, the same words.

The scripts hold what real etcds made etcdctl say, so the default run starts no etcd. It
runs the scripts for the default release; `-m slow` runs the others, and asks real etcds
again.
"""

import difflib
from collections.abc import Sequence
from pathlib import Path

import pytest

from miniet.releases import DEFAULT_RELEASE
from tests.conformance.etcdctl.script import SCRIPTS, Script, Step, releases_of
from tests.conformance.etcdctl.servers import Server, server_for
from tests.conformance.etcdctl.session import run_steps
from tests.support.binaries import find_binary

PATHS = sorted(SCRIPTS.rglob("*.txt"))


def name_of(path: Path) -> str:
    return path.relative_to(SCRIPTS).as_posix().removesuffix(".txt")


def scripts(*, slow: bool) -> pytest.MarkDecorator:
    """Run a test with every script; `slow`: only with `-m slow`."""
    params = []
    for path in PATHS:
        server, client = releases_of(path)
        marks = [
            pytest.mark.etcd,
            pytest.mark.skipif(
                find_binary("etcdctl", client) is None, reason=f"no etcdctl {client}"
            ),
        ]
        if slow or server != DEFAULT_RELEASE:
            marks.append(pytest.mark.slow)
        params.append(pytest.param(path, id=name_of(path), marks=marks))
    return pytest.mark.parametrize("path", params)


def run_script(path: Path, server: Server, directory: Path) -> list[Step]:
    """Run a script on a fresh server; return its steps with the output they had."""
    etcdctl = find_binary("etcdctl", releases_of(path)[1])
    assert etcdctl is not None
    script = Script.read(path)
    with server(directory / "data", script.flags) as running:
        return run_steps(script.steps, etcdctl, running, directory / "etcdctl")


def differences(wanted: Sequence[Step], got: Sequence[Step]) -> str:
    """Show what is different, with the commands around it."""
    one, other = (
        [line for step in steps for line in step.lines()] for steps in (wanted, got)
    )
    return "\n".join(difflib.unified_diff(one, other, "wanted", "got", lineterm=""))


@pytest.mark.parametrize("path", PATHS, ids=name_of)
def test_line_counts_that_scripts_wait_for_match_their_recorded_output(
    path: Path,
) -> None:
    for step in Script.read(path).steps:
        if step.sign == "." and step.text:
            assert int(step.text) == len(step.output), step.command


@scripts(slow=False)
def test_etcdctl_output_against_miniet_matches_the_etcd_recording(
    path: Path, tmp_path: Path
) -> None:
    got = run_script(path, server_for(path), tmp_path)
    wanted = Script.read(path).steps
    difference = differences(wanted, got)
    assert not difference, difference


@scripts(slow=True)
def test_recorded_output_matches_a_real_etcd(path: Path, tmp_path: Path) -> None:
    etcd = find_binary("etcd", releases_of(path)[0])
    assert etcd is not None
    answers = run_script(path, server_for(path, etcd), tmp_path)
    difference = differences(Script.read(path).steps, answers)
    assert not difference, difference
