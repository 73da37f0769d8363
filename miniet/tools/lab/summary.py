"""The short form of a run's report, for the terminal."""

from miniet.diagnosis.report.document import Document, Paragraph
from miniet.diagnosis.report.run import Run
from miniet.diagnosis.report.stages import table_sheet


def summary_page(run: Run) -> Document:
    """Return the question, the answer and the first table, with its sources."""
    answer, sources = run.verdict[0], run.verdict[-1]
    return Document(
        f"{run.scenario}: {run.question}",
        [Paragraph(answer), *map(table_sheet, run.tables[:1]), Paragraph(sources)],
    )
