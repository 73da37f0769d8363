"""The rules that a diagnosis must satisfy, whichever evidence is removed."""

import re
from dataclasses import replace

from miniet.common.units import MIB
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.doctor.finding import Confidence
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.memory.predict.limit import LEARNT_ENTRIES, Term
from miniet.report import text

WITHHELD = "No memory limit is advised"
DEMAND = re.compile(r"limit (?:is|to) at least (\d+) MiB")
_EXCESS = 3
"""The maximum ratio of a limit from partial evidence to that from full evidence."""
_LOG_EXCESS = 1.5
"""The maximum ratio of a full raft log's estimated size to the size of its values.

It is above 1 because the log also has keys and padding.
"""
_SUBJECTS = {
    "leases-without-keys": "leases",
    "deleted-keys": "deleted keys",
    "v2-store": "the v2 store",
    "no-space": "alarms",
    "raft-log": "the raft log",
    "limit-too-low": "the memory limit",
    "memory-limit": "the memory limit",
}
_STORED = {"leases", "history", "keys", "free-pages"}
"""The causes of memory use that persist across a restart."""


def violations(member):
    """Return a line for each broken rule.

    Check both without a memory limit, and with a limit so low that etcd would be
    OOM-killed.
    """
    found = []
    fatal = max([member.needed_bytes, *member.full_log_bytes.values()])
    for limit in (None, fatal * 9 // 10):
        before = _causes(diagnose(_limited(member.running[""], limit)))
        for moment in ("running", "restarted"):
            readings = getattr(member, moment)
            full = diagnose(_limited(readings[""], limit))
            causes = _causes(full) | (before & _STORED)
            needed = member.restart_bytes.get(moment, member.needed_bytes)
            for removed, evidence in readings.items():
                less = diagnose(_limited(evidence, limit))
                page = doctor_page(evidence.capture, less, is_brief=True)
                report = " ".join(text.write(page).split())
                problems = (
                    *_wrong_limits(needed, full, less, report),
                    *_wrong_worst_case(member.full_log_bytes.get(moment, 0), less),
                    *_wrong_with_background(member, moment, evidence, less),
                    *_wrong_same_traffic(member, moment, evidence, less),
                    *_wrong_steps(member, less, report),
                    *_wrong_findings(causes, full, less),
                )
                where = f"{moment}, limit {limit}, without [{removed}]"
                found += (f"{where}: {problem}" for problem in problems)
    return found


def _limited(evidence, limit):
    """Drop the recorded cgroup, and set `limit` as --memory-limit would."""
    return replace(
        evidence,
        process=evidence.process and replace(evidence.process, cgroup=None),
        configuration=replace(evidence.configuration, memory_limit_bytes=limit),
    )


def _subject(finding):
    return _SUBJECTS.get(finding.kind, finding.kind)


def _causes(diagnosis):
    symptoms = ("freed-heap", "unexplained")
    return {_subject(f) for f in diagnosis.findings if f.kind not in symptoms}


def _wrong_limits(needed, full, less, report):
    limits = (*less.limits, less.observed_limit, less.limit_during_fixes)
    for size in {limit.limit_bytes for limit in limits if limit}:
        if size < needed:
            yield f"limit of {size // MIB} < {needed // MIB} MiB"
    if less.limits and full.limits:
        ratio = less.observed_limit.limit_bytes / full.observed_limit.limit_bytes
        if ratio > _EXCESS:
            yield f"the limit is {ratio:.1f} times too high"
    if not less.limits and "depends on" not in report:
        yield "no limit and no reason"
    if WITHHELD in report and (DEMAND.search(report) or any(limits)):
        yield "both a limit and none"


def _wrong_worst_case(full_log, less):
    for size in (limit.limit_bytes for limit in less.limits):
        if size < full_log:
            yield f"worst case of {size // MIB} < {full_log // MIB} MiB of raft log"


def _wrong_with_background(member, moment, evidence, less):
    """Check that background entries, which write no key, do not distort the advice.

    They must not decide whether a limit is advised, nor inflate the limit.
    `_wrong_worst_case` checks that they do not lower it.
    """
    if (writes := member.write_counts.get(moment)) is None:
        return
    # Requests that store no key can be counted only while they are in the raft log.
    is_visible = evidence is getattr(member, moment)[""] and (
        evidence.capture.counts.put_total >= writes or _has_large_entries(evidence)
    )
    if less.limits and writes < LEARNT_ENTRIES:
        yield f"a limit after {writes} writes"
    if not less.limits and writes >= LEARNT_ENTRIES and is_visible:
        yield f"no limit after {writes} writes"
    for limit in less.limits:
        ratio = limit.terms[Term.RAFT_LOG] / member.full_log_bytes[moment]
        if ratio > _LOG_EXCESS:
            yield f"the raft log of the worst case is {ratio:.1f} times too large"


def _has_large_entries(evidence):
    """Return whether the WAL is large enough to hold 100 of the large writes."""
    wal = evidence.wal
    return wal and wal.size_bytes >= LEARNT_ENTRIES * max(wal.entry_bytes_max, 20_000)


def _wrong_same_traffic(member, moment, evidence, less):
    """Check the limit that is advised for unchanged traffic.

    It must lie between the observed and the worst-case limit. If the WAL has the large
    writes, it must also cover a full raft log with the recorded share of writes.
    """
    if (same := less.same_traffic_limit) is None:
        return
    size = same.limit_bytes
    if not less.observed_limit.limit_bytes <= size <= less.limits[0].limit_bytes:
        yield "the limit for the same traffic is not between the other two"
    if _has_large_entries(evidence):
        log = member.write_shares.get(moment, 0) * member.full_log_bytes.get(moment, 0)
        if size < log:
            yield f"same traffic: {size // MIB} < {log // MIB} MiB of raft log"


def _wrong_steps(member, less, report):
    for step in (step for finding in less.findings for step in finding.steps):
        if step.demands_limit != bool(DEMAND.search(step.precondition + step.text)):
            yield f"wrong demands_limit in {step}"
    if not any(step.defragments for f in less.findings for step in f.steps):
        return
    demanded = [int(mib) * MIB for mib in DEMAND.findall(report)]
    is_warned = WITHHELD in report and "need more memory" in report
    limit = max(demanded, default=None if is_warned else less.ledger.limit_bytes)
    if limit and limit < member.steps_bytes:
        yield f"steps under {limit // MIB} < {member.steps_bytes // MIB} MiB"


def _wrong_findings(causes, full, less):
    named = _causes(less) | dict(less.not_judged).keys()
    if "quota" in named:  # the quota finding's steps cover these two findings
        named |= {"history", "free-pages"}
    for subject in causes - named:
        yield f"lost the finding on {subject}"
    for finding in less.findings:
        if not full.findings and finding.confidence is not Confidence.POSSIBLE:
            yield f"{finding.kind} on a healthy member"
