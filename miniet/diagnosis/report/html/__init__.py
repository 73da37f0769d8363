"""The HTML report of the commands `doctor`, `memory`, `lab run` and `view`.

    diagnosis, lab, memory ──► Page ──► writer ──► one file with data and scripts

Python writes all prose and computes all sizes. The scripts in `assets` draw the ledger
and the timeline from the JSON; they contain no model. Plotly draws the timeline and the
flame graphs. It interprets markup in labels, so it is never given a key or a name, and
`flame` escapes file names and source text.
"""

from miniet.diagnosis.report.document import Document
from miniet.diagnosis.report.html.lab import lab_page
from miniet.diagnosis.report.html.page import Page
from miniet.diagnosis.report.html.writer import write_page
from miniet.diagnosis.report.run import Run


def render(run: Run) -> str:
    """Return a lab run's report as a self-contained HTML file."""
    return write_page(lab_page(run))


def write(document: Document) -> str:
    """Return a document as a self-contained HTML file."""
    return write_page(Page(headline=document.title, details=document.blocks))
