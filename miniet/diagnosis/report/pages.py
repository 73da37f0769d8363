"""Make documents from records: a run, a capture, or two captures compared."""

from collections.abc import Iterator
from datetime import UTC, datetime

from miniet.common.units import counted
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.report.costs import component_sheet, process_of_go_sheet
from miniet.diagnosis.report.document import (
    Block,
    Command,
    Document,
    Facts,
    Heading,
    Paragraph,
)
from miniet.diagnosis.report.growth import growth_sheets
from miniet.diagnosis.report.held import held_sheet
from miniet.diagnosis.report.labels import field_label
from miniet.diagnosis.report.process import container_blocks, resident_sheet
from miniet.diagnosis.report.run import Run
from miniet.diagnosis.report.stages import stage_sheets, table_sheet
from miniet.memory.capture import Capture
from miniet.memory.compare import compare
from miniet.memory.predict.prediction import Prediction


def run_page(run: Run) -> Document:
    """Return a run's report: the question, and the answer in words and tables."""
    return Document(f"{run.scenario}: {run.question}", tuple(_run(run)))


def capture_page(
    capture: Capture, prediction: Prediction | None = None, ledger: Ledger | None = None
) -> Document:
    """Return a page about a capture: its counts, heap usage and process memory.

    Args:
        ledger: the ledger of all the evidence; by default, built from the capture.
    """
    ledger = ledger or ledger_of(Evidence(capture=capture))
    blocks: list[Block] = [
        Facts(_about(capture)),
        *map(Paragraph, file_notes(capture)),
        held_sheet(capture),
        component_sheet(capture, prediction),
        *container_blocks(ledger),
        resident_sheet(ledger),
    ]
    if prediction:
        blocks.append(process_of_go_sheet(capture, prediction))
    blocks += map(Paragraph, _doubts(capture))
    return Document(f"Memory of {_titled(capture)}", blocks)


def growth_page(before: Capture, after: Capture) -> Document:
    """Return a page about what has changed from one capture to another."""
    growth = compare(before, after)
    blocks: list[Block] = [
        Facts(
            [
                ("from", f"{_titled(before)}, {moment(before.time_s)}"),
                ("to", f"{_titled(after)}, {moment(after.time_s)}"),
            ]
        ),
        *growth_sheets(before, after, growth),
        *(Paragraph(f"Note: {note}.") for note in growth.notes),
    ]
    if not (growth.counts or growth.process or growth.components):
        blocks.insert(1, Paragraph("Nothing has changed between the two captures."))
    return Document(f"Memory growth over {growth.seconds:,.1f} s", blocks)


def file_notes(capture: Capture) -> Iterator[str]:
    """Yield warnings about files that etcd cannot open or restore as they are."""
    if capture.files is None:
        return
    for damage in capture.files.damages:
        yield f"Damaged: {damage.path} at byte {damage.offset:,}, {damage.message}."
    if capture.files.damages:
        yield "These results cover only the readable data."
    elif capture.files.has_checksum is False:
        yield "This file has no checksum; restoring it requires --skip-hash-check."


def moment(time_s: float) -> str:
    """Return a time in UTC, to the second."""
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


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


def _about(capture: Capture) -> list[tuple[str, str]]:
    rows = [("release", capture.profile), ("time", moment(capture.time_s))]
    if capture.flags:
        # Upper-case names, such as GOGC, are environment variables.
        flags = (
            f"{'' if name.isupper() else '--'}{name}={value}"
            for name, value in capture.flags.items()
        )
        rows.append(("flags", " ".join(flags)))
    return rows


def _titled(capture: Capture) -> str:
    return f"{capture.product}{f', {capture.label}' if capture.label else ''}"


def _doubts(capture: Capture) -> Iterator[str]:
    """Yield notes on which values of a capture are estimated or unavailable."""
    by_basis: dict[str, list[str]] = {}
    for name, basis in capture.estimated.items():
        by_basis.setdefault(basis, []).append(field_label(name))
    for basis, names in by_basis.items():
        yield f"Estimated from {basis}: {', '.join(names)}."
    if capture.unseen:
        yield (
            f"This report assumes 0 for {counted(len(capture.unseen), 'metric')} that "
            "could not be read; see `unseen` in the --json output."
        )
    if capture.process is None and capture.files is None:
        yield "Process memory is unavailable. For a server on this host, pass --pid."
