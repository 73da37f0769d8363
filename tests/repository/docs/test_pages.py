"""Links resolve, and the manual names what the code has."""

import re

import pytest

import miniet
from miniet.common.units import parse_size
from miniet.tools.lab.scenarios import SCENARIOS
from tests.repository.architecture.sources import makefiles, targets_in
from tests.repository.docs.cli import all_commands
from tests.repository.docs.examples import ROOT

MANUAL = sorted(ROOT.glob("docs/*.md"))
PAGES = [
    *sorted(ROOT.glob("*.md")),
    *MANUAL,
    *sorted(ROOT.glob("tests/**/README.md")),
    *sorted(ROOT.glob("benchmarks/**/README.md")),
]
each_page = pytest.mark.parametrize(
    "page", PAGES, ids=lambda page: str(page.relative_to(ROOT))
)


def read(page):
    return (ROOT / page).read_text("utf-8")


def prose(page):
    return re.sub(r"(?ms)^```.*?^```$", "", read(page))


def links(page):
    return re.findall(r"\]\((?!https?:)([^)\s]+)\)", prose(page))


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", h.lower()).replace(" ", "-") for h in headings}


@each_page
def test_links_resolve(page):
    for link in links(page):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


@each_page
def test_commands_and_flags_exist(page):
    known = dict(all_commands())
    known["miniet memory"] = known["miniet memory show"]
    text = read(page).replace("\\\n", "")
    shell = "\n".join(re.findall(r"(?ms)^```(?:sh|console)\n(.*?)^```$", text))
    code = "\n".join([shell, *re.findall(r"`([^`]*)`", prose(page))])
    for line in re.findall(r"(?m)^(?:\$ )?(miniet [a-z][^#|\n]*)", code):
        words = line.split()
        command = known.get(" ".join(words[:3])) or known.get(" ".join(words[:2]))
        assert command, line
        served = known["miniet serve"].params if command.name == "trace" else []
        flags = {name for param in command.params + served for name in param.opts}
        used = {word.partition("=")[0] for word in words if word.startswith("--")}
        assert used <= flags | {"--", "--help", "--version"}, line
    for target in re.findall(r"(?m)^make ([\w-]+)", code):
        assert any(target in targets_in(path) for path in makefiles(ROOT)), target
    for path in re.findall(r"(?<![\w/])(?:tests|benchmarks)/[\w/]+\.py", code):
        assert (ROOT / path).exists()


def test_readme_links_to_every_page():
    assert {f"docs/{page.name}" for page in MANUAL} <= set(links("README.md"))


def test_readme_repeats_the_headline_results_of_the_manual():
    readme = read("README.md")
    manual = read("docs/performance.md")
    speed = r"[\d.]+ to [\d.]+ times etcd's speed"
    assert set() < set(re.findall(speed, readme)) == set(re.findall(speed, manual))

    def sizes(page):
        rows = (re.findall(r"\| ([\d.]+ [KM]iB)", row) for row in page.splitlines())
        return [[*map(parse_size, row)] for row in rows if len(row) > 1]

    section = read("benchmarks/README.md").partition("## The toy node and etcd")[2]
    measured = sizes(section.partition("##")[0])
    heap_errors = (abs(row[1] / row[2] - 1) for row in measured if len(row) == 3)
    stated = int(re.search(r"heap within (\d+)%", readme)[1])
    assert stated - 5 < 100 * max(heap_errors) <= stated


def test_headline_speed_range_matches_the_table_min_and_max():
    manual = read("docs/performance.md").partition("## How fast")[2].partition("##")[0]
    rows = re.findall(r"(?m)\| ([\d.]+) \| ([\d.]+) \|$", manual)
    interpreted, compiled = zip(*rows, strict=True)
    for ratios in (interpreted, compiled):
        assert f"{min(ratios, key=float)} to {max(ratios, key=float)} times" in manual


def test_experiments_in_the_manual_exist():
    named = re.findall(r"`miniet lab run ([\w-]+)", read("docs/etcd-memory.md"))
    assert set() < set(named) <= set(SCENARIOS)


def test_api_page_mentions_every_public_name():
    classes = (miniet.Server, miniet.Cluster, miniet.Capture)
    members = {name for cls in classes for name in dir(cls) if name[0] != "_"}
    named = set(re.findall(r"`(\w+)", read("docs/api.md")))
    assert members.union(miniet.__all__) - named == set()
