"""What `--target` says, and what each kind of target refuses."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from miniet.tools.lab.errors import LabError
from miniet.tools.lab.target import (
    Binary,
    Embedded,
    Running,
    RunningServer,
    Setup,
    target_of,
)

FLAG = Setup("flag", ("--snapshot-count=5",))
EMULATING = Setup("emulating", emulate="3.6")


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("embedded", Embedded),
        (sys.executable, Binary),
        ("localhost:2379", Running),
        ("http://localhost:2379", Running),
        ("http://localhost:2379/", Running),
    ],
)
def test_target_kind_is_detected_from_the_argument(text: str, kind: type) -> None:
    assert isinstance(target_of(text), kind)


def test_missing_executable_is_rejected() -> None:
    with pytest.raises(LabError, match="is not executable"):
        target_of("/nowhere/etcd")


@pytest.mark.parametrize("text", ["embedded", sys.executable])
def test_pid_option_requires_a_running_server_target(text: str) -> None:
    with pytest.raises(LabError, match="--pid"):
        target_of(text, pid=1)


def test_running_server_target_rejects_flags() -> None:
    running = target_of("localhost:1")
    assert not running.is_own
    assert running.refusal(Setup("plain")) == ""
    assert "cannot be set on a running server" in running.refusal(FLAG)
    assert running.refusal(EMULATING)


def test_etcd_binary_as_the_target_accepts_flags_but_not_the_emulate_option() -> None:
    binary = target_of(sys.executable)
    assert binary.refusal(FLAG) == ""
    assert "only to miniet" in binary.refusal(EMULATING)


def test_running_server_target_cannot_be_restarted() -> None:
    with pytest.raises(LabError, match="cannot restart"):
        RunningServer("localhost:1", None).restart()


@pytest.fixture
def program(tmp_path: Path) -> Callable[[str], Binary]:
    def make(version: str) -> Binary:
        path = tmp_path / f"etcd-{version}"
        path.write_text(f"#!/bin/sh\necho etcd Version: {version}\n")
        path.chmod(0o755)
        return Binary(str(path))

    return make


@pytest.mark.parametrize(
    ("version", "flag"),
    [
        ("3.5.33", "--experimental-snapshot-catchup-entries=9"),
        ("3.6.14", "--snapshot-catchup-entries=9"),
        ("3.7.1", "--snapshot-catchup-entries=9"),
    ],
)
def test_binary_target_uses_the_flag_name_of_its_release(
    program: Callable[[str], Binary], version: str, flag: str
) -> None:
    """3.7 does not start with the old name, 3.5 not with the new one."""
    setup = Setup("few", ("--snapshot-catchup-entries=9",))
    binary = program(version)
    assert binary.refusal(setup) == ""
    assert binary.own_flags(setup) == [flag]


def test_target_rejects_a_flag_that_its_etcd_release_lacks(
    program: Callable[[str], Binary],
) -> None:
    setup = Setup("few", ("--snapshot-catchup-entries=9",))
    assert "3.4.23 has no --snapshot-c" in program("3.4.23").refusal(setup)
