"""The tour in docs/internals.md prints what it shows."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import miniet
from tests.repository.docs.examples import ROOT, blocks, commands
from tests.support.binaries import find_binary
from tests.support.served import wait_until

BLOCKS = blocks(ROOT / "docs/internals.md")
SIZE = r"[\d.]+ [KM]?i?B"
VARYING = [
    rf" +{SIZE} +{SIZE}$",  # the estimates in a heading
    rf"(?<=free), {SIZE} resident in miniet",
    r"[\d.]+ KiB(?= in use| free)",
    r"(?<=^miniet )\S+",
]


def steady(text):
    """Drop what depends on the machine, the release or the model's calibration."""
    return re.sub("(?m)" + "|".join(VARYING), "", text)


@pytest.mark.extended
def test_example_session_prints_the_documented_output(capsys):
    def wait_for_commit():
        inspect = session["etcd"].inspect
        wait_until(lambda: not inspect().backend.uncommitted_count, "the commit")

    session = {"wait_for_commit": wait_for_commit}
    try:
        for block in (each for each in BLOCKS if each.language == "python"):
            exec(block.text.replace("time.sleep(0.2)", "wait_for_commit()"), session)
            assert steady(capsys.readouterr().out) == steady(block.output)
    finally:
        session["etcd"].stop()


def test_readme_line_count_matches_the_five_linked_source_files():
    readme = (ROOT / "README.md").read_text("utf-8")
    files = re.findall(r"\[\w+\.py\]\((miniet/\S+\.py)\)", readme)
    stated = re.search(r"five files, about ([\d,]+) lines", readme)[1]
    count = sum((ROOT / file).read_text("utf-8").count("\n") for file in files)
    assert len(files) == 5
    assert count == pytest.approx(int(stated.replace(",", "")), rel=0.1)


@pytest.mark.etcd
@pytest.mark.skipif(find_binary("etcdctl", "3.6") is None, reason="no etcdctl 3.6")
def test_case_study_commands_print_the_documented_output():
    (console,) = (each for each in BLOCKS if each.language == "console")
    *writes, inspect = commands(console)
    programs = [Path(find_binary("etcdctl", "3.6")).parent, Path(sys.executable).parent]
    with miniet.Cluster(3) as cluster:
        environment = {
            "PATH": os.pathsep.join([*map(str, programs), os.defpath]),
            "ETCDCTL_ENDPOINTS": ",".join(cluster.endpoints),
            "ETCDCTL_COMMAND_TIMEOUT": "60s",
        }

        def shows(command):
            printed = subprocess.check_output(
                command.line, shell=True, env=environment, text=True
            )
            # Elections add entries to the log.
            text, shown = (re.sub(r"5,0\d\d", "", t) for t in (printed, command.output))
            return all(excerpt in text for excerpt in shown.split("[...]\n"))

        for command in writes:
            assert shows(command)
        wait_until(lambda: shows(inspect), "the compaction on the first member")
