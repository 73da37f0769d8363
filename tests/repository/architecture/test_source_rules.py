"""The source code keeps the rules of `rules.py`; a failure names file and line."""

import re
from collections.abc import Callable, Iterator

import pytest

from tests.repository.architecture import rules
from tests.repository.architecture.sources import ROOT, read_tree

RULES: list[Callable[[rules.Modules], Iterator[str]]] = [
    rules.foreign_imports,
    rules.upward_imports,
    rules.optional_imports,
    rules.upward_imports_inside,
    rules.imports_inside_server,
    rules.forbidden_libraries,
    rules.opened_files,
    rules.import_cycles,
    rules.prints,
    rules.patchable_calls,
    rules.unslotted_records,
    rules.long_functions,
    rules.waits_in_handlers,
]


@pytest.fixture(scope="module")
def modules() -> rules.Modules:
    """Parse the sources once, and free their large syntax trees after this module."""
    return read_tree()


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_source_code_satisfies_the_rule(
    rule: Callable[[rules.Modules], Iterator[str]], modules: rules.Modules
) -> None:
    breaches = list(rule(modules))
    if breaches:
        pytest.fail("\n".join(breaches), pytrace=False)


def test_every_package_is_in_the_allowed_imports_table(modules: rules.Modules) -> None:
    packages = {rules.row_of(name) for name in modules}
    assert packages - rules.COMMANDS - set(rules.MAY_IMPORT) == set()


def test_every_package_has_a_documented_layer() -> None:
    packages = {path.parent.name for path in ROOT.glob("miniet/*/__init__.py")}
    assert set(rules.documented_order()) == packages


def test_architecture_page_lists_every_package_directory() -> None:
    tree = (ROOT / "docs/architecture.md").read_text("utf-8").split("```")[1]
    folders = {path.parent.name for path in ROOT.glob("miniet/*/__init__.py")}
    folders |= {row.partition(".")[2] for row in rules.MAY_IMPORT if "." in row}
    assert set(re.findall(r"\b([a-z]+)/", tree)) == folders


def test_packages_and_modules_listed_for_compilation_exist() -> None:
    """A package that is named wrongly would be left interpreted without a word."""
    for package in rules.COMPILED_PACKAGES:
        assert (ROOT / "miniet" / package / "__init__.py").is_file(), package
    for module in rules.COMPILED_MODULES:
        assert (ROOT / module).is_file(), module
