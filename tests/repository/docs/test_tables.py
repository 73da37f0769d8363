"""Each row in the table of the article's claims leads to output that shows the claim.

The commands run as they are printed, at their full size.
"""

import re

import pytest

from miniet.tools.lab.errors import LabError
from miniet.tools.lab.scenarios import case_study
from tests.repository.docs.examples import ROOT
from tests.repository.docs.test_examples import run
from tests.support.preloading import can_preload

PAGE = (ROOT / "docs/etcd-memory.md").read_text("utf-8")
TABLE = PAGE.partition("| In etcd today |")[2].partition("\n\n")[0]
WHERE = dict(re.findall(r"(?m)^\| (.*?) \| (.*?) \|", TABLE))
CHECKS = {}


def claim(text):
    return lambda check: CHECKS.setdefault(text, check)


def rows(text):
    """Return the cells of a printed table, with numbers as floats."""
    body = text.partition("---\n")[2].partition("\n\n")[0]
    return [
        [
            float(cell.replace(",", "")) if re.fullmatch(r"[\d,.]+", cell) else cell
            for cell in re.split(r"  +", line)
        ]
        for line in body.splitlines()
        if "  " in line  # not the second line of a wrapped name
    ]


def named_rows(text):
    return {name: cells for name, *cells in rows(text)}


@claim("Overwriting one 1 MB key 1,000 times leaves 2 GB")
def two_gigabytes(text):
    log, backend, rss, etcd_rss = named_rows(text)["defragmented"]
    assert backend < 2
    assert rss > log == pytest.approx(1000, rel=0.01)
    assert etcd_rss == pytest.approx(2000, rel=0.2)


@claim("Entries pass through `unstable` to the WAL and `MemoryStorage`")
def unstable(text):
    states = re.findall(r"put bar  5 B  (.*)", text)
    assert states[:2] == ["unstable", "committed, not applied"]


@claim("A snapshot every 100,000 entries keeps the last 5,000")
def truncation(text):
    by_interval = {row[1]: row[3:5] for row in rows(text)}
    assert by_interval[100_000] == [pytest.approx(18_000, abs=10), "all"]
    assert by_interval[5_000] == [pytest.approx(10_000, abs=2), 5_000]


@claim("A follower further behind needs a snapshot")
def snapshot(text):
    assert {row[3] for row in rows(text)} == {"entries", "backend"}
    for _, missed, in_log, sent, sent_mib, _ in rows(text):
        assert (sent == "backend") == (missed > in_log)
        assert sent_mib > 0.9 * missed * 10 / 1024


@claim("A `keyIndex` grows with key length and revisions, until compaction")
def key_index(text):
    size = {(length, stage): measured for length, stage, measured, _ in rows(text)}
    short = size["16 B", "1 revision"]
    assert size["256 B", "1 revision"] - short == pytest.approx(240, rel=0.1)
    assert size["64 B", "100 revisions"] > size["64 B", "compacted"] + 99 * 16
    assert size["16 B", "compacted"] < short / 4


@claim("boltdb is mapped with `MAP_POPULATE`; only defragmentation shrinks it")
def backend(text):
    stages = named_rows(text)
    file, _, resident, _ = stages["restarted"]
    assert stages["compacted"][0] >= file
    assert stages["defragmented"][0] == pytest.approx(file / 2, rel=0.1)
    if can_preload():
        assert resident == pytest.approx(file, rel=0.05)


@claim("A connection costs 17 kB, a stream 18 kB, a watcher 350 B")
def watch_costs(text):
    _, measured, predicted, documented = zip(*rows(text), strict=True)
    assert min(measured) > 100
    assert predicted == pytest.approx((120_000, 28_000, 470), rel=0.1)
    assert documented == (17_000, 18_000, 350)


@claim("1,024 responses queue for a slow client")
def watch_queue(text):
    assert "each stream queues 1,024 responses (measured)" in " ".join(text.split())


@claim("A heap orders leases by expiry")
def lease_heap(text):
    steps = (re.findall(r"(\w+)  expires in (\d+) s", s) for s in text.split("\n\n"))
    granted, renewed, *_ = filter(None, steps)
    for heap in (granted, renewed):
        assert heap == sorted(heap, key=lambda lease: int(lease[1]))
    assert granted[0][0] != renewed[0][0]


@claim("Each concurrent range holds its whole response")
def ranges(text):
    steps = re.findall(r"([\d.]+) MiB\n  (\d) open call", text)
    assert {calls for _, calls in steps} == {"1", "2"}
    for mib, calls in steps:
        assert float(mib) * 2**20 == pytest.approx(int(calls) * 50 * 100_000, rel=0.05)


def test_every_claim_of_the_article_listed_in_the_docs_has_a_check():
    assert WHERE.keys() == CHECKS.keys()


def section(link):
    """Return the linked section of the manual; test_internals.py checks its output."""
    title, page = re.fullmatch(r"\[(.*)\]\((.*)#.*\)", link).groups()
    text = (ROOT / "docs" / page).read_text("utf-8")
    return text.partition(f"## {title}\n")[2].partition("\n## ")[0]


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("text", CHECKS, ids=lambda text: CHECKS[text].__name__)
def test_each_claim_of_the_article_is_supported_by_the_cited_command_or_section(
    text, tmp_path
):
    where = WHERE[text]
    if "case-study" in where:
        try:
            case_study.need(1).times(3).check()
        except LabError as error:
            pytest.skip(str(error))
    if where.startswith("["):
        CHECKS[text](section(where))
    else:
        CHECKS[text](run(where.strip("`").split(), tmp_path, timeout_s=None))
