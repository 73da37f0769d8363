"""The recipe and the properties in docs/compaction.md."""

import re
from operator import attrgetter

import pytest
from hypothesis import settings

from miniet.testing.known_issues import KNOWN_ISSUES
from miniet.testing.properties import Property
from tests.repository.docs.examples import ROOT, blocks
from tests.repository.docs.test_examples import run as run_command

PAGE = ROOT / "docs/compaction.md"
PROPERTY, RECIPE = (block.text for block in blocks(PAGE) if block.language == "python")
RELIST = "self.revision = 0  # list the keys again"
[BUG] = re.findall(r"`(self\.revision = error[^`]*)`", PAGE.read_text())
SKIPPING = RECIPE.replace(RELIST, BUG)


def run(source, etcd, **options):
    names = {"__name__": "recipe"}
    exec(source, names)
    names["settings"] = lambda **given: settings(**given | options)
    names["test_cache_survives_a_compaction"](etcd)


@pytest.mark.extended
def test_first_example_passes_and_its_buggy_variant_fails_as_documented(tmp_path):
    file = tmp_path / "test_records.py"
    command = ["python", "-m", "pytest", file.name]
    file.write_text(PROPERTY)
    assert "1 passed" in run_command(command, tmp_path)

    file.write_text(PROPERTY.replace("compact(revision)", "compact(revision - 1)"))
    printed = run_command(command, tmp_path, exit_code=1)
    for excerpt in blocks(PAGE)[1].text.split("[...]"):
        assert excerpt.strip() in printed


@pytest.mark.extended
def test_documented_test_passes_for_a_cache_that_relists_after_a_compaction(etcd):
    run(RECIPE, etcd, max_examples=5)


@pytest.mark.extended
def test_readme_property_test_passes():
    [law] = (b.text for b in blocks(ROOT / "README.md") if "check_history" in b.text)
    names = {"__name__": "readme"}
    exec(law.replace("deadline=None", "deadline=None, max_examples=10"), names)
    [test] = (names[name] for name in names if name.startswith("test_"))
    test()


@pytest.mark.slow
def test_recipe_propagates_the_exception_of_a_crashed_cache(etcd):
    with pytest.raises(ZeroDivisionError) as error:
        run(RECIPE.replace(RELIST, "1 / 0"), etcd)
    assert error.value.__notes__[0].startswith("The last steps:")


@pytest.mark.slow
def test_recipe_fails_for_a_cache_that_skips_compacted_revisions(etcd):
    with pytest.raises(AssertionError, match=r"(?s)in the cache, but .*Compact\("):
        run(SKIPPING, etcd)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("attempt", range(10))
def test_documented_test_fails_only_for_the_buggy_cache_on_random_requests(
    etcd, attempt
):
    options = {"derandomize": False, "database": None}
    run(RECIPE, etcd, **options)
    with pytest.raises(AssertionError):
        run(SKIPPING, etcd, **options)


def test_compaction_doc_lists_every_known_etcd_issue():
    rows = re.findall(r"(?m)^\| \[(\d+)\]", PAGE.read_text())
    assert rows == sorted(str(each.number) for each in KNOWN_ISSUES)


def test_compaction_doc_lists_every_checked_property():
    rows = re.findall(r"(?m)^\| `([a-z]+)` \| (.*) \|$", PAGE.read_text())
    assert rows == [(each.label, each.value) for each in Property]


def test_statistics_fields_named_in_the_compaction_doc_exist(etcd):
    fields = re.findall(r"`(\w+\.[\w.]+_(?:count|bytes))`", PAGE.read_text())
    assert "store.index_key_count" in fields
    assert min(attrgetter(*fields)(etcd.statistics())) >= 0
