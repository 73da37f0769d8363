"""The recipe and the properties in docs/compaction.md."""

import re

import pytest

from miniet.testing.properties import Property
from tests.docs.examples import ROOT, blocks

PAGE = ROOT / "docs/compaction.md"
[RECIPE] = (block.text for block in blocks(PAGE) if block.language == "python")
RELIST = "                self.load(client)\n"


def run(source, etcd_server):
    names = {"__name__": "recipe"}
    exec(source, names)
    names["test_cache_survives_a_compaction"](etcd_server)


@pytest.mark.extended
def test_cache_that_lists_again_passes(etcd_server):
    run(RECIPE, etcd_server)


@pytest.mark.extended
def test_cache_that_skips_the_compacted_revisions_fails(etcd_server):
    [bug] = re.findall(r"`(self\.revision = error[^`]*)`", PAGE.read_text())
    assert RECIPE.count(RELIST) == 1
    with pytest.raises(AssertionError) as failure:
        run(
            RECIPE.replace(RELIST, RELIST.replace("self.load(client)", bug)),
            etcd_server,
        )
    example = "\n".join(failure.value.__notes__)
    assert "Compact(" in example
    assert example.count("key=") <= 6


def test_page_states_every_property():
    rows = re.findall(r"(?m)^\| `([a-z]+)` \| (.*) \|$", PAGE.read_text())
    assert rows == [(each.label, each.value) for each in Property]
