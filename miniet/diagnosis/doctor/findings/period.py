"""Findings from a time series: OOM kills, spikes, leaks and an approaching quota.

The remedy for a past rise comes from the rule for its cause, applied to the sample at
its peak.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import inf

from miniet.common.units import MIB, counted, duration, size, utc
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.episodes import Episode, Kill, Shape, is_near_limit
from miniet.diagnosis.doctor.finding import Confidence, Finding, Severity, by_hand, run
from miniet.diagnosis.doctor.findings import client as clients
from miniet.diagnosis.doctor.findings import process, storage
from miniet.diagnosis.doctor.findings.container import RAISE_LIMIT, highest_bytes
from miniet.diagnosis.doctor.findings.operation import operation_finding
from miniet.diagnosis.doctor.findings.raft import raft_log
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.period import ASK_WHY, Period
from miniet.diagnosis.doctor.remedies import lease_renewals
from miniet.diagnosis.doctor.thresholds import (
    EXTRAPOLATION_MAX,
    HEALTHY_LOG_BYTES,
    LIMIT_SHARE,
    RISE_BYTES_MIN,
    SOON_S,
)
from miniet.memory.parts import Part

_CAUSES: dict[Part, tuple[str, str, Callable[[Case], Finding | None]]] = {
    Part.RAFT_LOG: ("raft-log", "writes in the raft log", raft_log),
    Part.WATCHERS: ("watchers", "open watches", clients.watchers),
    Part.WATCH_BACKLOG: ("slow-watchers", "slow watchers", clients.slow_watchers),
    Part.CONNECTIONS: ("connections", "client connections", clients.connections),
    Part.OPEN_CALLS: ("open-calls", "calls that stay open", clients.open_calls),
    Part.LEASES: ("leases", "leases", clients.leases),
    Part.INDEX: ("keys", "new keys and revisions", storage.many_keys),
    Part.AUTH_TOKENS: ("auth-tokens", "auth tokens", clients.auth_tokens),
    Part.V2_STORE: ("v2-store", "the v2 store", storage.v2_store),
    Part.TRACING: ("distributed-tracing", "tracing", process.distributed_tracing),
    Part.HOST_PROGRAM: ("embedded", "the embedding program", process.embedded),
    **{
        part: (each.kind, each.name, partial(operation_finding, each))
        for part, each in OPERATIONS.items()
    },
}
"""For each cause: the kind of its finding, its name, and the rule with its remedy."""
_TOTALS = {"large-ranges": "Range call"}
"""Avoids reporting totals twice, once since startup and once for a memory rise. Maps a
kind of finding to a phrase in its sentence about totals. If the evidence for the rise
contains the phrase, the sentence with the totals since startup is dropped."""
_RATE_BYTES_MIN = 16 * MIB
"""A growth rate is printed per minute, hour or day: the shortest unit in which it
reaches this many bytes."""
_RECORD = (
    "To catch the next rise with a heap profile, start etcd with --enable-pprof and "
    "run miniet record on its host."
)


def over_time(period: Period, present: Sequence[Finding]) -> list[Finding]:
    """Merge the period's findings with the `present` ones, which they may replace."""
    by_kind: dict[str, list[Episode]] = {}
    for episode in period.episodes:
        is_visible = episode.cause or episode.rise_bytes >= RISE_BYTES_MIN
        if is_visible and not episode.is_healthy:
            by_kind.setdefault(kind_of(episode), []).append(episode)
    found = [_rise(period, episodes, present) for episodes in by_kind.values()]
    found += [*_kill(period), *_down(period), *_quota(period)]
    replaced = {finding.kind for finding in found}
    if any(
        kill.confidence is not Confidence.POSSIBLE or _is_last(period, kill)
        for kill in period.kills
    ):
        replaced.add("memory-limit")
    log_bytes = period.present.ledger.size(Part.RAFT_LOG)
    if period.has_healthy_log and log_bytes <= HEALTHY_LOG_BYTES:
        replaced.add("raft-log")
    has_risen = any(episode.run is period.runs[-1] for episode in period.episodes)
    if has_risen and not period.present.facts.keeps_released_heap:
        replaced.add("freed-heap")
    return found + [finding for finding in present if finding.kind not in replaced]


def is_harmless_defragmentation(period: Period, finding: Finding) -> bool:
    """Return whether a finding is about a defragmentation that risked no OOM kill.

    The doctor itself advises defragmentations, and their peak is expected.
    """
    if finding.kind != OPERATIONS[Part.DEFRAGMENTATION].kind:
        return False
    is_fatal = any(kind_of(kill.episode) == finding.kind for kill in period.kills)
    return not is_fatal and all(
        highest_bytes(peak) < LIMIT_SHARE * (peak.ledger.limit_bytes or inf)
        for peak in period.peaks
    )


def kind_of(episode: Episode) -> str:
    """Return the kind of the finding for a rise."""
    if episode.cause:
        return _CAUSES[episode.cause.part][0]
    return "growth" if episode.shape is Shape.GROWTH else "spike"


def _because(episode: Episode) -> str:
    if episode.cause:
        return f"because of {_CAUSES[episode.cause.part][1]}"
    return "for an unknown reason"


def _kill(period: Period) -> Iterator[Finding]:
    if not period.kills:
        return
    # In a crash loop, the first kill usually shows the cause best.
    kill = min(
        period.kills,
        key=lambda each: (
            each.confidence is Confidence.POSSIBLE,
            not each.episode.cause,
            [*Confidence].index(each.confidence),
        ),
    )
    ledger = kill.episode.at_peak.ledger
    limit = (
        f", with a limit of {size(ledger.limit_bytes)}" if ledger.limit_bytes else ""
    )
    rss = size(ledger.total_bytes)
    evidence = [kill.evidence, f"RSS was {rss} in the last sample{limit}."]
    if (unsure_s := kill.before_s - kill.after_s) >= 1:
        evidence.append(f"The time shown may be up to {duration(unsure_s)} early.")
    if _is_last(period, period.kills[-1]):
        evidence.append(f"{_silence(period)}.")
    is_open = kill.confidence is Confidence.POSSIBLE
    alike = [
        k for k in period.kills if (k.confidence is Confidence.POSSIBLE) == is_open
    ]
    if len(alike) > 1:
        evidence.append(
            f"This happened at least {len(alike)} times, most recently at "
            f"{utc(alike[-1].after_s)}."
        )
    steps = [by_hand(ASK_WHY)] * (kill.confidence is not Confidence.CERTAIN)
    steps += [RAISE_LIMIT] * (not is_open or is_near_limit(kill.episode.at_peak))
    steps += [by_hand(_more_evidence(period))] * (not (is_open or kill.episode.cause))
    yield Finding(
        kind="oom-kill",
        severity=Severity.SOON,
        title=_kill_title(period, kill),
        evidence=evidence,
        steps=steps,
        price="Memory was still rising in the last sample, so this load may need more "
        "than the limit that this report advises." * kill.episode.is_rising,
        confidence=kill.confidence,
        resident_bytes=ledger.total_bytes,
    )


def _kill_title(period: Period, kill: Kill) -> str:
    """Return a title that claims an OOM kill only if the kill is likely or certain."""
    episode, time = kill.episode, utc(kill.after_s)
    if kill.confidence is not Confidence.POSSIBLE:
        return f"The member was OOM-killed at {time} {_because(episode)}"
    event = "stopped responding" if _is_last(period, kill) else "restarted"
    state = "while memory was rising" if episode.is_rising else "just after memory rose"
    if is_near_limit(episode.at_peak):
        state = "near its memory limit"
    return f"The member {event} at {time}, {state} {_because(episode)}"


def _is_last(period: Period, kill: Kill) -> bool:
    return kill.episode.run is period.runs[-1]


def _silence(period: Period) -> str:
    return f"The member has not responded since {utc(period.runs[-1].times[-1])}"


def _down(period: Period) -> Iterator[Finding]:
    if period.down_s and not any(_is_last(period, kill) for kill in period.kills):
        yield Finding(
            kind="no-response",
            severity=Severity.SOON,
            title=_silence(period),
            evidence=("This report describes the last sample before that.",),
            steps=[
                by_hand("Unless it was stopped on purpose, check its log and host.")
            ],
        )


def _rise(
    period: Period, episodes: Sequence[Episode], present: Sequence[Finding]
) -> Finding:
    """Return one finding for rises that share a cause.

    It describes the rise that is still going on, or else the largest one.
    """
    episode = max(episodes, key=lambda e: (e is period.growing, e.rise_bytes))
    finding, own = _remedy(period, episode, present), episode.run
    low, high = size(own.resident[episode.start]), size(own.resident[episode.peak])
    title = f"RSS rose to {high} at {utc(own.times[episode.peak])}"
    evidence = [
        f"From {utc(own.times[episode.start])}, RSS went from {low} to {high} in "
        f"{duration(episode.duration_s)}."
    ]
    if episode.rise_bytes < RISE_BYTES_MIN:
        title, evidence = "Memory spiked between two samples", []
    rule_evidence = list(finding.evidence)
    if episode.cause:
        evidence.append(episode.cause.evidence)
        if (mark := _TOTALS.get(finding.kind)) and mark in episode.cause.evidence:
            rule_evidence = [text for text in rule_evidence if mark not in text]
    severity, outlook = Severity.COSTS, []
    if episode.shape is Shape.SAWTOOTH:
        title = f"RSS cycles between {low} and {high}"
    elif episode is period.growing and (forecast := period.memory_forecast):
        title = f"Memory grows by {_rate(forecast.bytes_per_s)}"
        if forecast.limit_bytes is None:
            outlook.append("Pass --memory-limit to see when the limit is reached.")
        elif forecast.reached_s:
            limit = f"the limit of {size(forecast.limit_bytes)}"
            outlook.append(_reaches(period, "memory", limit, forecast.reached_s))
            severity = (
                Severity.SOON if _is_soon(period, forecast.reached_s) else severity
            )
    else:
        if episode.shape in (Shape.GROWTH, Shape.PAST_GROWTH):
            title = f"Memory grew by {_rate(episode.bytes_per_s)}"
        if period.is_stopped_by_quota(episode):
            outlook.append(
                "The growth has stopped because the backend is full, and will resume "
                "when etcd accepts writes again."
            )
        if len(episodes) > 1:
            outlook.append(f"This happened at least {counted(len(episodes), 'time')}.")
    return replace(
        finding,
        title=f"{title} {_because(episode)}",
        evidence=(*evidence, *outlook, *rule_evidence),
        severity=severity,
        confidence=min(finding.confidence, Confidence.LIKELY, key=[*Confidence].index),
        resident_bytes=max(finding.resident_bytes, episode.rise_bytes),
    )


def _more_evidence(period: Period) -> str:
    has_log = period.present.evidence.log is not None
    return _RECORD if has_log else f"Also pass etcd's log to `miniet doctor`. {_RECORD}"


def _remedy(period: Period, episode: Episode, present: Sequence[Finding]) -> Finding:
    kind, advice = kind_of(episode), _more_evidence(period)
    if episode.cause:
        is_operation = episode.cause.part in OPERATIONS
        _, name, rule = _CAUSES[episode.cause.part]
        advice = f"If this load is expected, size the memory limit for {name}."
        # Prefer the finding from the member's present state to one from the past peak.
        # It may use more sources, such as the WAL, which shows the most written keys.
        for finding in present:
            is_sure = finding.confidence is Confidence.CERTAIN
            if finding.kind == kind and is_sure and not is_operation:
                return finding
        with suppress(NotKnownError):
            if found := rule(episode.at_peak):
                # An operation's `price` (the text on the cost of its steps) describes a
                # peak of the running process, so omit it for a past rise.
                return replace(found, price="") if is_operation else found
    return Finding(
        kind=kind,
        title="",
        evidence=(),
        steps=[by_hand(advice)],
        confidence=Confidence.LIKELY if episode.cause else Confidence.CERTAIN,
    )


def _quota(period: Period) -> Iterator[Finding]:
    forecast = period.database_forecast
    if not (forecast and forecast.limit_bytes and forecast.reached_s):
        return
    if not _is_soon(period, forecast.reached_s):
        return
    quota = f"its quota of {size(forecast.limit_bytes)}"
    yield Finding(
        kind="quota-forecast",
        severity=Severity.SOON,
        title=f"The backend grows towards its quota by {_rate(forecast.bytes_per_s)}",
        evidence=(
            _reaches(period, "the backend", quota, forecast.reached_s),
            "At the quota, etcd raises NOSPACE and rejects all writes.",
        ),
        steps=[
            run(period.present.ctl.miniet("keys")),
            *lease_renewals(period.present, of_keys=True),
            by_hand(
                "If old revisions take most of the space, compact the history. If "
                "live keys do, find out why they are not deleted."
            ),
        ],
        confidence=Confidence.LIKELY,
    )


def _is_soon(period: Period, reached_s: float) -> bool:
    left_s = reached_s - period.runs[-1].times[-1]
    return left_s <= min(SOON_S, EXTRAPOLATION_MAX * period.duration_s)


def _reaches(period: Period, subject: str, limit: str, reached_s: float) -> str:
    left_s = reached_s - period.runs[-1].times[-1]
    if left_s < 1:
        return f"{subject.capitalize()} has reached {limit}."
    return (
        f"At this rate, {subject} reaches {limit} about {duration(left_s)} after the "
        "last sample."
    )


def _rate(bytes_per_s: float) -> str:
    for unit, seconds in (("minute", 60), ("hour", 3600)):
        if bytes_per_s * seconds >= _RATE_BYTES_MIN:
            return f"{size(bytes_per_s * seconds)} per {unit}"
    return f"{size(bytes_per_s * 86400)} per day"
