"""The README's three uses, the screens and `miniet trace` import no diagnosis."""

import os
import re
import subprocess
import sys

import pytest

from tests.repository.docs.examples import ROOT, blocks

pytestmark = [pytest.mark.traced, pytest.mark.extended]

DIAGNOSIS = {"diagnosis", "tools.lab"}
# As `sitecustomize`, this also runs in a server's process. That one may be killed, so
# each import is recorded as it happens.
RECORDER = """
import atexit, os, sys

def record(*names):
    with open(f"{__file__}.{os.getpid()}.modules", "a") as file:
        print(*names, file=file)

sys.addaudithook(lambda event, details: event == "import" and record(details[0]))
atexit.register(lambda: record(*sys.modules))
"""
TRACED_BLOCK = """
with miniet.Server() as etcd, etcd.trace_memory() as trace:
    etcd.client().put("key", bytes(100_000))
print(trace, *trace.snapshots)
"""
TRACE = "-m miniet trace --listen-client-urls=http://127.0.0.1:0"


def loaded_packages(directory, arguments):
    (directory / "sitecustomize.py").write_text(RECORDER)
    subprocess.run(
        [sys.executable, *arguments.split()],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": f"{directory}{os.pathsep}{ROOT}"},
        check=True,
    )
    names = " ".join(path.read_text() for path in directory.glob("*.modules"))
    packages = set(re.findall(r"\bminiet\.(\w+)", names))
    packages |= set(re.findall(r"\bminiet\.(tools\.\w+)", names))
    assert "wire" in packages  # the server's process was recorded
    return packages


def test_readme_examples_import_no_diagnosis_package(tmp_path):
    uses = [b.text for b in blocks(ROOT / "README.md") if b.language == "python"]
    uses = [text for text in uses if "compare_memory" not in text]
    assert len(uses) == 3
    script = "\n".join([*uses, "tracemalloc.stop()", TRACED_BLOCK])
    script = script.replace("deadline=None", "deadline=None, max_examples=2")
    (tmp_path / "test_uses.py").write_text(script)
    loaded = loaded_packages(tmp_path, "-m pytest test_uses.py")
    assert loaded & {"diagnosis", "tools"} == set()


@pytest.mark.parametrize("command", ["-m miniet demo leases", f"{TRACE} -- true"])
def test_non_diagnostic_command_imports_no_diagnosis_package(tmp_path, command):
    assert loaded_packages(tmp_path, command) & DIAGNOSIS == set()
