"""A lab run's report: its HTML page, its full text and its summary."""

from collections.abc import Iterator

from miniet.common.units import utc
from miniet.report.document import Block, Command, Document, Facts, Heading, Paragraph
from miniet.report.html.page import Badge, Fold, Page
from miniet.report.palette import PARTS
from miniet.tools.lab.output.moments import Split, tracks_of
from miniet.tools.lab.output.stages import stage_sheets, table_sheet
from miniet.tools.lab.run import Run


def lab_page(run: Run, split: Split) -> Page:
    """Return a run's page: its question, answer, charts and a track per variant."""
    return Page(
        headline=run.question,
        status=Badge(f"Lab: {run.scenario}"),
        about=(run.target, utc(run.time_s)),
        summary=[Paragraph(text) for text in run.verdict[:1]],
        charts=run.charts,
        tracks=tracks_of(run, split),
        layers=PARTS.values(),
        folds=[fold for fold in _folds(run, split) if fold.blocks],
        details=[
            Heading("To reproduce"),
            Command(run.command),
            Paragraph(f"Machine: {run.machine}"),
        ],
    )


def _folds(run: Run, split: Split) -> Iterator[Fold]:
    yield Fold("Explanation", [*map(Paragraph, run.verdict[1:])])
    yield Fold("Results", [*map(table_sheet, run.tables)])
    for variant in run.variants:
        yield Fold(f"Measurements: {variant.name}", stage_sheets(variant, split))
    yield Fold("Not measured", [*map(Paragraph, run.not_shown)])


def run_page(run: Run, split: Split) -> Document:
    """Return the full report of a lab experiment, with its conclusion and tables."""
    return Document(f"{run.scenario}: {run.question}", tuple(_run(run, split)))


def _run(run: Run, split: Split) -> Iterator[Block]:
    yield Facts(
        [
            ("target", run.target),
            ("machine", run.machine),
            ("time", utc(run.time_s)),
        ]
    )
    if run.verdict:
        yield Heading("Verdict")
        yield from map(Paragraph, run.verdict)
    for variant in run.variants:
        yield Heading(variant.name)
        yield from stage_sheets(variant, split)
    if run.tables:
        yield Heading("Results")
        yield from map(table_sheet, run.tables)
    if run.not_shown:
        yield Heading("Not measured")
        yield from map(Paragraph, run.not_shown)
    yield Heading("To reproduce")
    yield Command(run.command)


def summary_page(run: Run) -> Document:
    """Return the short report of a lab experiment: its conclusion and first table."""
    answer, sources = run.verdict[0], run.verdict[-1]
    return Document(
        f"{run.scenario}: {run.question}",
        [Paragraph(answer), *map(table_sheet, run.tables[:1]), Paragraph(sources)],
    )
