"""The table cannot rot, and the runner tells a caught mutation from one that is not."""

import ast
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from tests.repository.mutations import compaction, runner
from tests.repository.mutations.generic import draw, find_all
from tests.repository.mutations.mutation import ROOT, Mutation
from tests.repository.mutations.runner import (
    Job,
    Outcome,
    Runner,
    Verdict,
    jobs_of,
    read_verdict,
)
from tests.repository.mutations.stale import report, stale_entries
from tests.repository.mutations.table import MUTATIONS


def test_every_mutation_applies_to_the_source() -> None:
    if entries := stale_entries([*MUTATIONS, *compaction.ETCD_BUGS]):
        pytest.fail(report(entries), pytrace=False)


def test_every_mutation_that_no_longer_applies_is_reported_with_its_line(
    tmp_path: Path,
) -> None:
    olds = {"valid": "a = 1", "renamed": "total = a", "twice": " = ", "syntax": "= 1"}
    (tmp_path / "tests/repository/mutations").mkdir(parents=True)
    (tmp_path / "tests/repository/mutations/t.py").write_text(
        "\n".join(map(repr, olds))
    )
    (tmp_path / "a.py").write_text("a = 1\ntotals = a\n")
    mutations = [
        Mutation(name=name, breaks="", file="a.py", old=old, new="pass", tests=())
        for name, old in olds.items()
    ]
    renamed, twice, syntax = stale_entries(mutations, tmp_path)
    assert renamed.startswith(
        "tests/repository/mutations/t.py:2: renamed: `old` is not in a.py"
    )
    assert renamed.endswith("closest: 'totals = a' (a.py:2)")
    assert twice.startswith(
        "tests/repository/mutations/t.py:3: twice: `old` occurs 2 times"
    )
    assert syntax.startswith(
        "tests/repository/mutations/t.py:4: syntax: `new` causes a syntax"
    )


def test_names_are_unique_and_begin_with_their_package() -> None:
    names = [mutation.name for mutation in MUTATIONS]
    assert len(names) == len(set(names)) >= 40
    assert all(m.name.startswith(m.package + "/") for m in MUTATIONS)


def test_every_core_package_has_a_mutation() -> None:
    packages = {mutation.package for mutation in MUTATIONS}
    core = {"raft", "mvcc", "lease", "watch", "auth", "wal", "backend", "engine"}
    assert packages >= core


@pytest.mark.extended
def test_same_seed_generates_the_same_mutations() -> None:
    drawn = draw(20, seed=1)
    assert drawn == draw(20, seed=1)
    for mutation in drawn:
        text = (ROOT / mutation.file).read_text()
        ast.parse(mutation.mutated(text), mutation.file)
        assert mutation.mutated(text) != text


@pytest.mark.extended
def test_compaction_mutants_still_apply_to_the_source() -> None:
    mutations = compaction.mutations()
    if entries := compaction.stale_names(mutations):
        pytest.fail(report(entries), pytrace=False)
    assert len(mutations) > 100


def test_generated_mutations_include_every_kind_of_code_change() -> None:
    kinds = {"flip", "negate", "off by one", "drop", "swap"}
    assert {place.kind for place in find_all()} == kinds


@pytest.mark.parametrize(
    ("code", "said", "verdict"),
    [
        (0, "1 passed", Verdict.SURVIVED),
        (1, "FAILED tests/a.py::test_b - assert 0", Verdict.CAUGHT),
        (1, "ERROR tests/a.py::test_b - OSError", Verdict.CAUGHT),
        (-11, "", Verdict.CAUGHT),
        (2, "ERROR tests/a.py - ImportError", Verdict.BROKEN),
        (4, "ERROR: file or directory not found", Verdict.BROKEN),
        (5, "no tests ran", Verdict.BROKEN),
        (70, "", Verdict.BROKEN),
    ],
)
def test_mutation_counts_as_caught_only_if_a_test_fails(
    code: int, said: str, verdict: Verdict
) -> None:
    assert read_verdict(code, said)[0] is verdict


def _run(
    directory: Path, tree: Path, mutations: Sequence[Mutation], endless: Mutation
) -> list[Outcome]:
    copies = Runner(directory / "copies", tree)
    hung = Job(endless.name, endless.tests, endless)
    return [
        *copies.run(jobs_of(mutations), 1),
        *copies.run([hung], 1, seconds_max=1.5),
    ]


@pytest.mark.extended
def test_runner_reports_a_verdict_for_each_mutation(tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    (tree / "miniet").mkdir(parents=True)
    (tree / "tests").mkdir()
    (tree / "miniet" / "__init__.py").write_text("")
    (tree / "miniet" / "pytest_plugin.py").write_text("")  # the installed entry point
    (tree / "tests" / "__init__.py").write_text("")
    source = "def double(x):\n    while x < 0:\n        x += 1\n    return x + x\n"
    (tree / "miniet" / "sums.py").write_text(source)
    (tree / "tests" / "test_sums.py").write_text(
        "from miniet.sums import double\n\n\n"
        "def test_double():\n    assert double(-3) == double(0) == 0\n"
        "    assert double(4) == 8\n"
    )

    def mutation(name: str, old: str, new: str) -> Mutation:
        return Mutation(
            name=name,
            breaks="",
            file="miniet/sums.py",
            old=old,
            new=new,
            tests=("tests/test_sums.py",),
        )

    mutations = [
        mutation("caught", "x + x", "x + 1"),
        mutation("survived", "x + x", "2 * x"),
        mutation("broken", "def double", "def twice"),
    ]
    endless = mutation("hung", "x += 1", "x += 0")
    # In a process of its own: this one may have threads, which do not like a fork.
    with ProcessPoolExecutor(1, mp_context=get_context("spawn")) as pool:
        outcomes = pool.submit(_run, tmp_path, tree, mutations, endless).result()
    found = {o.job.name: (o.verdict, o.noticed_by.partition(" ")[0]) for o in outcomes}
    assert found["tests/test_sums.py"][0] is Verdict.SURVIVED
    assert found["caught"] == (Verdict.CAUGHT, "tests/test_sums.py::test_double")
    assert found["survived"][0] is Verdict.SURVIVED
    assert found["hung"][0] is Verdict.HUNG
    assert found["broken"][0] is Verdict.BROKEN
    assert [o.is_good for o in outcomes] == [True, True, False, False, True]
    assert (tree / "miniet" / "sums.py").read_text() == source


BUSY_TESTS = """
import time
import pytest

@pytest.mark.parametrize("number", range(5))
def test_short(number):
    end = time.process_time() + 0.5
    while time.process_time() < end:
        pass

def test_endless():
    while True:
        pass
"""


def _run_with_one_cpu_second(directory, tree):
    runner._CPU_SECONDS_MAX = 1
    jobs = [Job(name, (f"test_busy.py::test_{name}",)) for name in ("short", "endless")]
    return [each.verdict for each in Runner(directory, tree).run(jobs, 1)]


@pytest.mark.extended
def test_cpu_limit_applies_to_each_test_not_to_the_run(tmp_path):
    tree = tmp_path / "tree"
    tree.mkdir()
    (tree / "test_busy.py").write_text(BUSY_TESTS)
    with ProcessPoolExecutor(1, get_context("spawn")) as pool:
        verdicts = pool.submit(_run_with_one_cpu_second, tmp_path, tree).result()
    assert verdicts == [Verdict.SURVIVED, Verdict.CAUGHT]
