"""`MemberHistory`: one member's recent readings, diagnosed together."""

from collections.abc import Callable
from dataclasses import replace

from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.evidence import Evidence, series
from miniet.diagnosis.evidence.model import History
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.memory.health import Alarm, Health
from miniet.probe.metrics import MetricSample, series_name, split_series

POINTS_MAX = 360
_RESCAN_S = 600
_EARLY_RESCAN_S = 60
_DRIFT_SHARE = 0.2
"""A key scan is outdated once the database size has changed by this share."""
_OUTDATED_SCAN = (
    "The largest prefixes are hidden because the backend size has changed by more "
    f"than {_DRIFT_SHARE:.0%} since the last key scan. They return with the next scan, "
    "in about a minute."
)


class MemberHistory:
    """Diagnoses each new reading of one member, and keeps the result in `report`."""

    def __init__(self, diagnose: Callable[[Evidence], Diagnosis]) -> None:
        self._diagnose = diagnose
        self.report: MemberReport | None = None
        self._scan: Evidence | None = None
        self._scanned_s = 0.0
        self._has_drifted = False

    def needs_scan(self, now_s: float) -> bool:
        """Return whether the next reading should scan the keys."""
        wait_s = _EARLY_RESCAN_S if self._has_drifted else _RESCAN_S
        return self._scan is None or now_s - self._scanned_s >= wait_s

    def add(self, evidence: Evidence, now_s: float, *, is_scan: bool) -> None:
        """Diagnose a new reading."""
        if is_scan:
            self._scan, self._scanned_s, self._has_drifted = evidence, now_s, False
        self.report = self._continued(self._with_scan(evidence))

    def _with_scan(self, evidence: Evidence) -> Evidence:
        """Add the last scan of keys and WAL, which is too costly for every reading."""
        scan = self._scan or evidence
        then, now = scan.capture.counts, evidence.capture.counts
        # The member was restored or recreated.
        if now.current_revision < then.current_revision:
            self._scan = None
            return evidence
        evidence = self._with_hashes(evidence, scan.capture.health)
        if scan.wal:
            # Reuse the WAL statistics of the last scan. They only split the raft log's
            # size by key and by entry age; the size itself comes from the current
            # reading.
            evidence = replace(evidence, wal=scan.wal)
            appended = now.raft_last_index - then.raft_last_index
            self._has_drifted |= appended > _DRIFT_SHARE * scan.wal.entry_count
        old, new = then.backend_in_use_bytes, now.backend_in_use_bytes
        if abs(new - old) <= _DRIFT_SHARE * old:
            return evidence.with_keys(scan.keys)
        self._has_drifted = True
        return evidence.with_notes(_OUTDATED_SCAN) if scan.keys else evidence

    def _with_hashes(self, evidence: Evidence, scanned: Health | None) -> Evidence:
        """Under a CORRUPT alarm, add the last scan's hashes if they still hold."""
        health = evidence.capture.health
        if not health or all(alarm.kind != "CORRUPT" for alarm in health.alarms):
            return evidence
        if not scanned or _hashed_state(scanned) != _hashed_state(health):
            self._has_drifted = True
            return evidence
        hashes = {each.member_id: each.data_hash for each in scanned.members}
        members = (replace(m, data_hash=hashes[m.member_id]) for m in health.members)
        health = replace(health, members=tuple(members))
        return replace(evidence, capture=replace(evidence.capture, health=health))

    def _continued(self, evidence: Evidence) -> MemberReport:
        """Diagnose new evidence together with the member's history."""
        before = self.report
        if before is None or before.diagnosis.time_s >= evidence.capture.time_s:
            return MemberReport(evidence, self._diagnose(evidence))
        if evidence.metrics:
            samples = list(before.evidence.metrics)
            if samples:
                samples[-1] = _reduced(_with_state(before.evidence))
            samples.append(_with_state(evidence))
            del samples[:-POINTS_MAX]
            history = History(gaps=series.gaps_in(samples))
            evidence = replace(evidence, metrics=tuple(samples), history=history)
        diagnosis = self._diagnose(evidence)
        # Keep the earlier points: their ledgers used heap profiles, so they are more
        # accurate than ledgers recomputed from metrics.
        points = [*before.diagnosis.timeline.points, diagnosis.timeline.points[-1]]
        timeline = replace(diagnosis.timeline, points=points[-POINTS_MAX:])
        return MemberReport(evidence, replace(diagnosis, timeline=timeline))


def _hashed_state(health: Health) -> tuple[set[Alarm], dict[int, set[int]]]:
    """Return the alarms, and the revisions that each member has reported."""
    return set(health.alarms), {
        member.member_id: {sample.revision for sample in member.revisions}
        for member in health.members
    }


def _with_state(evidence: Evidence) -> MetricSample:
    """Return the latest metric sample, completed with data from the capture.

    Series for the alarms and the memory limit are added, because etcd does not export
    them.

    The time and RSS are replaced by the capture's. A local process's RSS is read a
    moment after the scrape, so the findings and the chart would otherwise show
    different values.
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
