"""Write a diagnosis as a document: the verdict, what to do, and what is not known.

The page fits a screen: it shows the first findings in full, the others as a line each.
"""

from collections.abc import Iterator, Sequence

from miniet.doctor.case import FLOOR_BYTES, Case, NotKnownError
from miniet.doctor.diagnosis import Diagnosis
from miniet.doctor.finding import Finding, Severity
from miniet.memory.capture import Capture, Source
from miniet.memory.components import Component
from miniet.predict.prediction import Prediction
from miniet.report.document import Block, Document, Heading, Paragraph
from miniet.report.steps import step_blocks
from miniet.units import size

WHOLE_COUNT = 3
"""Findings that the page shows in full."""
_MOST = 0.25
"""A structure with a smaller share of RSS does not explain it."""


def doctor_page(
    capture: Capture,
    diagnosis: Diagnosis,
    prediction: Prediction | None = None,
    *,
    where: str = "",
    needs: Sequence[Block] = (),
) -> Document:
    """Return a diagnosis as a page.

    Args:
        where: endpoint or path, as the user gave it.
        needs: blocks about the memory limit that the member needs.
    """
    findings = diagnosis.findings
    blocks: list[Block] = [Paragraph(verdict(capture, findings, prediction))]
    for number, finding in enumerate(findings[:WHOLE_COUNT], 1):
        blocks += _whole(number, finding)
    if rest := findings[WHOLE_COUNT:]:
        titles = (
            f"{number}. {finding.title}"
            for number, finding in enumerate(rest, WHOLE_COUNT + 1)
        )
        blocks.append(Heading("Also (all of it: --json)"))
        blocks += map(Paragraph, titles)
    blocks += needs
    if diagnosis.not_judged:
        subjects = ", ".join(dict(diagnosis.not_judged))
        blocks.append(
            Paragraph(
                f"Not judged, because figures are missing: {subjects} (--json names "
                "the figures)."
            )
        )
    return Document(_title(capture, where), blocks)


def verdict(
    capture: Capture, findings: Sequence[Finding], prediction: Prediction | None
) -> str:
    """Say in one or two sentences what is wrong, and what holds most memory."""
    first = findings[0] if findings else None
    parts = []
    if first is not None and first.severity < Severity.COSTS:
        parts.append(f"{first.title}.")
    if held := most_held(capture, prediction):
        parts.append(held)
    if not findings:
        parts.append("Nothing to change was found.")
    return " ".join(parts)


def most_held(capture: Capture, prediction: Prediction | None) -> str:
    """Name the component with the most memory, its size, and how the size is known."""
    case = Case(capture=capture, prediction=prediction)
    found = []
    for component in Component:
        try:
            held, basis = case.held(component)
        except NotKnownError:
            continue
        found.append((held, component, basis))
    if not found:
        return ""
    held, component, basis = max(found)
    process = capture.process
    if held <= FLOOR_BYTES:
        return f"No component holds more than {size(FLOOR_BYTES)}."
    if process and held < _MOST * process.resident_bytes:
        return (
            f"The largest structure is the {component.label}: {size(held)} ({basis}). "
            f"RSS is {size(process.resident_bytes)}: see what else is resident with "
            "`miniet memory`."
        )
    of = f" of {size(process.resident_bytes)} RSS" if process else ""
    return f"Most memory is held by the {component.label}: {size(held)}{of} ({basis})."


def _title(capture: Capture, where: str) -> str:
    what = {
        Source.SERVER: "",
        Source.DIRECTORY: "data directory, ",
        Source.SNAPSHOT: "snapshot, ",
    }[capture.source]
    return f"{what}{capture.product}{f', {where}' if where else ''}"


def _whole(number: int, finding: Finding) -> Iterator[Block]:
    yield Heading(f"{number}. {finding.title}")
    evidence = " ".join(finding.evidence)
    if finding.at_stake_bytes is not None:
        evidence += f" At stake: {size(finding.at_stake_bytes)} ({finding.basis})."
    if finding.estimated:
        evidence += f" Estimated from {'; '.join(finding.estimated)}."
    yield Paragraph(evidence)
    yield from step_blocks(finding.steps, finding.price)
