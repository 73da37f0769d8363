"""Find the rises in a process's memory, and whether the last ended in an OOM kill.

A *run* is a member's metric samples from one startup to the next.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum, auto

from miniet.common.units import size
from miniet.diagnosis.doctor import trends
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.causes import Cause, cause_of
from miniet.diagnosis.doctor.finding import Confidence
from miniet.diagnosis.doctor.findings.container import unreclaimable_bytes
from miniet.diagnosis.doctor.member_facts import DEFAULT_HEAP_FACTOR
from miniet.diagnosis.doctor.moments import Run, explained
from miniet.diagnosis.doctor.thresholds import (
    GROWTH_S_MIN,
    HEALTHY_LOG_BYTES,
    LIMIT_SHARE,
    PEAK_RATIO,
    RISE_BYTES_MIN,
    SUDDEN_S,
)
from miniet.diagnosis.evidence.series import AFTER_OOM_KILL, OOM_KILLS
from miniet.memory.parts import Part
from miniet.memory.predict.calibration import READ_COPIES

_PEAKS_MAX = 8
"""The maximum number of memory peaks to examine per process, highest first. Each peak
requires two diagnoses, and lower peaks mostly have the same causes as higher ones."""
_NEAR_SHARE = 0.95
"""Two sizes count as equal if the smaller is at least this share of the larger."""
_SURVIVED_RATIO = 1.1
"""A process that survived as much memory usage earlier was probably not OOM-killed. So
its final rise suggests a kill only if the last sample exceeds this multiple of the
highest usage before that rise."""
_REACHABLE_SHARE = 0.25
"""A process that uses less than this share of its memory limit is seldom OOM-killed
before the next sample."""
_LATE_STEPS, _LATE_SHARES = 5, (0.1, 0.25)
"""To tell whether memory is still rising, look at the last 5 sample intervals, but at
no less than 10 % and no more than 25 % of the rise's duration. Go's heap is flat
between collections, so one interval shows little."""
_REST_STEPS = 6
"""A rise in memory does not suggest an OOM kill if the process then ran for this many
more samples without growing."""
_REACH_STEPS = 3
"""To judge whether a process was about to exceed its memory limit, extrapolate its
latest growth over this many more samples."""
_EARLIER_QUANTILE, _BUSY_QUANTILE = 0.95, 0.8
"""Percentiles that a memory peak without a known cause must clearly exceed to be
reported: the 95th of the samples before its rise and, if there are similar peaks, also
the 80th of all samples."""
_LOGGED_SHARE = 0.25
"""Blame a rise on the range requests in etcd's log if they explain this share of it.
The share is low because etcd logs only slow requests."""
_TOP_SHARE = 0.8
"""A peak has receded once memory falls below this share of it."""
TEETH_MIN = 2
"""The minimum number of similar peaks in a sawtooth. A single rise and fall may be just
a spike."""
_LOG_SLACK_S = 1
"""Tolerance for matching log lines to samples: some logs round times to seconds."""


class Shape(Enum):
    """How memory rose."""

    SPIKE = auto()
    GROWTH = auto()
    """Steady growth until the last sample of the process."""
    PAST_GROWTH = auto()
    """Steady growth that later stopped or receded."""
    SAWTOOTH = auto()
    """A repeated rise, which ends at each truncation of the raft log."""


@dataclass(frozen=True, slots=True)
class Episode:
    """A rise in memory between the samples at indexes `start` and `peak` of `run`."""

    run: Run
    start: int
    peak: int
    shape: Shape
    cause: Cause | None
    before: Case
    at_peak: Case
    bytes_per_s: float = 0.0

    @property
    def rise_bytes(self) -> int:
        """Size of the rise, without the page cache."""
        return round(self.run.used[self.peak] - self.run.used[self.start])

    @property
    def duration_s(self) -> float:
        """How long the rise took."""
        return self.run.times[self.peak] - self.run.times[self.start]

    @property
    def has_receded(self) -> bool:
        """Whether memory fell well below the peak again before the process ended."""
        used = self.run.used
        return min(used[self.peak :]) < _TOP_SHARE * used[self.peak]

    @property
    def is_rising(self) -> bool:
        """Whether memory was still growing just before the peak.

        It must have grown at least half as fast as over the whole rise.
        """
        times, used = self.run.times, self.run.used
        least, most = _LATE_SHARES
        share = min(max(least, _LATE_STEPS / max(1, self.peak - self.start)), most)
        late = bisect_right(times, times[self.peak] - share * self.duration_s) - 1
        rise = max(self.rise_bytes, RISE_BYTES_MIN)
        return used[self.peak] - used[late] >= share * rise / 2

    @property
    def is_healthy(self) -> bool:
        """Whether the rise is only a raft log of normal size filling up."""
        full = self.cause.full_log_bytes if self.cause else 0
        return 0 < full <= HEALTHY_LOG_BYTES and not is_near_limit(self.at_peak)


@dataclass(frozen=True, slots=True)
class Kill:
    """An OOM kill between `after_s` and `before_s`, and the rise that preceded it.

    The kill is certain if a source records it, and likely if the member restarted while
    memory rose towards a known limit. Otherwise it is only possible, because a planned
    restart or a hang looks the same.
    """

    episode: Episode
    after_s: float
    before_s: float
    confidence: Confidence
    evidence: str


def is_near_limit(case: Case) -> bool:
    """Return whether memory that cannot be reclaimed is close to a known limit."""
    limit = case.ledger.limit_bytes
    return bool(limit and unreclaimable_bytes(case) >= LIMIT_SHARE * limit)


def episodes_of(run: Run) -> Iterator[Episode]:
    """Yield a process's ongoing growth, if any, and the rises to its highest peaks."""
    used = run.used
    growing = _growth(run, run.times[-1])
    if growing:
        yield growing
    peaks, busy = trends.peaks_of(used), trends.quantile(used, _BUSY_QUANTILE)
    for peak in (_highest_rss(run, index) for index in peaks[:_PEAKS_MAX]):
        start = trends.onset_of(run.times, used, peak)
        if not trends.is_rise(used[start], used[peak]):
            continue
        episode = _episode(run, start, peak, run.times[min(peak + 1, len(used) - 1)])
        part = _part(episode)
        if growing and peak >= growing.start and part in (None, _part(growing)):
            continue
        alike = sum(PEAK_RATIO * used[other] > used[peak] for other in peaks)
        earlier = trends.quantile(used[: start + 1], _EARLIER_QUANTILE)
        if part is Part.RAFT_LOG and alike >= TEETH_MIN:
            yield replace(episode, shape=Shape.SAWTOOTH)
        # Report a peak without a known cause only if it is too high to be uncollected
        # garbage, and clearly exceeds the earlier samples. If there are similar peaks,
        # it must also clearly exceed most samples of the process.
        elif part or (
            trends.is_rise(used[start], used[peak], DEFAULT_HEAP_FACTOR)
            and trends.is_rise(earlier, used[peak])
            and (alike == 1 or trends.is_rise(busy, used[peak]))
        ):
            yield _as_growth(episode) or _as_past_growth(episode) or episode


def kill_of(run: Run, following: Run | None, end_s: float) -> Kill | None:
    """Return the OOM kill that may have ended the process by `end_s`, or None."""
    last, last_s = len(run.used) - 1, run.times[-1]
    episode = _episode(run, trends.onset_of(run.times, run.used, last), last, end_s)
    episode = _as_growth(episode) or episode
    is_sudden = episode.duration_s <= SUDDEN_S
    has_risen = trends.is_rise(run.used[episode.start], run.used[last])
    if not (is_sudden and has_risen) and (growing := _growth(run, end_s)):
        episode, has_risen, is_sudden = growing, True, False
    is_rising = episode.is_rising
    has_rested = run.used[max(0, last - _REST_STEPS)] > _NEAR_SHARE * run.used[last]
    is_suspect = has_risen and (is_rising or not has_rested) and not episode.is_healthy
    # Do not blame a kill on this rise: it is only the raft log filling up to a normal
    # size, which causes no OOM kill.
    if episode.is_healthy:
        episode = _episode(run, last, last, end_s)
    logged = logged_end(run, end_s)
    if at_s := logged.get("oom"):
        return Kill(
            episode, at_s, at_s, Confidence.CERTAIN, "The log reports the kill."
        )
    if proof := following and _proof(run, following):
        return Kill(episode, last_s, end_s, Confidence.CERTAIN, proof)
    limit = episode.at_peak.ledger.limit_bytes
    is_suspect &= run.used[last] > _SURVIVED_RATIO * max(run.used[: episode.start + 1])
    is_suspect &= run.used[last] >= _TOP_SHARE * max(run.used)
    is_suspect &= not limit or (is_sudden and run.used[last] > _REACHABLE_SHARE * limit)
    is_full = is_near_limit(episode.at_peak)
    if "stop" in logged or not (is_full or is_suspect):
        return None
    reach = run.used[last] + _REACH_STEPS * (
        run.used[last] - run.used[max(0, last - 1)]
    )
    # A kill is likely only if a restart followed. Otherwise the member may still be
    # alive, and thrashing at its memory limit.
    is_likely = following and is_rising and (is_full or (limit and reach >= limit))
    return Kill(
        episode,
        last_s,
        end_s,
        Confidence.LIKELY if is_likely else Confidence.POSSIBLE,
        "No source records an OOM kill or a clean shutdown at that time.",
    )


def logged_end(run: Run, end_s: float) -> dict[str, float | None]:
    """Return the time of each kind of event that was logged as the process ended.

    The period searched is from the last sample to `end_s`. Kinds include `oom` and
    `stop`.
    """
    log = run.log_between(run.times[-1] - _LOG_SLACK_S, end_s + _LOG_SLACK_S)
    return {event.kind: event.time_s for event in (log.events if log else ())}


def _proof(run: Run, following: Run) -> str:
    kills = run.samples[-1].series.get(OOM_KILLS)
    if kills is not None and following.samples[0].series.get(OOM_KILLS, 0) > kills:
        return "The OOM kill counter of the member's cgroup increased."
    # Kubernetes updates the pod status late, but then keeps it until the next
    # termination. So read it from the middle sample of the restarted process.
    if following.samples[len(following.samples) // 2].series.get(AFTER_OOM_KILL):
        return "Kubernetes reports the container as OOMKilled."
    return ""


def _part(episode: Episode) -> Part | None:
    return episode.cause.part if episode.cause else None


def _growth(run: Run, end_s: float) -> Episode | None:
    growth = trends.growth_of(run.times, run.used)
    if growth is None:
        return None
    episode = _episode(run, growth.start, len(run.used) - 1, end_s)
    if _part(episode) is Part.RANGES and episode.duration_s <= SUDDEN_S:
        # Not steady growth, but a burst of range requests that is still building up.
        return None
    return replace(episode, shape=Shape.GROWTH, bytes_per_s=growth.bytes_per_s)


def _highest_rss(run: Run, peak: int) -> int:
    """Return the index of the sample that reports should show for a heap peak.

    Reports show RSS. So among the sample at index `peak` and its two neighbors, choose
    the highest RSS. A neighbor qualifies only if it has about as much heap.
    """
    around = range(max(0, peak - 1), min(len(run.used), peak + 2))
    alike = (n for n in around if run.used[n] >= _NEAR_SHARE * run.used[peak])
    return max(alike, key=run.resident.__getitem__)


def _as_growth(episode: Episode) -> Episode | None:
    """Return the episode as `Shape.GROWTH` if it is steady and has not receded.

    This finds growth that `_growth` misses: too short, or below an earlier peak.
    """
    if episode.has_receded or not _is_steady(episode, len(episode.run.used) - 1):
        return None
    rate = episode.rise_bytes / episode.duration_s
    return replace(episode, shape=Shape.GROWTH, bytes_per_s=rate)


def _as_past_growth(episode: Episode) -> Episode | None:
    """Return the episode as `Shape.PAST_GROWTH` if it was steady and has a cause."""
    run, start = episode.run, episode.start
    top = run.used[start] + _NEAR_SHARE * episode.rise_bytes
    end = next(n for n in range(start, episode.peak + 1) if run.used[n] >= top)
    if not episode.cause or not _is_steady(episode, end):
        return None
    rate = (run.used[end] - run.used[start]) / (run.times[end] - run.times[start])
    return replace(episode, shape=Shape.PAST_GROWTH, bytes_per_s=rate)


def _is_steady(episode: Episode, end: int) -> bool:
    run, period = episode.run, slice(episode.start, end + 1)
    return (
        _part(episode) is not Part.RANGES
        and episode.rise_bytes >= RISE_BYTES_MIN
        and run.times[end] - run.times[episode.start] >= GROWTH_S_MIN
        and trends.is_steady(run.times[period], run.used[period])
    )


def _episode(run: Run, start: int, peak: int, end_s: float) -> Episode:
    log = run.log_between(run.times[start] - _LOG_SLACK_S, end_s + _LOG_SLACK_S)
    before, after = run.case(start), run.case(peak, log)
    rise, cause = run.used[peak] - run.used[start], None
    if rise >= RISE_BYTES_MIN:
        cause = cause_of(before, after, rise) or _profiled(run, start, peak, before)
    logged = after.facts.concurrent_range_bytes
    if not cause and READ_COPIES * logged >= max(RISE_BYTES_MIN, _LOGGED_SHARE * rise):
        text = f"The log shows {size(logged)} of concurrent responses."
        cause = Cause(Part.RANGES, text)
    if cause:
        after = explained(after, cause.part, before.ledger)
    return Episode(run, start, peak, Shape.SPIKE, cause, before, after)


def _profiled(run: Run, start: int, peak: int, before: Case) -> Cause | None:
    """Find a cause that no metric shows, from the last heap profile of the rise."""
    for detail in reversed(run.details):
        index = bisect_left(run.times, detail.time_s)
        if detail.heap and start < index <= peak:
            rise = max(RISE_BYTES_MIN, run.used[index] - run.used[start])
            return cause_of(before, run.case(index, profile=True), rise)
    return None
