"""`Monitor`: read members repeatedly, and keep their recent history."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from miniet.doctor.diagnosis import Diagnosis
from miniet.doctor.facts import Facts
from miniet.errors import MinietError
from miniet.evidence import Evidence, series
from miniet.evidence.endpoint.live import INTERRUPTED
from miniet.evidence.metrics import MetricSample, series_name, split_series
from miniet.evidence.model import History
from miniet.report.cluster_page import MemberReport

POINTS_MAX = 360
_RESCAN_S = 600
_EARLY_RESCAN_S = 60
_DRIFT_SHARE = 0.2
"""A key scan no longer describes a database whose size has changed by this much."""
_OUTDATED_SCAN = (
    "The largest prefixes are hidden because the backend size has changed by more "
    f"than {_DRIFT_SHARE:.0%} since the last key scan. They return with the next scan, "
    "in about a minute."
)


@dataclass(frozen=True, slots=True)
class Reading:
    """The last known state of every member."""

    members: Sequence[MemberReport]
    problem: str = ""
    """Why some of it is out of date."""


class Monitor:
    """Keeps `latest` up to date. Any thread may read it while one calls `refresh`.

    Args:
        members: the first evidence, with a key scan.
        collect: reads the members again; its argument is whether to scan their keys.
    """

    def __init__(
        self,
        members: Sequence[Evidence],
        collect: Callable[[bool], Sequence[Evidence]],
        diagnose: Callable[[Evidence], Diagnosis],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._collect, self._diagnose, self._clock = collect, diagnose, clock
        self._members = {_key(e): MemberReport(e, diagnose(e)) for e in members}
        self._scans = {_key(each): each for each in members}
        self._scanned_s = clock()
        self._has_drifted = False
        self.latest = Reading(list(self._members.values()))

    def refresh(self) -> None:
        """Read again. A member that does not respond keeps its last diagnosis."""
        wait_s = _EARLY_RESCAN_S if self._has_drifted else _RESCAN_S
        scans = self._clock() - self._scanned_s >= wait_s
        try:
            members = self._collect(scans)
        except (MinietError, OSError) as error:
            problem = f"Showing the last reading, and retrying: {error}"
            self.latest = replace(self.latest, problem=problem)
            return
        found = {_key(each): each for each in members if INTERRUPTED not in each.notes}
        if scans:
            self._scans |= found
            self._scanned_s, self._has_drifted = self._clock(), False
        for key, evidence in found.items():
            self._members[key] = self._continued(self._with_scan(evidence))
        away = ", ".join(m.name for key, m in self._members.items() if key not in found)
        problem = f"No response from {away}; showing the last reading." if away else ""
        self.latest = Reading(list(self._members.values()), problem)

    def _with_scan(self, evidence: Evidence) -> Evidence:
        """Reuse the last scan of keys and WAL, which costs too much to repeat."""
        scan = self._scans.get(_key(evidence), evidence)
        then, now = scan.capture.counts, evidence.capture.counts
        if scan.wal:
            # The log's total size is current; only the sizes by key and age lag.
            evidence = replace(evidence, wal=scan.wal)
            appended = now.raft_last_index - then.raft_last_index
            self._has_drifted |= appended > _DRIFT_SHARE * scan.wal.entry_count
        old, new = then.backend_in_use_bytes, now.backend_in_use_bytes
        if abs(new - old) <= _DRIFT_SHARE * old:
            return replace(evidence, keys=scan.keys)
        self._has_drifted = True
        return evidence.with_notes(_OUTDATED_SCAN) if scan.keys else evidence

    def _continued(self, evidence: Evidence) -> MemberReport:
        """Diagnose new evidence together with the member's history."""
        before = self._members.get(_key(evidence))
        if before is None or before.diagnosis.time_s >= evidence.capture.time_s:
            return before or MemberReport(evidence, self._diagnose(evidence))
        if evidence.metrics:
            samples = list(before.evidence.metrics)
            if samples:
                samples[-1] = _reduced(_with_state(before.evidence))
            samples.append(_with_state(evidence))
            del samples[:-POINTS_MAX]
            history = History(gaps=series.gaps_in(samples))
            evidence = replace(evidence, metrics=samples, history=history)
        diagnosis = self._diagnose(evidence)
        # Earlier ledgers had heap profiles, so they beat those derived from metrics.
        points = [*before.diagnosis.timeline.points, diagnosis.timeline.points[-1]]
        timeline = replace(diagnosis.timeline, points=points[-POINTS_MAX:])
        return MemberReport(evidence, replace(diagnosis, timeline=timeline))


def _with_state(evidence: Evidence) -> MetricSample:
    """Return the latest sample with alarms and limit, which etcd does not export.

    Its time and RSS become those of the ledger. A local process is read a moment after
    the scrape, and findings and chart must not show two values for one reading.
    """
    sample, capture = evidence.metrics[-1], evidence.capture
    values, health = dict(sample.series), capture.health
    if capture.process:
        values[series.RESIDENT] = capture.process.resident_bytes
    for alarm in health.alarms if health else ():
        labels = {"alarm": f"memberID:{alarm.member_id} alarm:{alarm.kind}"}
        values[series_name(series.ALARM, labels)] = 1
    if limit := Facts(evidence).limit_bytes:
        values[series.LIMIT] = limit
    return replace(sample, series=values, time_s=capture.time_s)


def _reduced(sample: MetricSample) -> MetricSample:
    """Keep only the series that the timeline reads."""
    values: dict[str, float] = {}
    for key, value in sample.series.items():
        if key.startswith((series.ALARM, series.LIMIT)):
            values[key] = value
        elif name := series.kept_name(*split_series(key)):
            values[name] = values.get(name, 0.0) + value
    return replace(sample, series=values)


def _key(evidence: Evidence) -> int | str:
    identity = evidence.identity
    sources = " ".join(origin.name for origin in evidence.origins)
    return identity.member_id or identity.instance or identity.name or sources
