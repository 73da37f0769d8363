"""Every `slow` test is run by a make target, and each longer check has a `--help`.

Collecting all tests takes half a minute, so this module searches their source instead.
A target must therefore run all the slow tests of a file, whatever their other markers.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from itertools import pairwise, product

import pytest

from tests.repository.architecture.sources import ROOT, makefiles, targets_in

SLOW_MARK = re.compile(r"\bmark\.slow\b|add_marker\(\s*.slow\b")
FILTERS = ("-k", "--deselect", "--ignore")

pytestmark = pytest.mark.skipif(not shutil.which("make"), reason="needs make")


def slow_files(root):
    """Return the test files that have the mark, or get it from a helper or conftest."""
    sources = {path: path.read_text("utf-8") for path in root.glob("tests/**/*.py")}
    marked = {
        p for p, text in sources.items() if "slow" in text and SLOW_MARK.search(text)
    }
    for helper in [path for path in marked if not path.match("test_*")]:
        if helper.name == "conftest.py":
            marked.update(helper.parent.rglob("*.py"))
        else:
            marked.update(path for path, text in sources.items() if helper.stem in text)
    return {path for path in marked if path.match("test_*")}


def pytest_commands(root):
    """Return the arguments of each pytest command in a dry run of all targets."""
    targets = [name for path in makefiles(root) for name in targets_in(path)]
    # An outer make would pass its variables, such as ARGS, in the environment.
    script = subprocess.check_output(
        ["make", "--dry-run", "--no-builtin-rules", "PYTHON=python", *targets],
        cwd=root,
        env={"PATH": os.environ["PATH"]},
        text=True,
    )
    return re.findall(r"python -m pytest ([^;|&\n]*)", script.replace("\\\n", " "))


def selects_all_slow_tests(expression):
    others = set(re.findall(r"\w+", expression)) - {"and", "or", "not", "slow"}
    return all(
        eval(expression, dict(zip(others, values, strict=True), slow=True))
        for values in product((False, True), repeat=len(others))
    )


def files_without_a_target(root):
    files = slow_files(root)
    for command in pytest_commands(root):
        words = shlex.split(command)
        # The last -m applies. The default comes from pyproject.toml.
        expression = dict(pairwise(words)).get("-m", "not slow")
        is_filtered = any(word.startswith(FILTERS) for word in words)
        if selects_all_slow_tests(expression) and not is_filtered:
            for path in (root / word for word in words if word.startswith("tests")):
                files -= {path, *path.rglob("*.py")}
    return sorted(path.relative_to(root).as_posix() for path in files)


def test_every_slow_test_has_a_target():
    assert files_without_a_target(ROOT) == []


@pytest.mark.parametrize("makefile", makefiles(ROOT), ids=lambda path: path.name)
def test_each_makefile_lists_its_own_targets(makefile):
    listed = re.findall(r"(?m)^#   make ([a-z-]+)", makefile.read_text("utf-8"))
    # `compiler` is only a prerequisite.
    assert set(listed) == set(targets_in(makefile)) - {"compiler"}


def test_make_without_a_target_runs_the_demo():
    script = subprocess.check_output(
        ["make", "--dry-run", "--old-file=.venv/.runnable"],
        cwd=ROOT,
        env={"PATH": os.environ["PATH"]},
        text=True,
    )
    assert script.split() == [".venv/bin/python", "-m", "miniet.cli.demo"]


@pytest.mark.extended
def test_long_running_checks_print_usage_for_help():
    targets = targets_in(ROOT / "tests/checks.mk")
    script = subprocess.check_output(
        ["make", "--dry-run", "--old-file=.venv/.installed", "ARGS=--help", *targets],
        cwd=ROOT,
        env={"PATH": os.environ["PATH"]},
        text=True,
    )
    lines = script.replace("\\\n", " ").splitlines()
    commands = [shlex.split(line) for line in lines if not line.startswith(":")]
    assert [each[-1] for each in commands] == ["--help"] * len(targets)
    for module in {each[2] for each in commands} - {"pytest"}:
        command = [sys.executable, "-m", module, "--help"]
        assert subprocess.check_output(command, cwd=ROOT).startswith(b"usage:")


@pytest.mark.parametrize(
    ("arguments", "is_run"),
    [
        ("-m slow tests/a", True),
        ("-m 'slow or etcd' \\\n\t$(wildcard tests/a/test_*.py)", True),
        ("tests/a", False),
        ("-m slow tests/b", False),
        ("-m 'slow and not etcd' tests/a", False),
        ("-m slow -k one tests/a", False),
        ("-m slow tests/a/test_it.py::test_one", False),
    ],
)
@pytest.mark.parametrize("marked", ["test_it.py", "conftest.py", "helper.py"])
def test_file_with_slow_tests_is_reported_unless_a_make_target_runs_all_of_it(
    tmp_path, marked, arguments, is_run
):
    (tmp_path / "Makefile").write_text(f"check:\n\t@python -m pytest {arguments}\n")
    directory = tmp_path / "tests/a"
    directory.mkdir(parents=True)
    (directory / "test_it.py").write_text("from tests.a.helper import CASE")
    mark = "slow"  # written apart, or this file would need a target
    (directory / marked).write_text(f"CASE = pytest.param(1, marks=pytest.mark.{mark})")
    assert files_without_a_target(tmp_path) == (
        [] if is_run else ["tests/a/test_it.py"]
    )
