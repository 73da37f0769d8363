"""Which of a module and what was compiled of it is loaded."""

import os
import py_compile
import shutil
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest

import miniet
from miniet.common.compiled import INTERPRETED_VARIABLE

COMPILED = f"common/protowire{EXTENSION_SUFFIXES[0]}"
IS_COMPILED = "from miniet.common.compiled import is_compiled; print(is_compiled())"
IMPORT = "import miniet.common.protowire; print(miniet.common.protowire.varint(300))"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """A directory in which miniet has sources alone."""
    package = Path(miniet.__file__).parent
    (tmp_path / "miniet/common").mkdir(parents=True)
    for source in (package / "common").glob("*.py"):
        shutil.copy(source, tmp_path / "miniet/common")
    shutil.copy(miniet.__file__, tmp_path / "miniet")
    return tmp_path


@pytest.fixture
def compiled(directory: Path) -> Path:
    """The same with one module compiled, to something that cannot be loaded."""
    (directory / "miniet" / COMPILED).write_bytes(b"not machine code")
    return directory


def run(directory: Path, code: str, **variables: str) -> tuple[int, str, str]:
    """Run code with the miniet of a directory; return exit code and what it said."""
    environment = {**os.environ, "PYTHONPATH": str(directory)}
    environment.pop(INTERPRETED_VARIABLE, None)
    ended = subprocess.run(
        [sys.executable, "-c", code],
        cwd=directory,
        env=environment | variables,
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    return ended.returncode, ended.stdout, ended.stderr


def test_source_only_install_is_not_reported_as_compiled(directory: Path) -> None:
    assert run(directory, IS_COMPILED) == (0, "False\n", "")


def test_compiled_module_is_loaded_instead_of_its_source(compiled: Path) -> None:
    assert run(compiled, IS_COMPILED) == (0, "True\n", "")
    code, _, said = run(compiled, IMPORT)
    assert code == 1
    assert "ImportError" in said
    assert COMPILED in said


def test_miniet_interpreted_env_var_forces_loading_the_python_sources(
    compiled: Path,
) -> None:
    variable = {INTERPRETED_VARIABLE: "1"}
    assert run(compiled, IS_COMPILED, **variable) == (0, "False\n", "")
    assert run(compiled, IMPORT, **variable) == (0, "b'\\xac\\x02'\n", "")


def test_empty_miniet_interpreted_env_var_is_ignored(compiled: Path) -> None:
    assert run(compiled, IS_COMPILED, **{INTERPRETED_VARIABLE: ""})[1] == "True\n"


RESTART = f"""
from miniet.common.compiled import restart_interpreted
print("start", flush=True)
restart_interpreted()
{IS_COMPILED}
"""


def test_compiled_program_restarts_once_in_interpreted_mode(compiled):
    assert run(compiled, RESTART) == (0, "start\nstart\nFalse\n", "")


def test_interpreted_program_does_not_restart(directory):
    assert run(directory, RESTART) == (0, "start\nFalse\n", "")


def test_pyc_file_without_its_source_is_not_treated_as_a_compiled_build(directory):
    source = directory / "miniet/common/protowire.py"
    py_compile.compile(source, source.with_suffix(".pyc"))
    source.unlink()
    assert run(directory, RESTART) == (0, "start\nFalse\n", "")


def test_compiled_program_without_sources_restarts_at_most_once(compiled):
    (compiled / "miniet/common/protowire.py").unlink()
    assert run(compiled, RESTART) == (0, "start\nstart\nTrue\n", "")
    assert run(compiled, RESTART, MINIET_INTERPRETED="1") == (0, "start\nTrue\n", "")


@pytest.mark.parametrize(("variable", "is_compiled"), [("", True), ("1", False)])
def test_clearing_the_importer_cache_keeps_the_selected_build(
    compiled, variable, is_compiled
):
    code = f"{IS_COMPILED}; import sys; sys.path_importer_cache.clear(); {IS_COMPILED}"
    result = run(compiled, code, MINIET_INTERPRETED=variable)
    assert result == (0, f"{is_compiled}\n" * 2, "")


def test_sources_are_selected_in_every_subpackage_without_an_import_hook(compiled):
    (package := compiled / "miniet/outer/inner").mkdir(parents=True)
    for module in ("../__init__", "__init__", "module"):
        (package / f"{module}.py").touch()
        (package / f"{module}{EXTENSION_SUFFIXES[0]}").write_bytes(b"not machine code")
    code = "import sys; hooks = sys.meta_path + sys.path_hooks\n"
    code += "import miniet.outer.inner.module\n"
    code += "assert hooks == sys.meta_path + sys.path_hooks"
    assert run(compiled, code, MINIET_INTERPRETED="1") == (0, "", "")


def test_reloading_miniet_keeps_the_sources_selected(compiled):
    (compiled / "miniet/module.py").touch()
    (compiled / f"miniet/module{EXTENSION_SUFFIXES[0]}").write_bytes(b"not code")
    code = "import importlib, miniet, sys; importlib.reload(miniet)\n"
    code += "sys.path_importer_cache.clear(); import miniet.module"
    assert run(compiled, code, MINIET_INTERPRETED="1") == (0, "", "")


def test_miniet_interpreted_env_var_works_in_a_zip_file(directory):
    archive = shutil.make_archive(directory / "lib", "zip", directory, "miniet")
    code = f"import sys; sys.path.insert(0, {archive!r}); {IMPORT}\n"
    code += "print(miniet.__file__)"
    status, printed, _ = run(directory, code, MINIET_INTERPRETED="1")
    assert status == 0
    assert archive in printed
