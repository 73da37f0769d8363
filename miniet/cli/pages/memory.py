"""The report of `miniet memory` on one capture, as a document and as a page."""

from collections.abc import Iterator

from miniet.cli.pages.costs import component_sheet, process_of_go_sheet
from miniet.cli.pages.held import held_sheet
from miniet.common.units import counted, utc
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.pages.ledger import container_blocks, resident_sheet
from miniet.memory.capture import Capture, Source
from miniet.memory.predict.prediction import Prediction
from miniet.report.document import Block, Document, Facts, Paragraph
from miniet.report.html.flame import Flame
from miniet.report.html.flame_pages import flame_page
from miniet.report.html.page import Page
from miniet.report.labels import capture_label, field_label

_RUNNING = (
    "A member is running on these files, but this report shows its raft log and "
    "keyIndex after a restart. For their size now, pass its endpoint."
)


def capture_page(capture: Capture, prediction: Prediction, ledger: Ledger) -> Document:
    """Return a page about a capture: its counts, heap usage and process memory."""
    is_in_use = (
        capture.source is Source.DIRECTORY and capture.files and capture.files.is_in_use
    )
    blocks: list[Block] = [
        Facts(_about(capture)),
        *map(Paragraph, file_notes(capture)),
        *map(Paragraph, [_RUNNING] if is_in_use else []),
        held_sheet(capture),
        component_sheet(capture, prediction),
        *container_blocks(ledger),
        resident_sheet(ledger),
        process_of_go_sheet(capture, prediction),
        *map(Paragraph, _doubts(capture)),
    ]
    return Document(f"Memory of {capture_label(capture)}", blocks)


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


def _about(capture: Capture) -> list[tuple[str, str]]:
    rows = [("release", capture.profile), ("time", utc(capture.time_s))]
    if capture.flags:
        # Upper-case names, such as GOGC, are environment variables.
        flags = (
            f"{'' if name.isupper() else '--'}{name}={value}"
            for name, value in capture.flags.items()
        )
        rows.append(("flags", " ".join(flags)))
    return rows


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


def memory_page(capture: Capture, prediction: Prediction, ledger: Ledger) -> Page:
    """Return the report of a capture, with a flame graph if tracing was on."""
    traced, flames = capture.traced, []
    if traced is not None:
        flames.append(Flame("Allocated since tracing began", traced.lines))
    return flame_page(capture_page(capture, prediction, ledger), flames)
