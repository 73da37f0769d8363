"""`Period`: what a member's samples show over time, and its `Timeline`."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import pairwise

from miniet.common.units import counted, duration, size, utc
from miniet.diagnosis.doctor import trends
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.episodes import (
    TEETH_MIN,
    Episode,
    Kill,
    Shape,
    episodes_of,
    is_near_limit,
    kill_of,
    logged_end,
)
from miniet.diagnosis.doctor.finding import Confidence
from miniet.diagnosis.doctor.findings.container import unreclaimable_bytes
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.moments import OPEN_ENDED, Run, explained, runs_of
from miniet.diagnosis.doctor.thresholds import HEALTHY_LOG_BYTES, RISE_BYTES_MIN
from miniet.diagnosis.doctor.timeline import Event, EventKind, Forecast, Point, Timeline
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.model import History
from miniet.memory.parts import Part
from miniet.probe.health import parse_alarms
from miniet.probe.metrics import MetricSample
from miniet.probe.traffic import RAFT_SNAPSHOTS

POINTS = 400
_RUNS_MAX = 20
"""In a crash loop, only the first process and this many of the latest are examined."""
_FULL_SHARE = 0.99
"""A database at this share of its quota counts as full. etcd rejects the write that
would exceed the quota, so the file may never reach it."""
_WRITTEN = (Part.RAFT_LOG, Part.INDEX, Part.LEASES)
"""The uses of memory that grow through writes, and so stop growing once the database is
full."""
_COUNTED_EVENTS = {
    "etcd_debugging_mvcc_compact_revision": EventKind.COMPACTION,
    "etcd_disk_backend_defrag_duration_seconds_count": EventKind.DEFRAGMENTATION,
    RAFT_SNAPSHOTS: EventKind.RAFT_SNAPSHOT,
}
ASK_WHY = (
    "To learn why, look for a clean shutdown in etcd's log, and for an OOM kill in the "
    "kernel log (`journalctl -k`) or the pod's status. `miniet doctor` reads all three."
)
_NEEDED = {
    "process_start_time_seconds": "restart times",
    "go_memstats_next_gc_bytes": "the live heap",
    "etcd_server_proposals_applied_total": "the raft log",
    "etcd_debugging_mvcc_watcher_total": "watch leaks",
    "etcd_network_client_grpc_sent_bytes_total": "large ranges",
    "grpc_server_started_total": "large ranges",
}


class Period:
    """A member's history up to the `present` case.

    It lists the member's runs (one per process), its memory rises, and its OOM kills.
    All three lists are empty if the evidence is not a time series.
    """

    def __init__(self, present: Case) -> None:
        self.runs = runs = runs_of(present)
        self.history = present.evidence.history or History()
        self.kills: list[Kill] = []
        self.episodes: list[Episode] = []
        pairs = list(zip(runs, [*runs[1:], None], strict=False))
        for run, following in pairs[:1] + pairs[1:][-_RUNS_MAX:]:
            episodes = list(episodes_of(run))
            end_s = _restart_s(run, following) if following else self.down_s
            if end_s and (kill := kill_of(run, following, end_s)):
                if following is runs[-1]:
                    kill = _with_pod_status(kill, present)
                self.kills.append(kill)
                start = kill.episode.start
                episodes = [e for e in episodes if e.peak <= start or e.has_receded]
                episodes.append(kill.episode)
            self.episodes += episodes
        self.present = present
        if runs:
            self.present = self._explained(present, runs[-1], len(runs[-1].times) - 1)

    @property
    def down_s(self) -> float | None:
        """When the member failed to respond; None if it has responded since."""
        down_s = self.history.down_s
        return down_s if down_s and self.runs and down_s > self._end_s else None

    @property
    def peaks(self) -> list[Case]:
        """The states that a memory limit must cover: the present and each past peak."""
        cases = [self.present, *(episode.at_peak for episode in self.episodes)]
        if run := max(self.runs, key=lambda run: max(run.resident), default=None):
            cases.append(self._case(run, run.resident.index(max(run.resident))))
        return cases

    @cached_property
    def has_healthy_log(self) -> bool:
        """Whether the raft log was truncated repeatedly, and has a normal full size."""
        facts = self.present.facts
        if not self.runs or facts.release.memory_snapshot_count:
            return False
        ends = ((run.samples[0].series, run.samples[-1].series) for run in self.runs)
        cycles = sum(
            b.get(RAFT_SNAPSHOTS, 0) - a.get(RAFT_SNAPSHOTS, 0) for a, b in ends
        )
        is_small = 0 < _full_log_bytes(self.present) <= HEALTHY_LOG_BYTES
        return cycles >= TEETH_MIN and is_small and not is_near_limit(self.present)

    @cached_property
    def growing(self) -> Episode | None:
        """The episode of memory growth that is still going on, if any."""
        for episode in self.episodes:
            is_current = episode.run is self.runs[-1] and not self.down_s
            is_growth = episode.shape is Shape.GROWTH and not episode.is_healthy
            if is_current and is_growth and not self.is_stopped_by_quota(episode):
                return episode
        return None

    @cached_property
    def is_database_full(self) -> bool:
        """Whether etcd currently rejects writes because of its quota."""
        facts = self.present.facts
        if facts.has_no_space_alarm:
            return True
        quota = facts.total("etcd_server_quota_backend_bytes")
        return 0 < _FULL_SHARE * quota <= facts.counts.backend_size_bytes

    def is_stopped_by_quota(self, episode: Episode) -> bool:
        """Return whether writes made memory grow until the database was full."""
        is_latest = episode.run is self.runs[-1] and not episode.has_receded
        is_written = episode.cause is not None and episode.cause.part in _WRITTEN
        return is_latest and is_written and self.is_database_full

    @cached_property
    def memory_forecast(self) -> Forecast | None:
        """The forecast of when unreclaimable memory reaches the limit."""
        if self.growing is None:
            return None
        ledger, cause = self.present.ledger, self.growing.cause
        rate, limit, reached_s = self.growing.bytes_per_s, ledger.limit_bytes, None
        if limit:
            room = max(0, limit - unreclaimable_bytes(self.present))
            reached_s = self._end_s + room / rate
            if cause and cause.full_log_bytes:  # a raft log stops growing when full
                more = cause.full_log_bytes - ledger.size(Part.RAFT_LOG)
                if self.present.facts.heap_factor * more < room:
                    reached_s = None
        return Forecast("memory", rate, limit, reached_s)

    @cached_property
    def database_forecast(self) -> Forecast | None:
        """The forecast of when the database reaches its quota; None once it has."""
        if self.is_database_full:
            return None
        sizes = {
            series.time_of(sample): found
            for run in self.runs
            for sample in run.samples
            if (found := _database_bytes(sample))
        }
        growth = trends.growth_of([*sizes], [*sizes.values()]) if sizes else None
        if growth is None:
            return None
        quota = self.present.facts.total("etcd_server_quota_backend_bytes")
        if quota <= 0:
            return Forecast("database", growth.bytes_per_s, None, None)
        left_s = max(0, quota - sizes[max(sizes)]) / growth.bytes_per_s
        return Forecast("database", growth.bytes_per_s, quota, self._end_s + left_s)

    @property
    def duration_s(self) -> float:
        """The time from the first sample to the last."""
        return self._end_s - self.runs[0].times[0]

    def notes(self) -> Iterator[str]:
        """Yield notes on missing metrics, replaced members and unexplained restarts."""
        if not self.runs or self.present.is_miniet:
            return
        metric = self.present.evidence.metric
        missing = [
            f"{n} (for {use})" for n, use in _NEEDED.items() if metric(n) is None
        ]
        if missing:
            yield f"The time series lacks {', '.join(missing)}."
        killed, unexplained = {kill.episode.run for kill in self.kills}, []
        for run, following in pairwise(self.runs):
            at_s = _restart_s(run, following)
            old, new = (series.identity_of(r.samples[0]) for r in (run, following))
            if old.member_id and new.member_id and old.member_id != new.member_id:
                yield (
                    f"Member {old.member_id:x} was replaced by {new.member_id:x} at "
                    f"{utc(at_s)}."
                )
            elif run not in killed and "stop" not in logged_end(run, at_s):
                unexplained.append(at_s)
        if unexplained:
            yield (
                f"No cause is visible for {counted(len(unexplained), 'restart')}"
                f"{', the last' if unexplained[1:] else ''} at {utc(unexplained[-1])}. "
                + ASK_WHY
            )

    def timeline(self) -> Timeline:
        """Return the ledgers, events and forecasts of the period."""
        present = self.present
        database = present.capture.counts.backend_size_bytes or None
        if not self.runs:
            point = Point(present.capture.time_s, present.ledger, database)
            return Timeline(points=[point])
        steps = self._steps()
        points = [
            Point(
                run.times[n], self._case(run, n).ledger, _database_bytes(run.samples[n])
            )
            for run, n in steps[:-1]
        ]
        events = [*self._events(), *_changes([run.samples[n] for run, n in steps])]
        forecasts = (self.memory_forecast, self.database_forecast)
        return Timeline(
            points=[*points, Point(self._end_s, present.ledger, database)],
            events=sorted(events, key=lambda event: event.time_s),
            forecasts=list(filter(None, forecasts)),
            summary=self._summary(),
        )

    @property
    def _end_s(self) -> float:
        return self.runs[-1].times[-1]

    def _case(self, run: Run, index: int) -> Case:
        return self._explained(run.case(index, profile=True), run, index)

    def _explained(self, case: Case, run: Run, index: int) -> Case:
        """Attribute a sample's extra memory to the cause of an earlier rise.

        The latest rise that has not receded by sample `index` is used.
        """
        begun = (e for e in self.episodes if e.run is run and e.start < index)
        for episode in sorted(begun, key=lambda episode: -episode.start):
            half = run.used[episode.start] + episode.rise_bytes / 2
            is_high = all(run.used[n] >= half for n in range(episode.peak, index + 1))
            if episode.cause and is_high and not episode.is_healthy:
                if episode.cause.part not in OPEN_ENDED:
                    continue
                return explained(case, episode.cause.part, episode.before.ledger)
            if not episode.cause and episode.shape is Shape.GROWTH:
                # The traffic during this growth matched no known cause. Report the
                # growth as unexplained, even if this sample alone suggests a cause.
                return explained(case, Part.UNEXPLAINED, episode.before.ledger)
        if not self.has_healthy_log:
            return case
        # No metric shows how full the raft log is between truncations. So attribute the
        # unexplained memory to the log, unless that would make it much larger than a
        # full log.
        ledger = case.ledger
        most = ledger.size(Part.RAFT_LOG) + ledger.size(Part.UNEXPLAINED)
        if most > _full_log_bytes(case) + RISE_BYTES_MIN:
            return case
        return explained(
            case, Part.RAFT_LOG, Ledger(entries=[ledger.entry(Part.WATCH_BACKLOG)])
        )

    def _steps(self) -> list[tuple[Run, int]]:
        steps = [(run, n) for run in self.runs for n in range(len(run.times))]
        times = [run.times[n] for run, n in steps]
        kept = series.thin(times, [run.resident[n] for run, n in steps], POINTS)
        marks = {e.run.times[n] for e in self.episodes for n in (e.start, e.peak)}
        marks |= {run.times[n] for run in self.runs[-_RUNS_MAX:] for n in (0, -1)}
        return [step for n, step in enumerate(steps) if n in kept or times[n] in marks]

    def _events(self) -> Iterator[Event]:
        for run, following in pairwise(self.runs):
            yield Event(EventKind.RESTART, _restart_s(run, following), "restart")
        for kill in self.kills:
            doubt = f" ({kill.confidence})" * (
                kill.confidence is not Confidence.CERTAIN
            )
            yield Event(
                EventKind.OOM_KILL, kill.after_s, f"OOM kill{doubt}", kill.before_s
            )
        for episode in self.episodes:
            is_spike = episode.shape is Shape.SPIKE and not episode.is_healthy
            if is_spike and episode.rise_bytes >= RISE_BYTES_MIN:
                text = f"RSS peaks at {size(episode.run.resident[episode.peak])}"
                yield Event(EventKind.SPIKE, episode.run.times[episode.peak], text)
        for gap in self.history.gaps:
            yield Event(EventKind.GAP, gap.start_s, "no samples", gap.end_s)
        if self.down_s:
            yield Event(EventKind.GAP, self._end_s, "no response", self.down_s)
        yield from self._alarms()

    def _alarms(self) -> Iterator[Event]:
        active: list[str] = []
        for sample in (sample for run in self.runs for sample in run.samples):
            found = [name for name in sample.series if name.startswith(series.ALARM)]
            for alarm in parse_alarms([name for name in found if name not in active]):
                yield Event(
                    EventKind.ALARM, series.time_of(sample), f"{alarm.kind} alarm"
                )
            active = found

    def _summary(self) -> str:
        sizes = [each for run in self.runs for each in run.resident]
        text = (
            f"In the {duration(self.duration_s)} until {utc(self._end_s)}, RSS was "
            f"between {size(min(sizes))} and {size(max(sizes))}"
        )
        if restarts := len(self.runs) - 1:
            text += f", with {counted(restarts, 'restart')}"
        if missing_s := sum(gap.end_s - gap.start_s for gap in self.history.gaps):
            text += f" (no samples for {duration(missing_s)})"
        if any(episode.shape is Shape.SAWTOOTH for episode in self.episodes):
            text += "; the sawtooth comes from raft log truncation"
        return f"{text}."


def _with_pod_status(kill: Kill, present: Case) -> Kill:
    """Mark a kill as likely if the pod's last termination was an OOM kill.

    The time of that termination is unknown, so it cannot make the kill certain.
    """
    is_recorded = present.evidence.configuration.was_oom_killed
    if not is_recorded or kill.confidence is Confidence.CERTAIN:
        return kill
    evidence = "The container's status gives OOMKilled as its last termination."
    return replace(kill, confidence=Confidence.LIKELY, evidence=evidence)


def _full_log_bytes(case: Case) -> int:
    facts = case.facts
    return max(facts.mean_entry_bytes, facts.recent_entry_bytes) * facts.full_log_count


def _restart_s(run: Run, following: Run) -> float:
    """Return the start time of `following`, clamped to the gap between the runs.

    The member's clock may differ from the clock that dated the samples.
    """
    return min(max(following.started_s, run.times[-1]), following.times[0])


def _database_bytes(sample: MetricSample) -> int | None:
    return int(max(sample.series.get(name, 0) for name in series.DATABASE)) or None


def _changes(samples: Sequence[MetricSample]) -> Iterator[Event]:
    """Yield compactions, defragmentations and raft snapshots between the samples.

    Each pair of adjacent samples yields at most one event of each kind.
    """
    for old, new in pairwise(samples):
        for name, kind in _COUNTED_EVENTS.items():
            if name in old.series and new.series.get(name, -1) > max(
                0, old.series[name]
            ):
                yield Event(kind, series.time_of(new), kind.replace("-", " "))
