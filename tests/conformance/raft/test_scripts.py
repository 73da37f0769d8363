"""miniet's raft prints the expected output of etcd-io/raft's test scripts.

miniet's raft writes no log, so the log lines in the expected output are not compared.

The scripts are not part of this repository. To run them, take commit cdfbeed3149e of
etcd-io/raft and copy `testdata`, `confchange/testdata` and `quorum/testdata` to
`interaction`, `confchange` and `quorum` in `../shared/conformance/raft`.
"""

import re
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import pytest

from tests.conformance.raft.configurations import Configurations
from tests.conformance.raft.interaction import Environment
from tests.conformance.raft.quorums import quorum
from tests.support.datadriven import Directive, read_script

SCRIPTS = Path(__file__).parents[3].parent / "shared" / "conformance" / "raft"

if not SCRIPTS.is_dir():
    pytest.skip(
        f"needs the testdata of github.com/etcd-io/raft in {SCRIPTS}",
        allow_module_level=True,
    )


# Scripts for modes of the library that etcd's server does not use, and miniet lacks.
OTHER_MODES = (
    "async_storage_writes",
    "confchange_disable_validation",
    "confchange_v1_remove_leader_stepdown",
    "confchange_v2_add_double",
    "confchange_v2_add_single_explicit",
    "confchange_v2_replace_leader",
    "forget_leader",
    "joint_",
)


def _expected(directive: Directive) -> str:
    text = re.sub(r"(?m)^ *(DEBUG|INFO|WARN|ERROR) .*\n", "", directive.expected)
    # For a change of one member, the two formats mean the same.
    return text.replace("EntryConfChangeV2", "EntryConfChange") or "ok\n"


def _run(path: Path, run: Callable[[Directive], str]) -> None:
    for directive in read_script(path):
        place = f"{path.name}:{directive.line} {directive.command}"
        assert f"{place}\n{run(directive)}" == f"{place}\n{_expected(directive)}"


def _scripts(folder: str) -> pytest.MarkDecorator:
    paths = sorted((SCRIPTS / folder).glob("*.txt"))
    paths = [path for path in paths if not path.name.startswith(OTHER_MODES)]
    return pytest.mark.parametrize("path", paths, ids=[path.stem for path in paths])


@_scripts("interaction")
def test_interaction_script_output_matches_etcd(path: Path) -> None:
    _run(path, Environment().run)


@_scripts("confchange")
def test_conf_change_script_output_matches_etcd(path: Path) -> None:
    _run(path, Configurations().run)


@_scripts("quorum")
def test_quorum_script_output_matches_etcd(path: Path) -> None:
    _run(path, quorum)


def test_scripts_match_their_recorded_checksums() -> None:
    """Golden output is worth nothing if someone adapts it."""
    lines = Path(__file__).with_name("SHA256SUMS").read_text().splitlines()
    sums = {name: digest for digest, name in map(str.split, lines)}
    found = {
        str(path.relative_to(SCRIPTS)): sha256(path.read_bytes()).hexdigest()
        for path in SCRIPTS.glob("*/*.txt")
    }
    assert found == sums
