"""The default examples are the same in every run, whichever tests ran before."""

import sys
from types import ModuleType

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
