"""Run all rules on a member's evidence, and rank their findings.

A rule that lacks data is listed as not checked, so that missing data is never mistaken
for a healthy member.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from miniet.common.terminal import escape
from miniet.common.units import counted
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import Confidence, Finding, How, Severity
from miniet.diagnosis.doctor.findings import client as clients
from miniet.diagnosis.doctor.findings import container, go, health, process, storage
from miniet.diagnosis.doctor.findings import file as files
from miniet.diagnosis.doctor.findings.operation import operation_finding
from miniet.diagnosis.doctor.findings.period import (
    is_harmless_defragmentation,
    over_time,
)
from miniet.diagnosis.doctor.findings.raft import filling_note, large_or_filling_log
from miniet.diagnosis.doctor.findings.release import release_leak
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.limit import ReducedLimit, advise, may_cover_old_wal
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.period import Period
from miniet.diagnosis.doctor.retention import growth_note
from miniet.diagnosis.doctor.thresholds import LARGE_VALUE_BYTES, POSSIBLE_WEIGHT
from miniet.diagnosis.doctor.timeline import Timeline
from miniet.diagnosis.doctor.usage import settle
from miniet.diagnosis.doctor.withheld import withheld_note
from miniet.diagnosis.evidence.model import Distribution, Evidence
from miniet.memory.capture import Capture, Source
from miniet.memory.parts import Part
from miniet.memory.predict import MemoryLimit
from miniet.memory.records import to_json


@dataclass(frozen=True, slots=True)
class Rule:
    """One problem to look for."""

    subject: str
    """The rule's topic, shown in the list of rules that lacked data."""
    find: Callable[[Case], Finding | None]
    sources: Sequence[Source] = tuple(Source)
    """The kinds of capture that the rule applies to."""


_RUNNING = (Source.SERVER,)
_DEAD = (Source.DIRECTORY, Source.SNAPSHOT)
_MEMBER = (Source.SERVER, Source.DIRECTORY)

RULES = (
    Rule("damage", files.damage, _DEAD),
    Rule("alarms", files.saved_alarm, (Source.SNAPSHOT,)),
    Rule("the other members", health.diverged, _MEMBER),
    # A missing leader ranks before the alarms, which cannot be cleared without one.
    Rule("the leader", health.no_leader, _RUNNING),
    Rule("alarms", health.corrupt, _MEMBER),
    Rule("alarms", health.no_space, _MEMBER),
    Rule("the other members", health.members_away, _RUNNING),
    Rule("the other members", health.member_behind, _RUNNING),
    Rule("the quota", storage.quota, _MEMBER),
    Rule("open backups", storage.open_backup, _RUNNING),
    Rule("the memory limit", container.near_limit, _MEMBER),
    Rule("the page cache", container.page_cache, _RUNNING),
    Rule("the container", container.pinned_files, _RUNNING),
    Rule("Go's settings", go.garbage, _RUNNING),
    Rule("Go's settings", go.frequent_collections, _RUNNING),
    Rule("Go's settings", go.ineffective_limit, _RUNNING),
    Rule("the raft log", large_or_filling_log, _MEMBER),
    Rule("history", storage.history),
    Rule("free pages", storage.free_pages),
    Rule("keys", storage.many_keys),
    Rule("deleted keys", storage.deleted_keys, _RUNNING),
    Rule("the v2 store", storage.v2_store, _MEMBER),
    Rule("slow watchers", clients.slow_watchers, _RUNNING),
    *(
        Rule(each.kind.replace("-", " "), partial(operation_finding, each), _MEMBER)
        for each in OPERATIONS.values()
    ),
    Rule("leases", clients.leases, _MEMBER),
    Rule("connections", clients.connections, _RUNNING),
    Rule("open calls", clients.open_calls, _RUNNING),
    Rule("watchers", clients.watchers, _RUNNING),
    Rule("auth tokens", clients.auth_tokens, _RUNNING),
    Rule("known leaks", release_leak, _RUNNING),
    Rule("the embedding program", process.embedded, _RUNNING),
    Rule("tracing", process.distributed_tracing, _RUNNING),
    Rule("unexplained memory", process.unexplained, _RUNNING),
    Rule("freed heap", process.freed_heap, _RUNNING),
    Rule("tracing", process.tracing, _RUNNING),
    Rule("memory usage", process.no_evidence, _RUNNING),
    Rule("the WAL", process.no_wal, (Source.DIRECTORY,)),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """A member's memory by part, its problems, and the memory limit that it needs."""

    findings: Sequence[Finding]
    """Sorted by urgency, then by effect on RSS; empty if no problem was found."""
    not_judged: Sequence[tuple[str, str]]
    """For each rule that could not run: its subject, and the missing data."""
    ledger: Ledger = field(default_factory=Ledger)
    largest_prefix: str = ""
    """A sentence on the prefix with the most data; empty if that is unknown."""
    limits: Sequence[MemoryLimit] = ()
    """The memory limit for the worst case, if no fix is applied. It is empty if no
    limit is advised, and otherwise has one item."""
    observed_limit: MemoryLimit | None = None
    """The memory limit for the workload that a running member has had so far."""
    limit_after_remedies: ReducedLimit | None = None
    """The predicted limit after the fixes. Diagnose again before you lower a limit."""
    startup_limit_bytes: int | None = None
    """The memory that etcd needs to start on a data directory or snapshot."""
    listing_clients: int = 1
    """The recommended memory limits leave room for this many clients to list all keys
    concurrently."""
    notes: Sequence[str] = ()
    """The deployment context, and what was skipped or assumed."""
    key_notes: Sequence[str] = ()
    """The `notes` that name keys. A report with tables of keys omits them."""
    background: Sequence[str] = ()
    """The `notes` that do not affect any advice. A brief report omits them."""
    product: str = ""
    source: Source = Source.SERVER
    time_s: float = 0.0
    timeline: Timeline = field(default_factory=Timeline)
    limit_during_fixes: MemoryLimit | None = None
    """A memory limit high enough both for the workload so far and for carrying out all
    advised fixes. None if the diagnosis recommends the worst-case `limits` instead."""
    has_log_forecast: bool = False
    """Whether a finding or a note is about the growth of the raft log."""
    may_cover_old_wal: bool = False
    """Whether `limits` may be too high because of a one-time cost: the first startup
    with lowered raft log flags still replays the old, longer WAL."""
    same_traffic_limit: MemoryLimit | None = None
    """The worst-case memory limit if the present mix of writes and health probes
    continues."""
    main_note: str = ""
    """A note for the report's headline; usually empty.

    It is set if the top-ranked cause is a defragmentation that did no harm. Such a
    cause is not listed as a finding.
    """

    def __repr__(self) -> str:
        subject = f"<Diagnosis of {self.product or 'etcd'}"
        summary = counted(len(self.findings), "finding")
        if self.not_judged:
            summary += f", {counted(len(self.not_judged), 'check')} skipped"
        lines = [f"  {each.kind}: {each.title}" for each in self.findings]
        return "\n".join(map(escape, [f"{subject}: {summary}", *lines])) + ">"

    def to_json(self) -> dict[str, Any]:
        """Return the document that `miniet doctor --json` prints."""
        return {
            "product": self.product,
            "source": self.source,
            "time_s": self.time_s,
            "findings": [to_json(f) | {"command": f.command} for f in self.findings],
            "not_judged": dict(self.not_judged),
            "ledger": to_json(self.ledger),
            "memory_limits": to_json(self.limits),
            "memory_limit_for_observed_workload": to_json(self.observed_limit),
            "memory_limit_for_same_traffic": to_json(self.same_traffic_limit),
            "memory_limit_during_fixes": to_json(self.limit_during_fixes),
            "memory_limit_after_remedies": to_json(self.limit_after_remedies),
            "memory_limit_for_startup_bytes": self.startup_limit_bytes,
            "notes": list(self.notes),
            "timeline": to_json(self.timeline),
        }


def diagnose(
    capture: Evidence | Capture,
    *,
    endpoint: str = "",
    access: str = "",
    listing_clients: int = 1,
) -> Diagnosis:
    """Apply all `RULES` to a member.

    Args:
        capture: the member's evidence, or only its capture.
        endpoint: the server that commands address; by default that of the evidence.
        access: flags that every etcdctl command for the server needs.
        listing_clients: how many clients may list all keys concurrently. The advised
            memory limit allows for them.
    """
    evidence = capture if isinstance(capture, Evidence) else Evidence(capture=capture)
    case = Case(evidence, endpoint or evidence.endpoint, access)
    period = Period(case)
    case = period.present
    findings, not_judged = _run_rules(case)
    findings = list(_without_repeats(sorted(over_time(period, findings), key=_rank)))
    findings, normal, main_note = _set_aside_harmless(period, findings)
    advice = advise(period, health.unless_corrupt(findings), listing_clients)
    findings = sorted(advice.findings, key=_rank)
    key_notes = list(_key_notes(case, findings))
    background = _background(evidence, findings, key_notes)
    notes = [*_context(case, findings), *background, *key_notes]
    notes = [*dict.fromkeys(notes), *period.notes(), *evidence.notes, *normal]
    has_log_finding = any(finding.kind == "raft-log" for finding in findings)
    forecast = "" if has_log_finding else filling_note(case)
    growth = "" if health.is_corrupt(findings) else growth_note(case, findings)
    notes = list(filter(None, [forecast, growth, *notes]))
    if reason := advice.withheld:
        notes.insert(0, withheld_note(reason, findings))
    if (limit := case.ledger.limit_bytes) and advice.leaves_open(limit):
        not_judged.append(("the memory limit", "the memory that the member needs"))
    limits = [advice.worst_case] if advice.worst_case else []
    return Diagnosis(
        findings=findings,
        not_judged=not_judged,
        ledger=case.ledger,
        largest_prefix=storage.largest_prefix(case),
        limits=limits,
        observed_limit=advice.observed,
        same_traffic_limit=advice.same_traffic,
        limit_after_remedies=advice.after_remedies,
        limit_during_fixes=advice.with_fixes,
        startup_limit_bytes=advice.startup_bytes,
        listing_clients=listing_clients,
        notes=notes,
        key_notes=key_notes,
        background=background,
        main_note=main_note,
        product=case.capture.product,
        source=case.capture.source,
        time_s=case.capture.time_s,
        timeline=period.timeline(),
        has_log_forecast=case.is_running and (has_log_finding or bool(forecast)),
        may_cover_old_wal=any(may_cover_old_wal(case, n) for n in limits),
    )


def _run_rules(case: Case) -> tuple[list[Finding], list[tuple[str, str]]]:
    findings: list[Finding] = []
    not_judged: list[tuple[str, str]] = []
    for rule in RULES:
        if case.capture.source not in rule.sources:
            continue
        case.asked.clear()
        try:
            finding = rule.find(case)
        except NotKnownError as unknown:
            not_judged.append((rule.subject, str(unknown)))
            continue
        if finding is not None and _may_be_defragmentation(case, finding):
            needed = "a garbage collection after the defragmentation"
            not_judged.append((rule.subject, needed))
        elif finding is not None:
            bases = {case.capture.estimated[name] for name in case.asked}
            findings.append(replace(finding, estimated=sorted(bases)))
    return findings, list(dict.fromkeys(not_judged))


def _set_aside_harmless(
    period: Period, ranked: list[Finding]
) -> tuple[list[Finding], list[str], str]:
    """Replace each finding about a harmless defragmentation with a note.

    Returns:
        The other findings, the notes, and the value of `Diagnosis.main_note`.
    """
    harmless = [each for each in ranked if is_harmless_defragmentation(period, each)]
    notes = [f"{each.title}, which is normal." for each in harmless]
    main_note = notes[0] if harmless and harmless[0] is ranked[0] else ""
    return [each for each in ranked if each not in harmless], notes, main_note


def _may_be_defragmentation(case: Case, finding: Finding) -> bool:
    """Return whether a finding only asks about heap that a defragmentation explains."""
    likeliest = [each.part for each in case.ledger.suspects[:1]]
    is_rival = likeliest == [Part.DEFRAGMENTATION] and finding.kind != "defragmentation"
    return is_rival and finding.steps == settle(case)


def _rank(finding: Finding) -> tuple[Severity, float]:
    weight = POSSIBLE_WEIGHT if finding.confidence is Confidence.POSSIBLE else 1
    # Heap that is already freed is only a symptom, so rank it below every cause.
    if finding.kind == "freed-heap":
        weight = 0
    return finding.severity, -weight * finding.resident_bytes


def _without_repeats(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Drop each finding whose fix is already part of an earlier finding's fix.

    Also drop a finding about memory that the server frees by itself within minutes,
    unless that finding has the largest effect on RSS.
    """
    advised: list[set[str]] = []
    largest = max((finding.resident_bytes for finding in findings), default=0)
    for finding in findings:
        if finding.severity is Severity.PASSES and finding.resident_bytes < largest:
            continue
        steps = set(_actions(finding))
        is_open = finding.confidence is Confidence.POSSIBLE
        if is_open or finding.kind == "unexplained":
            yield finding
        elif not any(steps <= before for before in advised):
            advised.append(steps)
            yield finding


def _actions(finding: Finding) -> Iterator[str]:
    """Yield the instructions of a finding's fix; each changed flag is one item."""
    for step in finding.steps:
        if step.how is How.START_WITH:
            yield from step.arguments or step.text.splitlines()
        else:
            yield step.text


def _background(
    evidence: Evidence, findings: Sequence[Finding], key_notes: list[str]
) -> list[str]:
    sign = evidence.context.kubernetes
    notes = [f"This etcd stores a Kubernetes cluster: {sign}."] * bool(sign)
    is_full = any(finding.kind == "no-space" for finding in findings)
    return notes if is_full else notes + key_notes


def _context(case: Case, findings: Sequence[Finding]) -> Iterator[str]:
    context = case.evidence.context
    files = case.capture.files
    if files and files.has_checksum is False and not files.damages:
        yield "This file has no checksum; restoring it requires --skip-hash-check."
    users = {flag for flag in case.ctl.flags if flag.startswith("--user=")}
    if users - {"--user=root"} and any("etcdctl " in f.command for f in findings):
        yield (
            "etcdctl's maintenance and membership commands need the root role. If "
            "your etcd user lacks it, run them as a user that has it."
        )
    scrapes, cluster = case.evidence.metrics, case.capture.health
    if scrapes and not (cluster and cluster.members):
        peers = scrapes[-1].by_label("etcd_network_active_peers", "Remote")
        if lost := sorted(peer for peer, is_active in peers.items() if not is_active):
            yield (
                "The member has lost its connection to these peers, which are down, "
                f"unreachable or removed: {', '.join(lost)}."
            )
    yield from container.cgroup_notes(case)
    if context.embedded_in:
        yield (
            f"etcd is embedded in {context.embedded_in}. RSS and the limit cover "
            "the whole program, and etcd's flags are set through its configuration."
        )
    has_commands = any("etcdctl " in finding.command for finding in findings)
    if (
        context.distribution is Distribution.TALOS
        and has_commands
        and not health.is_corrupt(findings)
    ):
        yield (
            "Without etcd's client certificates, use `talosctl --nodes NODE etcd` with "
            "`snapshot`, `defrag` and `alarm disarm`, and leave compaction to "
            "kube-apiserver."
        )


def _key_notes(case: Case, findings: Sequence[Finding]) -> Iterator[str]:
    """Yield notes on the hottest and largest keys, unless a finding names them."""
    notes = []
    if any(finding.kind == "no-space" for finding in findings):
        notes.append(storage.hottest_keys(case))
    if any(key.value_bytes >= LARGE_VALUE_BYTES for key in case.facts.largest_keys):
        notes.append(storage.largest_keys(case))
    shown = {sentence for finding in findings for sentence in finding.evidence}
    return (note for note in notes if note and note not in shown)
