"""The limit policy: memory limits for the observed workload and for the worst case.

Both limits cover a restart, a defragmentation and, in a cluster, a snapshot send.
Neither is below the observed peak or the usage at an OOM kill. The worst case adds a
raft log full of the newest writes, and clients that list all keys. The limit that the
doctor advises also covers the memory that its remedies need while they run. It does not
extrapolate the write rate; only the limit predicted for after the fixes does.
`withheld` lists the facts without which there is no limit.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from miniet.common.units import MIB, rough_size, size
from miniet.diagnosis.doctor import usage
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.claims import total
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.finding import Confidence, Finding, How, Step, by_hand
from miniet.diagnosis.doctor.findings.container import (
    RAISE_LIMIT,
    highest_bytes,
    killed_bytes,
    startup_limit_bytes,
    unreclaimable_bytes,
)
from miniet.diagnosis.doctor.findings.period import kind_of
from miniet.diagnosis.doctor.findings.raft import (
    advised_flags,
    burst_bytes,
    entry_bytes,
    mean_entry_bytes,
    write_bytes,
)
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.period import Period
from miniet.diagnosis.doctor.retention import (
    advised_retention_s,
    kept_s,
    retained_batch_bytes,
)
from miniet.diagnosis.doctor.setting_forms import can_configure
from miniet.diagnosis.doctor.step_memory import steps_bytes, with_precondition
from miniet.diagnosis.doctor.thresholds import LIMIT_SHARE, NOISE_BYTES
from miniet.diagnosis.doctor.withheld import (
    CLIENTS,
    WRITE_RATE,
    unbounded_files,
    unknown_flags,
    unknown_usage,
    unknown_values,
    unknown_writes,
)
from miniet.memory.capture import Capture, Source
from miniet.memory.go_numbers import go_integer
from miniet.memory.go_sizes import ALLOCATION_FACTOR
from miniet.memory.parts import Part
from miniet.memory.predict import MemoryLimit, limit_of, under_release
from miniet.memory.predict.limit import (
    DEFRAGMENTED_COPIES,
    Observed,
    Situation,
    Term,
    rounded_limit,
)
from miniet.memory.predict.raft_log import (
    CATCH_UP,
    SNAPSHOT_COUNT,
    LogLength,
    Replication,
)
from miniet.releases import MAX_WALS, WAL_SEGMENT_BYTES

_FREED_BY = {
    "raft-log": Part.RAFT_LOG,
    "gogc": Part.GARBAGE,
    "slow-watchers": Part.WATCH_BACKLOG,
    "watchers": Part.WATCHERS,
    "connections": Part.CONNECTIONS,
    "open-calls": Part.OPEN_CALLS,
    "leases": Part.LEASES,
    "leases-without-keys": Part.LEASES,
    "auth-tokens": Part.AUTH_TOKENS,
    "v2-store": Part.V2_STORE,
    "history": Part.MAPPED_FILE,
    **{each.kind: part for part, each in OPERATIONS.items() if not each.is_routine},
}
_FIND_OUT = (
    "These steps can need more memory than the member uses now. If it has a memory "
    "limit, first remove that, or find out how much they need; see the note on the "
    "memory limit."
)
LIMIT_KINDS = ("memory-limit", "oom-kill", "limit-too-low")
_LIMIT_SUFFICES = by_hand(
    "The present limit is well above the usage at the kill. Unless it was raised since "
    "then, check whether the node ran out of memory."
)
_OPEN_WALS = 2
"""WAL files that always exist: the one being written, and a preallocated one."""
_PURGE_INTERVAL_S = 30
"""etcd deletes WAL files beyond --max-wals this often."""


@dataclass(frozen=True, slots=True)
class ReducedLimit:
    """A prediction of the limit after some fixes. Diagnose again before setting it."""

    limit_bytes: int
    go_limit_bytes: int | None
    depends_on: Sequence[str]
    """The kinds of the findings that the prediction assumes to be fixed."""


@dataclass(frozen=True, slots=True)
class Sizing:
    """Calculates a member's memory limits from its state at one point in time."""

    case: Case
    findings: Sequence[Finding] = ()
    listing_clients: int = 1
    full_log_bytes: int = 0
    """Size in bytes that the raft log reaches when full, according to a time series; 0
    if unknown."""
    replication: Replication | None = None
    """Overrides the peers, database size and write rate of `case`, for example with the
    highest write rate of a whole time series."""
    least_bytes: int = 0
    """A lower bound on the memory limit, so that it covers the usage that the findings
    report and the memory that their steps need."""
    is_past: bool = False
    """Whether `case` is a past sample of a time series. The backend of that time can no
    longer be defragmented or scanned. So the memory limit allows only for an average
    batch of defragmented records, not for the largest batch."""

    def worst_case(
        self, release: str = "", variables: Mapping[str, str] | None = None
    ) -> MemoryLimit:
        """Return the worst-case limit for a release, by default the member's own.

        Args:
            variables: Go's variables to change, such as GOGC.
        """
        capture, observed = self.case.capture, self._measurements()
        if self.case.is_running:
            capture = self._capture(self.case.facts.log_length)
        if release:
            capture = under_release(capture, release)
            observed = replace(observed, advised_flags=None)
        capture = replace(capture, flags={**capture.flags, **(variables or {})})
        return self._limit(capture, observed, self.listing_clients)

    def observed_workload(self) -> MemoryLimit:
        """Return the limit for a running member's load so far."""
        held = self.case.ledger.size(Part.RAFT_LOG)
        return self._for_entries(mean_entry_bytes(self.case, held))

    def same_traffic(self) -> MemoryLimit:
        """Return the worst-case limit if the mix of raft entries stays the same.

        Small entries, such as health probes, then keep lowering the mean entry size.
        """
        facts, observed = self.case.facts, self._measurements()
        means = facts.mean_entry_bytes, facts.recent_entry_bytes, facts.diluted_bytes
        each = max(
            mean_entry_bytes(self.case, self.case.ledger.size(Part.RAFT_LOG)),
            facts.log_heap_bytes(max(means), 1),
            self.full_log_bytes // facts.full_log_count,
        )
        mixed = replace(observed, entry_bytes=min(each, observed.entry_bytes))
        return self._limit(self._capture(facts.log_length), mixed, self.listing_clients)

    def without_forecast(self) -> MemoryLimit:
        """Return the memory limit for the load so far, without predicted growth.

        The raft log is assumed to fill up only if this process has filled it before.
        The log's present entries may come from a burst, so they do not predict the size
        of later entries.
        """
        facts, held = self.case.facts, self.case.ledger.size(Part.RAFT_LOG)
        count, mean = facts.full_log_count, mean_entry_bytes(self.case, held)
        if facts.applied_count > count:
            missing = max(0, count - facts.log_count)
            held += facts.log_heap_bytes(facts.log_payload_bytes(missing), missing)
        # The calculation multiplies the mean entry size by the length of a full log.
        # Lower the mean so that the product does not exceed `held`.
        if facts.counts.raft_last_index > count:
            mean = min(mean, held // count)
        return self._for_entries(mean)

    def _for_entries(self, mean: int) -> MemoryLimit:
        observed = replace(self._measurements(), entry_bytes=mean, fills_log=False)
        return self._limit(self._capture(self.case.facts.log_length), observed, 0)

    def after_remedies(self) -> ReducedLimit | None:
        """Return the predicted limit after the fixes.

        The result is None if nothing is fixed, or if the prediction would be
        incomplete.
        """
        case, fixed = self.case, self._fixed()
        limit = self.predicted(advised_retention_s(case, self.findings))
        hides_ranges = Part.RANGES not in fixed and not case.ledger.spike
        if case.facts.has_large_reads and hides_ranges:
            # The peak memory of the large ranges is unknown. They caused no visible
            # spike, but may have reused heap that the fixes would remove.
            return None
        if not fixed:
            return None
        return ReducedLimit(limit.limit_bytes, limit.go_limit_bytes, [*fixed.values()])

    def later_bytes(self) -> int:
        """Return the memory limit after the fixes; 0 if there are no fixes.

        Unlike `after_remedies`, this predicts the history's size from the retention
        period only if the member has run for that whole period. Otherwise the history
        keeps its present size.
        """
        case, retention = self.case, advised_retention_s(self.case, self.findings)
        has_filled = retention and case.facts.uptime_s >= kept_s(case, retention)
        if not self._fixed():
            return 0
        return self.predicted(retention if has_filled else None).limit_bytes

    def predicted(self, retention: float | None) -> MemoryLimit:
        """Return the worst-case limit after the fixes.

        `retention` is in seconds. With None, the history keeps its present size.
        """
        case, facts, ledger = self.case, self.case.facts, self.case.ledger
        fixed = self._fixed()
        length = facts.log_length.with_flags(self._flags_of_findings())
        capture, observed = self._capture(length), self._measurements()
        if Part.MAPPED_FILE in fixed and retention:
            counts = replace(
                capture.counts,
                backend_in_use_bytes=facts.live_data_bytes,
                index_revision_count=capture.counts.key_count,
                index_array_bytes=0,
            )
            capture = replace(capture, counts=counts)
        if Part.GARBAGE in fixed:
            capture = replace(capture, flags={**capture.flags, "GOGC": "100"})
        freed = sum(ledger.size(part) for part in fixed if _is_lasting(part))
        spike, spike_bytes = ledger.spike, observed.spike_bytes
        if spike and spike.suspects and spike.suspects[0].part in fixed:
            # The fixes remove the spike's main cause, but a burst of writes may have
            # added to the spike. Keep the writes' share, unless the fixes also shorten
            # the raft log.
            spike_bytes = 0 if Part.RAFT_LOG in fixed else spike.write_bytes_max
        each = burst_bytes(case, length.longest) // length.longest
        observed = replace(
            observed,
            other_bytes=observed.other_bytes - freed,
            entry_bytes=max(observed.entry_bytes, each),
            spike_bytes=spike_bytes,
            peak_resident_bytes=0,
            replay_bytes=0 if Part.RAFT_LOG in fixed else observed.replay_bytes,
            batch_bytes=retained_batch_bytes(case, retention)
            if retention
            else observed.batch_bytes,
        )
        return self._limit(capture, observed, self.listing_clients)

    def _fixed(self) -> dict[Part, str]:
        sure = (f for f in self.findings if f.confidence is not Confidence.POSSIBLE)
        return {_FREED_BY[f.kind]: f.kind for f in sure if f.kind in _FREED_BY}

    def _flags_of_findings(self) -> Mapping[str, int]:
        return next((each.flags for each in self.findings if each.flags), {})

    def _capture(self, length: LogLength) -> Capture:
        flags = {
            **self.case.capture.flags,
            SNAPSHOT_COUNT: str(length.snapshot_count),
            CATCH_UP: str(length.catch_up_count),
        }
        return replace(self.case.capture, flags=flags)

    def _limit(self, capture: Capture, observed: Observed, lists: int) -> MemoryLimit:
        facts = self.case.facts
        replication = self.replication or facts.replication
        v2_bytes = observed.fills_log * facts.v2_snapshot_bytes
        return limit_of(
            capture,
            listing_clients=lists,
            peer_count=replication.has_peers * max(1, facts.peer_count),
            observed=replace(observed, other_bytes=observed.other_bytes + v2_bytes),
            write_rate=replication.rate,
        )

    def _measurements(self) -> Observed:
        case, facts, ledger = self.case, self.case.facts, self.case.ledger
        each = max(
            entry_bytes(case),
            round(ALLOCATION_FACTOR * facts.recent_entry_bytes),
            round(ALLOCATION_FACTOR * facts.recent_write_bytes),
            facts.log_heap_bytes(write_bytes(case), 1),
            self.full_log_bytes // facts.full_log_count,
        )
        return Observed(
            other_bytes=total(e for e in ledger.entries if _is_lasting(e.part)),
            entry_bytes=each,
            data_bytes=facts.live_data_bytes,
            spike_bytes=facts.heap_peak_bytes if ledger.spike else 0,
            peak_resident_bytes=max(
                ledger.peak_bytes or ledger.resident_bytes or 0, self.least_bytes
            ),
            replay_bytes=0 if self.is_past else facts.wal_replay_bytes,
            pinned_bytes=pinned_bytes(facts),
            batch_bytes=facts.batch_bytes if self.is_past else facts.batch_bytes_max,
            can_set_go_limit=can_configure(case.evidence.context, "GOMEMLIMIT"),
            advised_flags=self._flags_of_findings()
            or advised_flags(case, self.replication),
        )


def limit_text(limit_bytes: int, go_limit_bytes: int | None) -> str:
    """Format a memory limit, with the GOMEMLIMIT that it requires."""
    text = f"{limit_bytes // MIB} MiB"
    return (
        f"{text}, with GOMEMLIMIT={go_limit_bytes // MIB}MiB"
        if go_limit_bytes
        else text
    )


@dataclass(frozen=True, slots=True)
class Advice:
    """A member's memory limits, and its findings, adjusted to agree with them."""

    findings: Sequence[Finding]
    worst_case: MemoryLimit | None = None
    observed: MemoryLimit | None = None
    after_remedies: ReducedLimit | None = None
    withheld: str = ""
    """The missing fact that prevents advising a limit, if any."""
    startup_bytes: int | None = None
    with_fixes: MemoryLimit | None = None
    same_traffic: MemoryLimit | None = None

    def leaves_open(self, limit_bytes: int) -> bool:
        """Return whether `limit_bytes` may be too low, yet no finding reports it."""
        needed = self.observed.unreclaimable_bytes if self.observed else 0
        is_reported = any(each.kind in LIMIT_KINDS for each in self.findings)
        return not is_reported and (bool(self.withheld) or limit_bytes < needed)


def advise(period: Period, findings: Sequence[Finding], listing_clients: int) -> Advice:
    """Return the memory limits that suffice throughout a period."""
    case, facts = period.present, period.present.facts
    if not case.knows("backend_in_use_bytes"):
        return Advice(findings)
    if not case.is_running:
        return _for_startup(case, findings)
    if case.ledger.resident_bytes is None:
        return Advice(findings)
    if missing := unknown_usage(period):
        return Advice(_raising_first(case, findings, None), withheld=missing)
    logs = [each.cause.full_log_bytes for each in period.episodes if each.cause]
    full_log, least = max(logs, default=0), _least_bytes(period, findings)
    now = Sizing(case, findings, listing_clients, full_log, facts.replication, least)
    sizings = [replace(now, case=at, is_past=at is not case) for at in period.peaks]
    steps = steps_bytes(facts, findings, Sizing(case, findings).observed_workload())
    least = max(least, steps, *(each.later_bytes() for each in sizings))
    raised = [replace(each, least_bytes=least) for each in sizings]
    needed = max((each.observed_workload() for each in raised), key=_size)
    findings = _in_agreement(case, findings, needed, sizings)
    if missing := unbounded_files(case):
        return Advice(_raising_first(case, findings, None), withheld=missing)
    is_too_low = any(each.kind in LIMIT_KINDS for each in findings)
    must_rise = is_too_low or any(s.lacks_limit for f in findings for s in f.steps)
    findings = _raising_first(case, findings, steps, must_rise * needed.limit_bytes)
    sizing = max(sizings, key=lambda each: each.worst_case().limit_bytes)
    worst_case = replace(sizing, least_bytes=least).worst_case()
    lacks_writes = all(map(unknown_writes, period.peaks))
    if missing := (
        unknown_values(case)
        or lacks_writes * unknown_writes(case)
        or unknown_flags(case)
        or worst_case.lacks_write_rate * f"{WRITE_RATE}; also pass a recording"
    ):
        return Advice(findings, withheld=missing)
    # The worst case assumes a full raft log under the present flags. If a finding
    # lowers those flags, the log never gets that long, so advise the limit for the
    # observed workload instead.
    advised = needed if is_too_low or any(each.flags for each in findings) else None
    return Advice(
        [_naming_limit(each, advised or worst_case) for each in findings],
        worst_case,
        observed=max((each.observed_workload() for each in sizings), key=_size),
        after_remedies=_after_remedies(period, sizings),
        with_fixes=advised,
        same_traffic=max((each.same_traffic() for each in raised), key=_size),
    )


def _for_startup(case: Case, findings: Sequence[Finding]) -> Advice:
    """Return what etcd needs to start on a member's files. They show no clients."""
    startup = startup_limit_bytes(case)
    if case.capture.source is Source.SNAPSHOT:
        startup *= not case.files.damages
    elif case.knows("raft_entry_count"):
        load = Sizing(case, findings).observed_workload()
        steps = steps_bytes(case.facts, findings, load)
        startup = max(startup, rounded_limit(steps))
        findings = _raising_first(case, findings, steps)
    else:
        startup = 0
    return Advice(findings, withheld=CLIENTS, startup_bytes=startup or None)


def may_cover_old_wal(case: Case, limit: MemoryLimit) -> bool:
    """Return whether `limit` may be inflated by the WAL from before a flag change.

    The first startup with lower raft log flags still replays the old, longer WAL.
    """
    facts, spike = case.facts, case.ledger.spike
    is_first_startup = facts.has_replayed_long_wal
    if not (case.is_running and facts.is_restarted):
        return False
    if not (is_first_startup or facts.has_low_log_flags):
        return False
    full = facts.log_heap_bytes(write_bytes(case), 1) * facts.full_log_count
    if facts.has_replayed_log and case.ledger.size(Part.RAFT_LOG) > full + NOISE_BYTES:
        return True  # the replayed entries are still in the heap
    is_from_peak = limit.largest.situation is Situation.SPIKE or limit.terms[Term.PEAK]
    if spike is None or not is_from_peak:
        return False
    has_other_cause = any(usage.spike_bytes(case, each.part) for each in spike.suspects)
    return is_first_startup or not has_other_cause


def _naming_limit(finding: Finding, limit: MemoryLimit) -> Finding:
    """Replace the step "Raise the memory limit" with one that states `limit`."""
    if not (finding.steps and finding.steps[0].lacks_limit):
        return finding
    advised = limit_text(limit.limit_bytes, limit.go_limit_bytes)
    text = f"First set the memory limit to at least {advised}."
    step = Step(How.BY_HAND, text, demands_limit=True, limit_request=text)
    return replace(finding, steps=[step, *finding.steps[1:]])


def _raising_first(
    case: Case, findings: Sequence[Finding], needed: int | None, advised: int = 0
) -> Sequence[Finding]:
    """Make a higher limit the precondition of steps that may exceed the present one.

    Args:
        needed: the peak bytes during the steps; None if unknown.
        advised: the limit in bytes that a finding already advises.
    """
    present = case.ledger.limit_bytes
    if case.is_miniet or (not present and case.facts.own_cgroup):
        return findings
    if needed is None:
        return with_precondition(findings, _FIND_OUT)
    if needed <= (present or highest_bytes(case)):
        return findings
    action = (
        "raise the memory limit to" if present else "check that any memory limit is"
    )
    least = rounded_limit(max(needed, advised)) // MIB
    text = f"The fixes need more memory, so first {action} at least {least} MiB."
    if case.facts.needs_value_sizes:
        return with_precondition(findings, _FIND_OUT)
    return with_precondition(findings, text, demands_limit=True)


def _size(limit: MemoryLimit | ReducedLimit) -> int:
    return limit.limit_bytes


def _least_bytes(period: Period, findings: Sequence[Finding]) -> int:
    """Return the lowest limit that leaves a safe margin above all recorded usage.

    It is 0 unless a finding reports an OOM kill or usage near the limit.
    """
    if not any(finding.kind in ("memory-limit", "oom-kill") for finding in findings):
        return 0
    ends = [kill.episode.at_peak for kill in period.kills]
    sizes = [end.ledger.limit_bytes or unreclaimable_bytes(end) for end in ends]
    most = max(highest_bytes(period.present), killed_bytes(period.present), *sizes)
    return int(most / LIMIT_SHARE) + 1


def _after_remedies(period: Period, sizings: Sequence[Sizing]) -> ReducedLimit | None:
    """Return the memory limit that is predicted to suffice after the fixes.

    Return None unless there is a prediction for every peak, and the fixes remove the
    cause of every OOM kill.
    """
    limits = [sizing.after_remedies() for sizing in sizings]
    if None in limits or (period.present.facts.was_oom_killed and not period.kills):
        return None
    limit = max(filter(None, limits), key=_size)
    causes = {kind_of(kill.episode) for kill in period.kills}
    return limit if causes.issubset(limit.depends_on) else None


def _in_agreement(
    case: Case,
    findings: Sequence[Finding],
    needed: MemoryLimit,
    sizings: Sequence[Sizing],
) -> list[Finding]:
    """Make the findings agree with `needed` on whether the limit is too low.

    If the current limit is too low and no finding says so, add a finding. If the limit
    suffices, remove the advice to raise it, unless value sizes are unknown.
    """
    if not any(finding.kind in ("memory-limit", "oom-kill") for finding in findings):
        too_low = limit_too_low(case, needed)
        if too_low and not _rests_on_forecast(case, findings, sizings):
            return [*findings, too_low]
        return list(findings)
    is_too_low = (case.ledger.limit_bytes or 0) < needed.limit_bytes
    if is_too_low or case.facts.needs_value_sizes:
        return list(findings)
    return [
        replace(f, steps=[_LIMIT_SUFFICES if s == RAISE_LIMIT else s for s in f.steps])
        for f in findings
    ]


def _rests_on_forecast(
    case: Case, findings: Sequence[Finding], sizings: Sequence[Sizing]
) -> bool:
    """Return whether the limit is too low only because of predicted raft log growth.

    The result is False if a finding already reports the raft log.
    """
    if any(finding.kind == "raft-log" for finding in findings):
        return False
    return not any(limit_too_low(case, each.without_forecast()) for each in sizings)


def limit_too_low(case: Case, needed: MemoryLimit) -> Finding | None:
    """Find a limit under which a routine event would kill the member."""
    present, least = case.ledger.limit_bytes, needed.unreclaimable_bytes
    advised = limit_text(needed.limit_bytes, needed.go_limit_bytes)
    advice = f"Raise the memory limit to at least {advised}."
    step = Step(How.BY_HAND, advice, demands_limit=True)
    if unbounded_files(case) or unknown_values(case):
        step = by_hand("Raise the memory limit; see the note on it.")
    is_defragmentation = needed.largest.situation is Situation.DEFRAGMENTATION
    if is_defragmentation and not unknown_values(case):
        likely, most = case.facts.batch_range
        # Do not report the memory limit as too low for the worst-case defragmentation
        # alone. Compare it with the memory for a batch of the likely size.
        least -= DEFRAGMENTED_COPIES * (most - likely)
    if present is None or present >= least:
        return None
    return Finding(
        kind="limit-too-low",
        title=f"The memory limit of {size(present)} is too low for this workload",
        evidence=(
            f"The member needs at least {rough_size(least)} of "
            f"unreclaimable memory {needed.largest.situation.label}.",
        ),
        steps=[step],
        confidence=Confidence.LIKELY,
    )


def pinned_bytes(facts: Facts) -> int:
    """Return the peak bytes of files on tmpfs, or of locked database pages."""
    counts = facts.counts
    if not facts.tmpfs_bytes:
        return max(facts.locked_bytes, facts.lockable_bytes)
    rate = facts.replication.rate
    # etcd preallocates one more WAL file, and deletes none newer than its snapshot.
    files = (go_integer(facts.setting("max-wals")) or MAX_WALS) + 1
    each = max(facts.mean_entry_bytes, facts.knows_mean_write * facts.mean_write_bytes)
    unsnapped = facts.snapshot_count * each + _OPEN_WALS * WAL_SEGMENT_BYTES
    wal = max(files * WAL_SEGMENT_BYTES, unsnapped)
    wal += round(rate.bytes_per_s * _PURGE_INTERVAL_S) if rate else 0
    # A defragmentation, or a received snapshot, writes a second database file.
    second = (
        counts.backend_size_bytes if facts.has_peers else counts.backend_in_use_bytes
    )
    return max(facts.tmpfs_bytes, wal + counts.backend_size_bytes) + second


def _is_lasting(part: Part) -> bool:
    is_held = part.is_live or part is Part.UNEXPLAINED
    return is_held and part is not Part.RAFT_LOG and part not in OPERATIONS
