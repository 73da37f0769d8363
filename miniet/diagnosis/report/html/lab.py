"""Build the page of a lab run."""

from collections.abc import Iterator

from miniet.diagnosis.doctor.timeline import Point, Timeline
from miniet.diagnosis.report.document import Command, Heading, Paragraph
from miniet.diagnosis.report.html.page import Badge, Fold, Milestone, Page, Track
from miniet.diagnosis.report.pages import moment
from miniet.diagnosis.report.run import Run, Variant
from miniet.diagnosis.report.series import moments
from miniet.diagnosis.report.stages import stage_sheets, table_sheet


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
