"""The default examples are the same in every run, whichever tests ran before."""

import os
import shutil
import subprocess
import sys
from types import ModuleType

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st


def test_examples_do_not_depend_on_the_imported_modules(tmp_path, monkeypatch):
    def examples():
        drawn = []

        @settings(derandomize=True, max_examples=300)
        @given(st.binary())
        def draw(example):
            drawn.append(example)

        draw()
        return drawn

    before = examples()
    path, late = tmp_path / "late.py", ModuleType("late")
    path.write_text(repr([b"literal %d" % number for number in range(300)]))
    late.__file__ = str(path)
    monkeypatch.setitem(sys.modules, "late", late)
    assert examples() == before


DRAWING = """
from hypothesis import given, strategies as st

@given(st.integers())
def test_draw(number):
    print("drawn", number)
"""


@pytest.mark.extended
def test_seed_selects_the_examples_and_profile_sets_the_example_count(
    tmp_path, pytestconfig
):
    def examples(*options):
        command = [sys.executable, "-m", "pytest", "-qs", "-Werror", *options, path]
        output = subprocess.check_output(command, text=True, cwd=tmp_path, env=env)
        return [line for line in output.splitlines() if line.startswith("drawn")]

    env = os.environ | {"PYTHONPATH": str(pytestconfig.rootpath)}
    path = tmp_path / "test_draw.py"
    path.write_text(DRAWING)
    shutil.copy(pytestconfig.rootpath / "tests/conftest.py", tmp_path)
    first = examples("--hypothesis-seed=0")
    assert first == examples("--hypothesis-seed=0") != examples("--hypothesis-seed=1")
    more = examples("--hypothesis-seed=0", "--hypothesis-profile=thorough")
    assert len(more) == 20 * len(first)
