"""Each screen of `miniet demo STRUCTURE` shows what its steps claim."""

import re
from itertools import pairwise

import pytest
from click.testing import CliRunner

from miniet.cli import demo, lab
from miniet.common.units import parse_size
from miniet.tools.demo.screens import SCREENS
from miniet.tools.lab.errors import LabError
from tests.repository.docs.examples import ROOT
from tests.repository.docs.test_examples import DEMO

# For each step: whether the size rises, stays or falls, and a pattern of the contents.
STEPS = {
    "raft-log": [
        ("+", "put key +97.7 KiB"),
        ("=", "delete key"),
        ("=", "entries 1 to.*compact revision"),
        ("-", r"entries 1\d\d to"),
    ],
    "key-index": [
        ("+", r"\[2]"),
        ("+", r"\[2 3 4]"),
        ("+", r"\[2 3 4 5\(tombstone\)] \[]"),
        ("=", r"\(tombstone\)] \[6]"),
        ("-", r"1 key.*/k/000  \[6]"),
    ],
    "backend": [
        ("+", "50 records"),
        ("=", r"free(, [45]\.\d MiB resident)?\n"),
        ("=", "51 records.*tombstone"),
        ("=", "1 record;.*MiB free"),
        ("-", "KiB free"),
    ],
    "leases": [
        ("+", "01  expires in 30.*02  expires in 35"),
        ("=", "02  expires in 25.*01  expires in 30"),
        ("=", "03  revoked"),
        ("-", "^  0 leases$"),
    ],
    "watchers": [
        ("+", "synced  0 of 128"),
        ("+", r"synced  4\d of 128"),
        ("+", "victim  128 of 128"),
        ("=", "victim"),
        ("-", "synced"),
        ("-", "no watchers"),
    ],
    "range": [
        ("+", "1 open call"),
        ("+", "1 open call"),
        ("+", "2 open calls"),
        ("=", "2 open calls"),
        ("-", "0 open calls, 0 B"),
    ],
}


def direction(before, after):
    if after == pytest.approx(before, rel=0.05):
        return "="
    return "+" if after > before else "-"


def test_readme_lists_the_demo_command_for_every_data_structure():
    readme = (ROOT / "README.md").read_text("utf-8")
    assert re.findall(r"`miniet demo (.+?)`", readme) == [*SCREENS]


@pytest.mark.parametrize(
    ("name", "structure"),
    [
        ("raftLog", "raft log"),
        ("treeIndex", "keyIndex"),
        ("tree-index", "keyIndex"),
        ("expensive-range", "range"),
        ("boltdb", "backend"),
        ("watcher", "watchers"),
        ("expensive-request", "range"),
    ],
)
def test_demo_accepts_etcds_own_name_for_a_data_structure(name, structure, monkeypatch):
    monkeypatch.setattr(demo.screens, "draw", lambda screen: screen.name)
    assert CliRunner().invoke(demo.command, [name]).output == f"{structure}\n"


@pytest.mark.parametrize(
    ("name", "experiment"),
    [
        ("key-index", "tree-index"),
        ("range", "expensive-range"),
        ("boltdb", "backend"),
        ("leases", "leases"),
    ],
)
def test_lab_run_accepts_the_same_structure_names_as_the_demo(
    name, experiment, monkeypatch, tmp_path
):
    def refuse(scenario, options):
        raise LabError(f"chose {scenario.NAME}")

    monkeypatch.setattr(lab, "run_scenario", refuse)
    result = CliRunner().invoke(lab.command, ["run", name, f"--out={tmp_path}"])
    assert f"chose {experiment}" in result.output


@pytest.mark.extended
@pytest.mark.parametrize("name", SCREENS)
def test_demo_output_fits_the_terminal_and_quotes_the_line_that_allocates(name):
    done = CliRunner().invoke(demo.command, [name])
    assert done.exit_code == 0, done.output
    lines = done.stdout.splitlines()
    assert len(lines) <= 38  # leaves room for the command and the next prompt
    assert max(map(len, lines)) < 80

    steps = re.findall(r"(?m)^\w.*  (-?[\d.]+ \w*B)\n((?:  .*\n)+)", done.stdout)
    sizes = [parse_size(size) for size, _ in steps]
    changes = [direction(*pair) for pair in pairwise([0, *sizes])]
    assert changes == [change for change, _ in STEPS[name]], done.stdout
    for (_, contents), (_, pattern) in zip(steps, STEPS[name], strict=True):
        assert re.search(pattern, contents, re.DOTALL), contents

    overview = re.search(rf"  {SCREENS[name].name} .*?\+([\d,]+)", DEMO.output)[1]
    assert pytest.approx(1024 * int(overview.replace(",", "")), rel=0.15) in sizes

    assert (ROOT / lines[-1].removeprefix("Read: ")).is_file()
    if name == "backend":
        assert "tracemalloc cannot see" in " ".join(lines)
    else:
        size, file, number = re.search(r": (.*) at (\S+):(\d+)", lines[-3]).groups()
        source = (ROOT / file).read_text("utf-8").splitlines()[int(number) - 1]
        assert lines[-2].strip() == source.strip()
        assert parse_size(size) > max(sizes) / 5
