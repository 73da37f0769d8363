"""Build the page of a lab run."""

from miniet.doctor.timeline import Point, Timeline
from miniet.report.document import Block, Heading, Paragraph
from miniet.report.html.page import Badge, Milestone, Page, Track
from miniet.report.pages import moment, run_details
from miniet.report.run import Run, Variant
from miniet.report.series import moments


def lab_page(run: Run) -> Page:
    """Return the question and its answer, a track for each variant, then the tables."""
    verdict = [Paragraph(text) for text in run.verdict]
    details: list[Block] = [Heading("Explanation"), *verdict[1:]] if verdict[1:] else []
    return Page(
        headline=run.question,
        status=Badge(f"Lab: {run.scenario}"),
        about=(run.target, moment(run.time_s)),
        summary=verdict[:1],
        tracks=[_track(variant) for variant in run.variants if moments(variant)],
        details=[*details, *run_details(run), Paragraph(f"Machine: {run.machine}")],
    )


def _track(variant: Variant) -> Track:
    found = moments(variant)
    points = [Point(each.time_s, each.ledger()) for each in found]
    milestones = {
        index: Milestone(each.stage, each.predicted)
        for index, each in enumerate(found)
        if each.stage
    }
    return Track(variant.name, Timeline(points=points), milestones)
