"""Bar charts in text and HTML."""

from miniet.report import text
from miniet.report.document import Bar, BarChart, Document
from miniet.report.html.page import Page
from miniet.report.html.writer import write_page

BARS = [Bar("raft log", 3 << 20), Bar("<rest>", 1 << 20, False, "estimated")]
PAGE = Document("etcd", [BarChart("RSS", BARS)])


def test_text_bars_are_proportional_and_mark_estimates():
    assert text.write(PAGE).splitlines()[-2:] == [
        "  raft log    3.0 MiB  75% ##################",
        "  <rest>      1.0 MiB  25% ~~~~~~                   estimated",
    ]


def test_chart_ends_with_a_legend_if_an_estimated_bar_has_no_note():
    chart = BarChart("RSS", [BARS[0], Bar("rest", 1, False)])
    assert text.write(Document("etcd", [chart])).endswith("~ estimated)\n")


def test_html_bars_escape_their_labels():
    page = write_page(Page(headline=PAGE.title, details=PAGE.blocks))
    assert "&lt;rest&gt;" in page
    assert 'class="estimated" value="0.250"' in page
