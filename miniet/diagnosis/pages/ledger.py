"""Present the breakdown of a member's RSS, and its container's memory usage."""

from collections.abc import Iterator

from miniet.common.units import size
from miniet.diagnosis.doctor.container import Charge
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.doctor.thresholds import NOISE_BYTES
from miniet.diagnosis.evidence.model import Evidence
from miniet.memory.capture import Capture
from miniet.memory.parts import Part
from miniet.report.document import Bar, BarChart, Block, Paragraph
from miniet.report.palette import PARTS
from miniet.report.series import Share, Stack
from miniet.report.sheet import Column, Scale, Sheet


def stack_of(ledger: Ledger) -> Stack:
    """Return a ledger as the layers that charts draw."""
    return Stack(
        {PARTS[e.part]: Share(e.size_bytes, e.method, e.basis) for e in ledger.entries},
        is_resident=ledger.resident_bytes is not None,
        peak_bytes=ledger.peak_bytes,
        is_peak_measured=ledger.is_peak_measured,
        limit_bytes=ledger.limit_bytes,
    )


def split_capture(capture: Capture) -> Stack:
    """Split a capture's RSS into layers, without other evidence."""
    return stack_of(ledger_of(Evidence(capture=capture)))


def resident_sheet(ledger: Ledger) -> Sheet:
    """Return the parts that add up to RSS; the table is empty if RSS is unknown."""
    total = ledger.resident_bytes or 0
    scale = Scale.of([total])
    named = [entry for entry in ledger.entries if entry.part is not Part.UNEXPLAINED]
    rows = [
        (
            entry.part.label,
            scale.cell(entry.size_bytes),
            f"{entry.method}: {entry.basis}",
        )
        for entry in sorted(named, key=lambda entry: not entry.part.is_live)
    ]
    suspects = " or ".join(suspect.part.label for suspect in ledger.suspects)
    rest = scale.cell(ledger.size(Part.UNEXPLAINED))
    rows.append((Part.UNEXPLAINED.label, rest, suspects and f"possibly {suspects}"))
    peak = f"peak {scale.cell(ledger.peak_bytes)}" if ledger.is_peak_measured else ""
    return Sheet(
        title=f"Resident memory (RSS), {scale.unit}",
        columns=(
            Column(name="part", is_text=True),
            Column(name=scale.unit),
            Column(name="source", is_text=True),
        ),
        rows=[*rows, ("RSS", scale.cell(total), peak)] if total else [],
        has_total=True,
    )


def container_blocks(ledger: Ledger) -> Iterator[Block]:
    """Yield the container's usage by kind, and why it differs from RSS."""
    container = ledger.container
    if container is None:
        return
    usage, working_set = container.usage_bytes, container.working_set_bytes
    yield BarChart(
        f"Container usage {size(usage)}, working set {size(working_set)}",
        [
            Bar(
                charge.label,
                held,
                container.is_measured,
                "reclaimable" if charge.is_reclaimable else "unreclaimable",
            )
            for charge, held in container.charges.items()
        ],
    )
    text = (
        "The working set, which `kubectl top` shows, omits only the inactive cache. "
        f"{size(container.unreclaimable_bytes)} count towards an OOM kill."
    )
    difference = working_set - (ledger.resident_bytes or working_set)
    if difference > NOISE_BYTES:
        outside = [Charge.ACTIVE_CACHE, Charge.PINNED, Charge.KERNEL]
        most = max(outside, key=lambda charge: container.charges.get(charge, 0))
        text += (
            f" RSS is {size(difference)} lower, because it has only the pages that "
            f"etcd has mapped; most of the rest is {most.label}."
        )
    elif difference < -NOISE_BYTES:
        text += (
            f" RSS is {size(-difference)} higher, because it also has mapped pages "
            "that are inactive, or are charged to another cgroup."
        )
    yield Paragraph(text)
