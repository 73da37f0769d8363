"""Build the page of a lab run."""

from collections.abc import Iterator

from miniet.diagnosis.doctor.timeline import Point, Timeline
from miniet.report.document import Block, Command, Document, Facts, Heading, Paragraph
from miniet.report.html.page import Badge, Fold, Milestone, Page, Track
from miniet.report.labels import moment
from miniet.tools.lab.output.moments import moments
from miniet.tools.lab.output.stages import stage_sheets, table_sheet
from miniet.tools.lab.run import Run, Variant


def lab_page(run: Run) -> Page:
    """Return a run's page: its question, answer, charts and a track per variant."""
    return Page(
        headline=run.question,
        status=Badge(f"Lab: {run.scenario}"),
        about=(run.target, moment(run.time_s)),
        summary=[Paragraph(text) for text in run.verdict[:1]],
        charts=run.charts,
        tracks=[_track(variant) for variant in run.variants if moments(variant)],
        folds=[fold for fold in _folds(run) if fold.blocks],
        details=[
            Heading("To reproduce"),
            Command(run.command),
            Paragraph(f"Machine: {run.machine}"),
        ],
    )


def _folds(run: Run) -> Iterator[Fold]:
    yield Fold("Explanation", [*map(Paragraph, run.verdict[1:])])
    yield Fold("Results", [*map(table_sheet, run.tables)])
    for variant in run.variants:
        yield Fold(f"Measurements: {variant.name}", stage_sheets(variant))
    yield Fold("Not measured", [*map(Paragraph, run.not_shown)])


def _track(variant: Variant) -> Track:
    found = moments(variant)
    points = [Point(each.time_s, each.ledger()) for each in found]
    milestones = {
        index: Milestone(each.stage, each.predicted, each.inspection)
        for index, each in enumerate(found)
        if each.stage
    }
    return Track(
        variant.name,
        Timeline(points=points),
        milestones,
        idle=points[0].ledger,
        peaks={index for index, each in enumerate(found) if each.is_peak},
    )


def run_page(run: Run) -> Document:
    """Return a run's report: the question, and the answer in words and tables."""
    return Document(f"{run.scenario}: {run.question}", tuple(_run(run)))


def _run(run: Run) -> Iterator[Block]:
    yield Facts(
        [
            ("target", run.target),
            ("machine", run.machine),
            ("time", moment(run.time_s)),
        ]
    )
    if run.verdict:
        yield Heading("Verdict")
        yield from map(Paragraph, run.verdict)
    yield from run_details(run)


def run_details(run: Run) -> Iterator[Block]:
    """Yield a run's tables, what it omits, and the command that repeats it."""
    for variant in run.variants:
        yield Heading(variant.name)
        yield from stage_sheets(variant)
    if run.tables:
        yield Heading("Results")
        yield from map(table_sheet, run.tables)
    if run.not_shown:
        yield Heading("Not measured")
        yield from map(Paragraph, run.not_shown)
    yield Heading("To reproduce")
    yield Command(run.command)


def summary_page(run: Run) -> Document:
    """Return the question, the answer and the first table, with its sources."""
    answer, sources = run.verdict[0], run.verdict[-1]
    return Document(
        f"{run.scenario}: {run.question}",
        [Paragraph(answer), *map(table_sheet, run.tables[:1]), Paragraph(sources)],
    )
