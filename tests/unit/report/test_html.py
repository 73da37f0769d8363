from html.parser import HTMLParser

import pytest

from miniet.memory.parts import Part
from miniet.report.document import Block, Command, Facts, Heading, Paragraph
from miniet.report.html.page import Page
from miniet.report.html.writer import write_page
from miniet.report.palette import COLOURS
from miniet.report.sheet import Column, Sheet
from tests.support.lab_pages import run_html
from tests.support.report_records import real_run, run

VOID = {"meta", "link", "input"}


class Strict(HTMLParser):
    """Notes tags that are not closed in their order, and all attributes."""

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []
        self.tags: list[str] = []
        self.attributes: list[tuple[str, str | None]] = []
        self.text = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.attributes += attrs
        if tag not in VOID:
            self.open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.attributes += attrs

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        self.text += data


def parse(page: str) -> Strict:
    parser = Strict()
    parser.feed(page)
    parser.close()
    assert parser.open == []
    return parser


@pytest.fixture(scope="module")
def page() -> str:
    return run_html(run())


def test_page_is_well_formed(page: str) -> None:
    assert {"h1", "table", "pre"} <= set(parse(page).tags)


def test_rendering_is_deterministic(page: str) -> None:
    assert run_html(run()) == page


def test_report_of_an_experiment_on_real_etcd_shows_the_etcd_version() -> None:
    assert "etcd 3.4.23" in parse(run_html(real_run())).text


def test_page_references_no_external_resources(page):
    links = {value for name, value in parse(page).attributes if name in ("src", "href")}
    assert links == {"data:,"}
    assert "default-src 'none'" in page


def test_page_without_a_timeline_omits_the_charting_library():
    assert len(write_page(Page(headline="etcd"))) < 50_000


def test_every_memory_category_has_its_own_colour():
    assert len({COLOURS[part] for part in Part}) == len(Part)


def test_every_text_is_escaped() -> None:
    wild = "<b>&\"'"
    sheet = Sheet(
        title=wild,
        columns=[Column(name=wild, group=wild, is_text=True), Column(name=wild)],
        rows=[[wild, wild]],
        note=wild,
    )
    blocks: list[Block] = [
        Heading(wild),
        Paragraph(wild),
        Facts([(wild, wild)]),
        Command(wild),
    ]
    parsed = parse(write_page(Page(headline=wild, details=[*blocks, sheet])))
    assert "b" not in parsed.tags
    assert parsed.text.count(wild) == 14
