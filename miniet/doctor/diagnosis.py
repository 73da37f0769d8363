"""`diagnose`: find what stops a member or holds its memory, and what to do about it.

    Capture, Prediction ──► Case ──► rule ──► Finding, None, or "not known"

A finding uses only figures that are known or estimated, and says what the estimates are
based on. If a rule reads a figure that is not known, the rule ends, and the diagnosis
names the rule and the figure: otherwise readers would think that all is well.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from miniet.doctor import client_findings as clients
from miniet.doctor import file_findings as files
from miniet.doctor import health_findings as health
from miniet.doctor import process_findings as process
from miniet.doctor import storage_findings as storage
from miniet.doctor.case import FLOOR_BYTES, Case, NotKnownError
from miniet.doctor.finding import Finding, Severity, Step
from miniet.memory.capture import Capture, Source
from miniet.predict.prediction import Prediction


@dataclass(frozen=True, slots=True)
class Rule:
    """One problem to look for."""

    subject: str
    """What the rule judges, for the list of rules that lacked figures."""
    find: Callable[[Case], Finding | None]
    sources: Sequence[Source] = tuple(Source)
    """The kinds of capture that the rule can judge."""


_RUNNING = (Source.SERVER,)
_DEAD = (Source.DIRECTORY, Source.SNAPSHOT)
_MEMBER = (Source.SERVER, Source.DIRECTORY)

RULES = (
    Rule("damage", files.damage, _DEAD),
    Rule("alarms", health.no_space, _MEMBER),
    Rule("alarms", health.corrupt, _MEMBER),
    Rule("the leader", health.no_leader, _RUNNING),
    Rule("the other members", health.members_away, _RUNNING),
    Rule("the other members", health.member_behind, _RUNNING),
    Rule("the other members", health.abandoned_observer, _RUNNING),
    Rule("the quota", storage.quota, _MEMBER),
    Rule("the raft log", storage.raft_log, _MEMBER),
    Rule("history", storage.history),
    Rule("free pages", storage.free_pages),
    Rule("deleted keys", storage.deleted_keys, _RUNNING),
    Rule("slow watchers", clients.slow_watchers, _RUNNING),
    Rule("large ranges", clients.large_ranges, _RUNNING),
    Rule("leases without keys", clients.idle_leases, _MEMBER),
    Rule("leases", clients.many_leases, _MEMBER),
    Rule("connections", clients.connections, _RUNNING),
    Rule("watchers", clients.watchers, _RUNNING),
    Rule("freed heap", process.freed_heap, _RUNNING),
    Rule("tracing", process.tracing, _RUNNING),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """The results of all rules."""

    findings: Sequence[Finding]
    """The most urgent first, then by bytes at stake; empty if there is no problem."""
    not_judged: Sequence[tuple[str, str]]
    """For each rule that lacked a figure: the rule's subject, and the figure."""


def diagnose(
    capture: Capture,
    prediction: Prediction | None = None,
    *,
    endpoint: str = "",
    access: str = "",
) -> Diagnosis:
    """Apply all `RULES` to a capture.

    Args:
        capture: one reading of a member, running or not.
        prediction: the memory of a Go etcd; used if nothing was measured.
        endpoint: host and port of a running server.
        access: flags that every etcdctl command for the server needs.
    """
    findings: list[Finding] = []
    not_judged: list[tuple[str, str]] = []
    for rule in RULES:
        if capture.source not in rule.sources:
            continue
        case = Case(
            capture=capture, prediction=prediction, endpoint=endpoint, access=access
        )
        try:
            finding = rule.find(case)
        except NotKnownError as unknown:
            not_judged.append((rule.subject, str(unknown)))
            continue
        if finding is not None and _matters(finding):
            bases = {capture.estimated[name] for name in case.asked}
            findings.append(replace(finding, estimated=sorted(bases)))
    findings.sort(key=lambda found: (found.severity, -(found.at_stake_bytes or 0)))
    return Diagnosis(
        findings=list(_without_repeats(findings)),
        not_judged=list(dict.fromkeys(not_judged)),
    )


def _without_repeats(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Leave out findings that the steps of an earlier finding solve too."""
    told: list[set[Step]] = []
    for finding in findings:
        steps = set(finding.steps)
        if not any(steps <= before for before in told):
            told.append(steps)
            yield finding


def _matters(finding: Finding) -> bool:
    return (
        finding.severity < Severity.COSTS
        or finding.kind == "tracing"
        or (finding.at_stake_bytes or 0) > FLOOR_BYTES
    )
