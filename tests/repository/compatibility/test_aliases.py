"""A moved module's old path gives the same module, and emits no warning."""

import pickle
import pkgutil
import re
import subprocess
import sys
import zipfile
from importlib import import_module, resources, util
from unittest import mock

import pytest

import miniet
from miniet.compat.deprecated import ALIASES, released_path
from tests.repository.architecture.sources import ROOT

pytestmark = pytest.mark.filterwarnings("error")

OLD_IMPORTS = """
import miniet.doctor.limit, miniet.doctor.file_findings
from miniet import quantities, units
from miniet.cluster import member
from miniet.diagnosis.doctor import findings, limit
assert miniet.doctor.limit is limit
assert miniet.doctor.file_findings is findings.file
assert quantities is units is miniet.common.units
assert member.Member is miniet.Member
print(limit.__file__)
"""


def python(*arguments, cwd=ROOT):
    command = [sys.executable, "-W", "error", *arguments]
    return subprocess.check_output(command, cwd=cwd, text=True)


def modules_of(name):
    yield name
    directories = getattr(import_module(name), "__path__", [])
    for each in pkgutil.iter_modules(directories, f"{name}."):
        yield from modules_of(each.name)


@pytest.mark.parametrize("old", ALIASES)
def test_old_path_gives_the_same_module(old):
    assert import_module(old) is import_module(ALIASES[old])
    for new in modules_of(ALIASES[old]):
        module = import_module(released_path(new))
        assert module is sys.modules[new]
        assert module.__spec__.name == module.__name__ == new


def test_old_path_works_as_the_first_import():
    assert python("-c", OLD_IMPORTS).startswith(str(ROOT))


@pytest.mark.extended
def test_old_paths_work_in_a_zip_file(tmp_path):
    with zipfile.ZipFile(tmp_path / "lib.zip", "w") as archive:
        for path in ROOT.glob("miniet/**/*.py"):
            archive.write(path, path.relative_to(ROOT))
    script = f"import sys; sys.path.insert(0, 'lib.zip'){OLD_IMPORTS}"
    assert python("-c", script, cwd=tmp_path).startswith("lib.zip")


def test_missing_module_of_an_old_package_is_not_found():
    assert util.find_spec("miniet.doctor.unknown") is None
    with pytest.raises(ModuleNotFoundError, match=r"miniet\.doctor\.unknown"):
        import_module("miniet.doctor.unknown")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("miniet.evidence.collect", "miniet.diagnosis.evidence:collect"),
        ("miniet.node_limits.unsupported", "miniet.node.limits:unsupported"),
        ("miniet.node.preload", "miniet.node.toy_node:preload"),
        ("miniet.node.ELECTION_TIMEOUT_S", "miniet.node.toy_node:ELECTION_TIMEOUT_S"),
    ],
)
def test_mock_patch_via_old_path_patches_and_restores_the_new_module(old, new):
    original = pkgutil.resolve_name(new)
    with mock.patch(old, "patched"):
        assert pkgutil.resolve_name(new) == "patched"
    assert pkgutil.resolve_name(new) is pkgutil.resolve_name(old) is original


def test_old_pickles_load():
    assert pickle.loads(b"cminiet.inspection.model\nInspection\n.") is miniet.Inspection
    assert pickle.loads(b"cminiet.node\nToyNode\n.") is miniet.ToyNode


def test_package_data_is_found_by_the_old_path():
    page = resources.files("miniet.explore").joinpath("assets/explore.html")
    assert (
        pkgutil.get_data("miniet.explore", "assets/explore.html") == page.read_bytes()
    )


def test_toy_program_runs_by_its_old_path():
    old, new = (
        python("-m", m, "--help") for m in ("miniet.demo.toy_node", "miniet.node")
    )
    assert "etcdctl" in old
    assert old == new


def test_only_compatibility_code_uses_an_old_path():
    names = "|".join({old.split(".")[1] for old in ALIASES})
    old_path = re.compile(
        rf"\bminiet[./]({names})\b|from miniet import .*\b({names})\b"
    )
    found = [
        f"{path.relative_to(ROOT)}: {match[0]}"
        for folder in ("miniet", "tests", "benchmarks")
        for path in ROOT.glob(f"{folder}/**/*.py")
        if path.parent.name not in ("compat", "compatibility")
        for match in old_path.finditer(path.read_text("utf-8"))
    ]
    assert found == []
