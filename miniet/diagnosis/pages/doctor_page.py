"""Present a diagnosis: the verdict, the ledger, the findings and the memory limit."""

from collections.abc import Iterator, Sequence

from miniet.common.units import MIB, counted, size
from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.finding import Confidence, Finding, How, Severity
from miniet.diagnosis.doctor.ledger import rough_part
from miniet.diagnosis.doctor.limit import limit_text
from miniet.diagnosis.pages.ledger import container_blocks, stack_of
from miniet.diagnosis.pages.limit import (
    flags_text,
    largest_term,
    limit_verdict,
    terms_sheet,
)
from miniet.diagnosis.pages.steps import step_blocks
from miniet.memory.capture import Capture, Source
from miniet.memory.parts import Part
from miniet.memory.predict.limit import MemoryLimit, Term
from miniet.report.document import Block, Document, Heading, Paragraph
from miniet.report.series import SMALL_SHARE

WHOLE_COUNT = 3
"""The number of findings that a brief page shows in full. Others get one line each."""
_WORST_CASE = "for the present data and clients in the worst case"
_BRIEF_SHARE = 0.05
"""On a brief page, ledger parts below this share of the total are merged in one bar."""
_LOWER_SHARE = 0.9
"""The page prints an alternative memory limit only if it differs clearly from the main
one: the lower limit must be below this fraction of the higher."""
_OF_CONTAINER = ("page-cache", "tmpfs", "locked-pages")
"""Kinds of findings that show only in the container's memory usage."""
_DIAGNOSE_AGAIN = (
    "After the fixes, run `miniet doctor` again under the usual load before you lower "
    "the limit."
)
_SECOND_RESTART = (
    "The first restart with the new flags still loads the old WAL, so expect a lower "
    "limit only after a second restart."
)
_PAGE_CACHE = "the page cache"
"""The subject of a check that most sources lack, and that cannot reveal a fault: the
kernel reclaims the page cache. The headline omits it."""
_OLD_WAL = (
    "The limit covers the peak since startup. If that was the first startup with lower "
    "raft log flags, it still loaded the old WAL: to get a lower limit, restart once "
    "more and diagnose again under the usual load."
)
_MOSTLY_MAPPED = (
    "Most of RSS is the backend in the page cache. The kernel reclaims that "
    "under pressure, so it does not cause an OOM kill."
)
_NO_BYTE_LIMIT = (
    "etcd has no --max-raft-log-bytes, so its raft log would outgrow this server's."
)
_NO_GROWTH = (
    "If you expect more data or clients, add room for them to the limit and to any "
    "GOMEMLIMIT."
)
_VERDICTS = {
    Confidence.CERTAIN: "{}.",
    Confidence.LIKELY: "{} (likely).",
    Confidence.POSSIBLE: "{}; more evidence is needed to confirm it.",
}


def doctor_page(
    capture: Capture,
    diagnosis: Diagnosis,
    *,
    where: str = "",
    is_brief: bool = False,
) -> Document:
    """Return a diagnosis as a page.

    Args:
        where: the sources, as the user named them.
        is_brief: show only the causes, the ledger, the steps and one limit.
    """
    ledger, findings = diagnosis.ledger, folded(diagnosis.findings)
    blocks: list[Block] = [Paragraph(headline(capture, diagnosis))]
    if diagnosis.timeline.summary:
        blocks.append(Paragraph(diagnosis.timeline.summary))
    if not is_brief or any(each.kind in _OF_CONTAINER for each in findings):
        blocks += container_blocks(ledger)
    if ledger.entries:
        small_share = _BRIEF_SHARE if is_brief else SMALL_SHARE
        is_of_files = capture.source is not Source.SERVER
        blocks.append(stack_of(ledger).bar_chart(small_share, is_of_files=is_of_files))
    is_pinned = any(Term.PINNED in limit.terms for limit in diagnosis.limits)
    is_mapped = 2 * ledger.size(Part.MAPPED_FILE) > ledger.total_bytes
    if is_mapped and not is_pinned and not (is_brief and findings):
        blocks.append(Paragraph(_MOSTLY_MAPPED))
    blocks += _paragraph([_one_restart(findings)])
    others = []
    for number, finding in enumerate(findings, 1):
        title = numbered_title(number, finding)
        is_needed = finding.kind == "unexplained" or finding.warns_of_quota
        if number <= WHOLE_COUNT or is_needed or not is_brief:
            blocks.append(Heading(title))
            blocks += finding_blocks(finding, capture, is_brief=is_brief)
        else:
            others.append(Paragraph(title))
    if others:
        blocks += [Heading("Other findings (use --verbose for details)"), *others]
    notes = [each for each in diagnosis.notes if each != diagnosis.main_note]
    subjects = [s for s in dict(diagnosis.not_judged) if findings or s == _PAGE_CACHE]
    notes += filter(None, [_not_checked(subjects)])
    if is_brief:
        blocks += _paragraph([one_limit(capture, diagnosis)[1]])
        notes = [each for each in notes if each not in diagnosis.background]
        blocks += _paragraph([f"Note: {notes[0]}", *notes[1:]] if notes else [])
    else:
        blocks += limit_blocks(capture, diagnosis)
        blocks += [Heading("Notes"), *map(Paragraph, notes)] if notes else []
    return Document(_title(capture, where), blocks)


def headline(capture: Capture, diagnosis: Diagnosis) -> str:
    """Return the report's headline, which states the first finding.

    A harmless defragmentation that outranks all findings is stated too. Without
    findings, the headline names the largest use of memory and the checks that lacked
    data.
    """
    sentences, ledger = [verdict(capture, diagnosis.findings)], diagnosis.ledger
    sentences.insert(0 if diagnosis.findings else 1, diagnosis.main_note)
    if not diagnosis.findings:
        whole = "RSS" if ledger.resident_bytes else "the live heap"
        sentences += (
            f"Largest part of {whole}: {entry.part.label}, "
            f"{entry.size_bytes / ledger.total_bytes:.0%}."
            for entry in ledger.entries[:1]
        )
        subjects = [s for s in dict(diagnosis.not_judged) if s != _PAGE_CACHE]
        sentences += [diagnosis.largest_prefix, _not_checked(subjects)]
    return " ".join(filter(None, sentences))


def not_checked(diagnosis: Diagnosis) -> str:
    """Name the rules that lacked data; empty if all ran."""
    return _not_checked([*dict(diagnosis.not_judged)])


def _not_checked(subjects: Sequence[str]) -> str:
    return f"Not checked, for lack of data: {', '.join(subjects)}." if subjects else ""


def numbered_title(number: int, finding: Finding) -> str:
    """Return the heading of a finding."""
    doubt = finding.title_confidence
    return f"{number}. {finding.title}" + f" ({doubt})" * (doubt != Confidence.CERTAIN)


def verdict(capture: Capture, findings: Sequence[Finding]) -> str:
    """Return the result in one sentence."""
    if findings := folded(findings):
        return _VERDICTS[findings[0].title_confidence].format(findings[0].title)
    scope = "" if capture.source is Source.SERVER else " in the stored data"
    return f"No findings{scope}."


def folded(findings: Sequence[Finding]) -> list[Finding]:
    """Merge the possible causes of unexplained memory into the `unexplained` finding.

    The merged finding takes the position of the highest-ranked of them.
    """
    rest = next((each for each in findings if each.kind == "unexplained"), None)
    if rest is None:
        return list(findings)
    group = [each for each in findings if each.steps == rest.steps]
    group = [f for f in group if f is rest or f.confidence is Confidence.POSSIBLE]
    return [
        rest if each is group[0] else each for each in findings if each not in group[1:]
    ]


def _one_restart(findings: Sequence[Finding]) -> str:
    """Return the advice to apply several findings' settings in one restart."""
    numbers = [
        str(number)
        for number, finding in enumerate(findings, 1)
        if any(step.how is How.START_WITH for step in finding.steps)
    ]
    if len(numbers) < 2:
        return ""
    return (
        f"Findings {', '.join(numbers[:-1])} and {numbers[-1]} change settings. Make "
        "those changes together, so that each member restarts once."
    )


def finding_blocks(
    finding: Finding, capture: Capture, *, is_brief: bool = False
) -> Iterator[Block]:
    """Yield a finding's evidence, fix and side effects."""
    text = list(finding.evidence)
    if finding.at_stake_bytes and finding.severity >= Severity.COSTS:
        amount = rough_part(finding.at_stake_bytes, *_wholes(capture))
        basis = "" if is_brief else f" ({finding.basis})"
        condition = finding.condition and f", {finding.condition}"
        text.append(f"Reclaimable: about {amount}{condition}{basis}.")
    if finding.estimated and not is_brief:
        text.append(f"Estimated from {'; '.join(finding.estimated)}.")
    yield Paragraph(" ".join(text))
    yield from step_blocks(finding.steps, finding.price)


def _wholes(capture: Capture) -> Iterator[int]:
    """Yield the totals that a saving comes out of: the backend's sizes and RSS.

    A saving must not be rounded up beyond the total that it is part of.
    """
    yield capture.counts.backend_size_bytes
    yield capture.counts.backend_in_use_bytes
    if capture.process:
        yield capture.process.resident_bytes


def one_limit(capture: Capture, diagnosis: Diagnosis) -> tuple[int, str]:
    """Return the recommended memory limit in bytes and its text; (0, "") if none.

    The limit covers the load so far and the recommended fixes. If that limit is
    unknown, the worst-case limit is used. For files, the result is what startup needs.
    """
    if startup := diagnosis.startup_limit_bytes:
        return startup, f"etcd needs {startup // MIB} MiB to start with this data."
    if not diagnosis.limits:
        return 0, ""
    limit, scope = diagnosis.limits[0], _WORST_CASE
    if needed := diagnosis.limit_during_fixes:
        scope = "for the load so far"
        is_shortened = any(each.flags for each in diagnosis.findings)
        if is_shortened or any(each.at_stake_bytes for each in diagnosis.findings):
            scope += " and the fixes"
        if needed.log_entry_count < limit.log_entry_count and not is_shortened:
            scope += ", but the raft log is not full yet"
        elif _adds_log(limit, needed) and not is_shortened:
            scope += ", but more of the same writes would enlarge the raft log"
        limit = needed
    advised = limit_text(limit.limit_bytes, limit.go_limit_bytes)
    sentences = (
        f"Memory limit: {advised}, {scope}{_for_etcd(capture)}.",
        _worst_case_basis(diagnosis) * (scope == _WORST_CASE),
        assumed_flags(diagnosis, limit),
        _second_limit(diagnosis, limit),
        _present_limit(diagnosis, limit),
        "--verbose explains it.",
        diagnose_again(diagnosis),
    )
    return limit.limit_bytes, " ".join(filter(None, sentences))


def assumed_flags(diagnosis: Diagnosis, limit: MemoryLimit) -> str:
    """Return a sentence on which raft log flags a memory limit assumes.

    These are either the member's present flags or the recommended ones. The result is
    empty if no finding or note is about the raft log's growth.
    """
    if not diagnosis.has_log_forecast:
        return ""
    has_new_flags = any(each.flags for each in diagnosis.findings)
    is_new = has_new_flags and limit is diagnosis.limit_during_fixes
    return f"This limit assumes the {'new' if is_new else 'present'} raft log flags."


def _for_etcd(capture: Capture) -> str:
    is_miniet = capture.product.startswith("miniet")
    return " (for a real etcd with this load)" * is_miniet


def limit_blocks(capture: Capture, diagnosis: Diagnosis) -> list[Block]:
    """Return the section on the memory limit; empty if none can be given."""
    if not diagnosis.limits:
        return _paragraph([one_limit(capture, diagnosis)[1]])
    limit = diagnosis.limits[0]
    verdict_text, sheet = two_limits(diagnosis)
    first = [
        "These limits are for a real etcd with the same load."
        * capture.product.startswith("miniet"),
        _NO_BYTE_LIMIT * ("max-raft-log-bytes" in capture.flags),
        verdict_text,
        _present_limit(diagnosis, limit),
    ]
    last = [
        _largest_term(diagnosis),
        diagnose_again(diagnosis),
        _NO_GROWTH * (not diagnosis.findings and not diagnosis.ledger.limit_bytes),
    ]
    return [Heading("Memory limit"), *_paragraph(first), sheet, *_paragraph(last)]


def two_limits(diagnosis: Diagnosis) -> tuple[str, Block]:
    """Describe the worst-case memory limit and at most one lower alternative.

    Returns:
        the text, and a table of the terms that add up to each limit.
    """
    limit, observed = diagnosis.limits[0], diagnosis.observed_limit
    lower, column, sentence = observed, "observed", ""
    if (needed := diagnosis.limit_during_fixes) and needed != observed:
        lower, column = needed, "with fixes"
        sentence = _during_fixes(diagnosis, needed)
    elif _has_lighter_traffic(diagnosis) and not needed:
        lower, column = diagnosis.same_traffic_limit, "same traffic"
        sentence = _second_limit(diagnosis, limit)
    is_worst_case = bool(observed and observed.limit_bytes < limit.limit_bytes)
    sentences = (
        limit_verdict(
            limit,
            listing_clients=diagnosis.listing_clients,
            observed=None if sentence else observed,
            is_worst_case=is_worst_case,
        ),
        _worst_case_basis(diagnosis) * is_worst_case,
        assumed_flags(diagnosis, limit),
        sentence,
    )
    return " ".join(filter(None, sentences)), terms_sheet(limit, lower, column)


def _worst_case_basis(diagnosis: Diagnosis) -> str:
    """Return the sentence that lists the assumptions of the worst-case limit."""
    text = "That case assumes a raft log full of writes like those so far"
    if _has_lighter_traffic(diagnosis):
        text += ", with no health probes or other small entries between them"
    if count := diagnosis.listing_clients:
        text += f", while {counted(count, 'client lists', 'clients list')} all keys"
    return f"{text}."


def _has_lighter_traffic(diagnosis: Diagnosis) -> bool:
    """Return whether the present traffic needs clearly less memory than the worst case.

    That happens when small raft entries, such as health probes, are mixed in with the
    writes: a full raft log then takes fewer bytes.
    """
    limit, same = diagnosis.limits[0], diagnosis.same_traffic_limit
    return bool(same and _is_lower(same, limit))


def _second_limit(diagnosis: Diagnosis, first: MemoryLimit) -> str:
    """Return a sentence that offers an alternative to the memory limit `first`.

    The alternative is the limit needed if the present traffic continues, provided that
    it differs clearly from `first`. Failing that, it is the limit that the load so far
    needed, provided that `first` is at least ten times as high. The result is empty if
    neither applies, or if `first` already assumes the recommended flags.
    """
    same, observed = diagnosis.same_traffic_limit, diagnosis.observed_limit
    has_new_flags = any(each.flags for each in diagnosis.findings)
    if not observed or (has_new_flags and first is diagnosis.limit_during_fixes):
        return ""
    if same and (_is_lower(same, first) or _is_lower(first, same)):
        return (
            "If the same traffic continues and fills the raft log, the member needs "
            f"{limit_text(same.limit_bytes, same.go_limit_bytes)}."
        )
    if first.limit_bytes < 10 * observed.limit_bytes:
        return ""
    but = ", but more writes will enlarge the raft log" * _adds_log(first, observed)
    return f"So far, {observed.limit_bytes // MIB} MiB would have been enough{but}."


def _is_lower(limit: MemoryLimit, other: MemoryLimit) -> bool:
    return limit.limit_bytes < _LOWER_SHARE * other.limit_bytes


def _adds_log(limit: MemoryLimit, observed: MemoryLimit | None) -> bool:
    """Return whether over a tenth of `limit` is reserved for future raft log growth.

    Args:
        observed: the memory limit for the load so far, from which the growth is
            measured.
    """
    log = limit.terms.get(Term.RAFT_LOG, 0)
    added = log - observed.terms.get(Term.RAFT_LOG, 0) if observed else 0
    return 10 * added > limit.limit_bytes


def _paragraph(sentences: Sequence[str]) -> list[Block]:
    text = " ".join(filter(None, sentences))
    return [Paragraph(text)] if text else []


def _largest_term(diagnosis: Diagnosis) -> str:
    limit, rest = diagnosis.limits[0], diagnosis.ledger.size(Part.UNEXPLAINED)
    state = limit.terms.get(Term.STATE, 0)
    if state == max(limit.terms.values()) and 2 * rest > state:
        return "Most of the first term is the unexplained memory."
    return largest_term(limit, fixed_by=_raft_log_fix(diagnosis))


def _raft_log_fix(diagnosis: Diagnosis) -> str:
    for number, finding in enumerate(folded(diagnosis.findings), 1):
        if finding.flags:
            return f"the fix for finding {number}"
    return "".join(map(flags_text, diagnosis.limits[0].savings[:1]))


def _during_fixes(diagnosis: Diagnosis, needed: MemoryLimit) -> str:
    advised = limit_text(needed.limit_bytes, needed.go_limit_bytes)
    return (
        f"The fixes need {advised}: that covers their steps, and then a full raft log "
        "and a defragmentation with all retained history. "
        f"{assumed_flags(diagnosis, needed)}"
    ).strip()


def _present_limit(diagnosis: Diagnosis, advised: MemoryLimit) -> str:
    """Advise whether to raise the current limit, if it is below the advised one."""
    present, observed = diagnosis.ledger.limit_bytes, diagnosis.observed_limit
    if not present or not observed or present >= advised.limit_bytes:
        return ""
    if advised is diagnosis.limit_during_fixes:
        return f"The present limit is only {size(present)}, so raise it."
    subject = f"The present limit of {size(present)}"
    same = diagnosis.same_traffic_limit or advised
    if needed := diagnosis.limit_during_fixes:
        is_enough = present >= needed.limit_bytes
        return f"{subject} is {'enough' if is_enough else 'too low'} for the fixes."
    if present >= same.limit_bytes and _has_lighter_traffic(diagnosis):
        needs_go_limit = present < same.without_go_limit_bytes
        condition = " if you set the lower GOMEMLIMIT" * needs_go_limit
        return f"{subject} covers that, so you can keep it{condition}."
    if present >= observed.limit_bytes:
        action = "if you expect the worst case"
        if _has_lighter_traffic(diagnosis):
            action = f"to {same.limit_bytes // MIB} MiB if this traffic is typical"
        elif diagnosis.same_traffic_limit and _adds_log(same, observed):
            action = "if you expect more writes as large as those so far"
        return f"{subject} is enough for now; raise it {action}."
    if present >= observed.unreclaimable_bytes:
        return f"{subject} leaves little reserve, so raise it."
    return f"{subject} may be too low, so raise it."


def diagnose_again(diagnosis: Diagnosis) -> str:
    """Return advice to rerun the doctor later for a lower memory limit, or ""."""
    if any(each.flags and each.at_stake_bytes for each in diagnosis.findings):
        return f"{_DIAGNOSE_AGAIN} {_SECOND_RESTART}"
    if diagnosis.may_cover_old_wal:
        return _OLD_WAL
    return _DIAGNOSE_AGAIN * any(each.at_stake_bytes for each in diagnosis.findings)


def _title(capture: Capture, where: str) -> str:
    what = {
        Source.SERVER: "",
        Source.DIRECTORY: "data directory, ",
        Source.SNAPSHOT: "snapshot, ",
    }[capture.source]
    return f"{what}{capture.product}{f', {where}' if where else ''}"
