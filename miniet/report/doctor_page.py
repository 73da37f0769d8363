"""Present a diagnosis: the verdict, the ledger, the findings and the memory limit."""

from collections.abc import Iterator, Sequence

from miniet.doctor.diagnosis import Diagnosis
from miniet.doctor.finding import Confidence, Finding, Severity
from miniet.doctor.ledger import Ledger, ledger_of
from miniet.doctor.limit import limit_text
from miniet.doctor.parts import Method, Part
from miniet.doctor.thresholds import NOISE_BYTES
from miniet.evidence.model import Evidence
from miniet.memory.capture import Capture, Source
from miniet.predict.limit import Term
from miniet.predict.prediction import Prediction
from miniet.report.document import Bar, BarChart, Block, Document, Heading, Paragraph
from miniet.report.limit import (
    largest_term,
    limit_verdict,
    missing_terms,
    releases_sheet,
    terms_sheet,
)
from miniet.report.process import container_blocks
from miniet.report.steps import step_blocks
from miniet.units import rough_size, size

WHOLE_COUNT = 3
"""Findings that the page shows in full; the others get one line each."""
_SMALL_SHARE = 0.01
"""Smaller parts of the ledger share one bar."""
_MOSTLY_MAPPED = (
    "Most of RSS is the database file in the page cache. The kernel reclaims that "
    "under pressure, so it does not cause an OOM kill."
)
_FULL_LOG = "The worst case assumes that writes like the recent ones fill the raft log."
_FULL_LOG_OF_MEAN = (
    "The worst case assumes a full raft log of entries of the present mean size, and "
    "is too low if large writes continue."
)
_NO_BYTE_LIMIT = (
    "etcd has no --max-raft-log-bytes, so its raft log would outgrow this server's."
)
_FILLED_LOG = (
    "The table assumes that entries like the present ones fill the raft log up to the "
    "snapshot count."
)
_NO_GROWTH = (
    "This is a minimum for the present data and clients. If you set a limit, add room "
    "for their growth to it and to any GOMEMLIMIT."
)
_VERDICTS = {
    Confidence.CERTAIN: "{}.",
    Confidence.LIKELY: "{} (likely).",
    Confidence.POSSIBLE: "{}; more evidence is needed to confirm it.",
}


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
        prediction: ignored; the ledger has replaced it.
        where: the sources, as the user gave them.
        needs: blocks to show instead of those about the memory limit.
    """
    blocks: list[Block] = [Paragraph(verdict(capture, diagnosis.findings))]
    if diagnosis.timeline.summary:
        blocks.append(Paragraph(diagnosis.timeline.summary))
    ledger = diagnosis.ledger
    blocks += container_blocks(ledger)
    if ledger.entries:
        blocks.append(ledger_chart(ledger))
    is_pinned = any(Term.PINNED in limit.terms for limit in diagnosis.limits)
    if 2 * ledger.size(Part.MAPPED_FILE) > ledger.total_bytes and not is_pinned:
        blocks.append(Paragraph(_MOSTLY_MAPPED))
    others = []
    for number, finding in enumerate(folded(diagnosis.findings), 1):
        title = f"{number}. {finding.title}"
        if finding.confidence is not Confidence.CERTAIN:
            title += f" ({finding.confidence})"
        if number <= WHOLE_COUNT or finding.kind == "unexplained":
            blocks += [Heading(title), *finding_blocks(finding)]
        else:
            others.append(Paragraph(title))
    if others:
        blocks += [Heading("Other findings (use --json for details)"), *others]
    blocks += needs or limit_blocks(capture, diagnosis)
    notes = list(diagnosis.notes)
    if diagnosis.not_judged:
        subjects = ", ".join(dict(diagnosis.not_judged))
        notes.append(f"Not checked, for lack of data: {subjects}.")
    if notes:
        blocks += [Heading("Notes"), *map(Paragraph, notes)]
    return Document(_title(capture, where), blocks)


def verdict(
    capture: Capture, findings: Sequence[Finding], prediction: Prediction | None = None
) -> str:
    """Return the result in one sentence. `prediction` is ignored."""
    if findings := folded(findings):
        return _VERDICTS[findings[0].confidence].format(findings[0].title)
    scope = "" if capture.source is Source.SERVER else " in the stored data"
    return f"No problem was found{scope}."


def folded(findings: Sequence[Finding]) -> list[Finding]:
    """Fold the candidates for unexplained memory into that finding, at their rank."""
    rest = next((each for each in findings if each.kind == "unexplained"), None)
    if rest is None:
        return list(findings)
    group = [each for each in findings if each.steps == rest.steps]
    group = [f for f in group if f is rest or f.confidence is Confidence.POSSIBLE]
    return [
        rest if each is group[0] else each for each in findings if each not in group[1:]
    ]


def most_held(capture: Capture, prediction: Prediction | None = None) -> str:
    """Name the largest live part of a capture. `prediction` is ignored."""
    entries = ledger_of(Evidence(capture=capture)).entries
    for entry in entries:
        if entry.part.is_live:
            return f"Largest component: {entry.part.label}, {size(entry.size_bytes)}."
    return ""


def ledger_chart(ledger: Ledger) -> BarChart:
    """Return the ledger as bars: live parts, then overhead, then the unexplained."""
    title = f"Live heap {size(ledger.total_bytes)} (RSS is unknown)"
    if ledger.resident_bytes is not None:
        title = f"RSS {size(ledger.resident_bytes)}"
    if ledger.peak_bytes:
        peak = f"about {rough_size(ledger.peak_bytes)}"
        title += (
            f", peak {size(ledger.peak_bytes) if ledger.is_peak_measured else peak}"
        )
    if ledger.limit_bytes:
        title += f", limit {size(ledger.limit_bytes)}"
    bars, small = [], 0
    for entry in sorted(ledger.entries, key=lambda entry: not entry.part.is_live):
        if entry.part is Part.UNEXPLAINED:
            continue
        if entry.size_bytes < _SMALL_SHARE * ledger.total_bytes:
            small += entry.size_bytes
            continue
        is_known = entry.method is not Method.ESTIMATED
        bars.append(Bar(entry.part.label, entry.size_bytes, is_known, entry.method))
    if small:
        bars.append(Bar("smaller parts", small, False))
    if ledger.resident_bytes is not None or ledger.size(Part.UNEXPLAINED):
        bars.append(Bar(Part.UNEXPLAINED.label, ledger.size(Part.UNEXPLAINED), False))
    return BarChart(title, bars)


def finding_blocks(finding: Finding) -> Iterator[Block]:
    """Yield a finding's evidence, fix and side effects."""
    text = list(finding.evidence)
    if finding.at_stake_bytes and finding.severity >= Severity.COSTS:
        amount = rough_size(finding.at_stake_bytes)
        text.append(f"Reclaimable: about {amount} ({finding.basis}).")
    if finding.estimated:
        text.append(f"Estimated from {'; '.join(finding.estimated)}.")
    yield Paragraph(" ".join(text))
    yield from step_blocks(finding.steps, finding.price)


def limit_blocks(capture: Capture, diagnosis: Diagnosis) -> list[Block]:
    """Return the section on the memory limit; empty if none can be given."""
    if not diagnosis.limits:
        return []
    if capture.source is not Source.SERVER:
        blocks: list[Block] = [releases_sheet(diagnosis.limits)]
        if "raft_entry_count" in capture.unseen:
            blocks.append(Paragraph("These are lower bounds: they omit the raft log."))
        elif diagnosis.limits[0].terms.get(Term.RAFT_LOG, 0) > max(
            NOISE_BYTES, 2 * diagnosis.ledger.size(Part.RAFT_LOG)
        ):
            blocks.append(Paragraph(_FILLED_LOG))
        return blocks
    limit, observed = diagnosis.limits[0], diagnosis.observed_limit
    first = [
        "These limits are for a real etcd with the same load."
        * capture.product.startswith("miniet"),
        _NO_BYTE_LIMIT * ("max-raft-log-bytes" in capture.flags),
        limit_verdict(
            limit, listing_clients=diagnosis.listing_clients, observed=observed
        ),
        _present_limit(diagnosis),
        *missing_terms(limit),
    ]
    log = limit.terms.get(Term.RAFT_LOG, 0)
    added = log - observed.terms.get(Term.RAFT_LOG, 0) if observed else 0
    last = [
        (_FULL_LOG if diagnosis.knows_recent_writes else _FULL_LOG_OF_MEAN)
        * (10 * added > limit.limit_bytes),
        _largest_term(diagnosis),
        _reduced_limit(diagnosis),
        _NO_GROWTH * (not diagnosis.findings and not diagnosis.ledger.limit_bytes),
    ]
    return [
        Heading("Memory limit"),
        *_paragraph(first),
        terms_sheet(limit, observed),
        *_paragraph(last),
    ]


def _paragraph(sentences: Sequence[str]) -> list[Block]:
    text = " ".join(filter(None, sentences))
    return [Paragraph(text)] if text else []


def _largest_term(diagnosis: Diagnosis) -> str:
    limit, rest = diagnosis.limits[0], diagnosis.ledger.size(Part.UNEXPLAINED)
    state = limit.terms.get(Term.STATE, 0)
    if state == max(limit.terms.values()) and 2 * rest > state:
        return "Most of the first term is the unexplained memory."
    return largest_term(limit, fixed_by=_number_of_raft_finding(diagnosis))


def _number_of_raft_finding(diagnosis: Diagnosis) -> str:
    for number, finding in enumerate(folded(diagnosis.findings), 1):
        if finding.flags:
            return f"the fix for finding {number}"
    return ""


def _present_limit(diagnosis: Diagnosis) -> str:
    """Compare the present limit with the advice. One that is too low is a finding."""
    present, observed = diagnosis.ledger.limit_bytes, diagnosis.observed_limit
    if not present or not observed or present >= diagnosis.limits[0].limit_bytes:
        return ""
    if present >= observed.limit_bytes:
        return (
            f"The present limit of {size(present)} covers the observed workload only."
        )
    if present >= observed.unreclaimable_bytes:
        return f"The present limit of {size(present)} leaves little reserve."
    return ""


def _reduced_limit(diagnosis: Diagnosis) -> str:
    reduced = diagnosis.limit_after_remedies
    if reduced is None:
        return ""
    numbers = [
        str(number)
        for number, finding in enumerate(folded(diagnosis.findings), 1)
        if finding.kind in reduced.depends_on
    ]
    fixes = f"the fix for finding {numbers[0]} has"
    if len(numbers) > 1:
        fixes = f"the fixes for findings {' and '.join(numbers)} have"
    return (
        f"Only after {fixes} taken effect can you lower the limit to "
        f"{limit_text(reduced.limit_bytes, reduced.go_limit_bytes)}."
    )


def _title(capture: Capture, where: str) -> str:
    what = {
        Source.SERVER: "",
        Source.DIRECTORY: "data directory, ",
        Source.SNAPSHOT: "snapshot, ",
    }[capture.source]
    return f"{what}{capture.product}{f', {where}' if where else ''}"
