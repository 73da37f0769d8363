"""Programs that follow the last release's manual keep working.

`manual.tar.xz` holds that release's README and `docs/`. A name may go only if the
first column of a table in the changelog's newest section shows it.
"""

import os
import pkgutil
import re
import tarfile
from pathlib import Path

import pytest

import miniet.testing
from miniet.client import EtcdClient
from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.finding import Finding
from tests.repository.docs.cli import all_commands
from tests.repository.docs.examples import ROOT, blocks
from tests.repository.docs.test_examples import run
from tests.support.binaries import find_binary

with tarfile.open(Path(__file__).with_name("manual.tar.xz")) as archive:
    PAGES = {
        each.name: archive.extractfile(each).read().decode()
        for each in archive
        if each.isfile()
    }


def first_column(text):
    return "".join(re.findall(r"(?m)^\| .*? \|", text))


CHANGES = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
REMOVED = set(re.findall(r"`([^`]+)`", first_column(CHANGES)))


@pytest.mark.etcd
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", [p for p in PAGES if "```python" in PAGES[p]])
def test_examples_run(page, tmp_path, monkeypatch):
    etcd = find_binary("etcd", "3.6") or pytest.skip("no etcd 3.6")
    monkeypatch.setenv("PATH", str(Path(etcd).parent), prepend=os.pathsep)
    (file := tmp_path / "page.md").write_text(PAGES[page], "utf-8")
    examples = [each.text for each in blocks(file) if each.language == "python"]
    tests = [each for each in examples if "def test_" in each]
    session = "".join(each for each in examples if each not in tests)
    run(["python", "-W", "error", "-c", session], tmp_path)
    for number, text in enumerate(tests):
        (tmp_path / f"test_{number}.py").write_text(text, "utf-8")
    if tests:
        run(["python", "-m", "pytest", "-W", "error"], tmp_path)


def test_dotted_names_resolve():
    names = set(re.findall(r"(?<![\w/.-])miniet(?:\.\w+)+", "".join(PAGES.values())))
    assert "miniet.evidence.collect" in names
    for name in names - REMOVED:
        pkgutil.resolve_name(name)


def section(page, title):
    return PAGES[page].split(f"\n## {title}")[1].split("\n## ")[0]


@pytest.mark.parametrize(
    ("owner", "page", "title"),
    [
        (miniet, "api", "Exceptions"),
        (miniet.Server, "api", "`Server`"),
        (miniet.AsyncServer, "api", "`Server`"),
        (miniet.Cluster, "api", "`Cluster`"),
        (miniet.MemoryTrace, "api", "`MemoryTrace`"),
        (miniet.Capture, "api", "`Capture`"),
        (miniet.testing, "compaction", "Reference"),
        (EtcdClient, "testing", "The built-in client"),
    ],
)
def test_names_in_the_reference_tables_exist(owner, page, title):
    column = first_column(section(f"docs/{page}.md", title))
    names = set(re.findall(r"`(\w+)[`(]", column))
    assert names
    assert not names - REMOVED - members(owner)


def test_fields_of_a_diagnosis_exist():
    names = set(re.findall(r"`(\w+)[`(]", section("docs/api.md", "`diagnose`")))
    assert "at_stake_bytes" in names
    assert not names - REMOVED - members(miniet) - members(Diagnosis) - members(Finding)


def members(owner):
    classes = getattr(owner, "__mro__", ())
    assigned = (getattr(each, "__static_attributes__", ()) for each in classes)
    return set(dir(owner)).union(*assigned)


def test_commands_keep_their_flags():
    commands = dict(all_commands())
    sections = re.split(r"(?m)^#+ (miniet .*|.* options)$", PAGES["docs/cli.md"])
    for title, text in zip(sections[1::2], sections[2::2], strict=True):
        if title.startswith("miniet") and title.split()[1] not in REMOVED:
            shared = "".join(re.findall(r"(?m)^Shared options.*", text))
            flags = set(re.findall(r"--\w[\w-]*", first_column(text) + shared))
            known = {name for each in commands[title].params for name in each.opts}
            assert not flags - REMOVED - known, title
