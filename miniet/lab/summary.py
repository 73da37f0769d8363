"""The short form of a run's report, for the terminal."""

from miniet.lab.scenarios import case_study
from miniet.report.document import Document, Paragraph
from miniet.report.run import Run


def summary_page(run: Run) -> Document:
    """Return the conclusions without tables; the case study fits 80 x 24 characters."""
    if run.scenario == case_study.NAME:
        return case_study.summary(run.variants)
    return Document(f"{run.scenario}: {run.question}", [*map(Paragraph, run.verdict)])
