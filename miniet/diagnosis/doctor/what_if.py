"""Predict a diagnosed member's peak memory under another workload or configuration.

The prediction starts from the ledger. The raft log and list responses are calculated
from the scenario; every other part changes by as much as the model of
`miniet.memory.predict` does. So memory that the model cannot see, such as a leak, stays
in the prediction.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from miniet.common.units import duration, format_seconds, size
from miniet.diagnosis.doctor import rates
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import How, Step, by_hand
from miniet.diagnosis.doctor.findings.raft import entry_bytes, knows_entry_bytes
from miniet.diagnosis.doctor.heap_owners import PART_OF
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.limit import pinned_bytes
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.remedies import change_settings
from miniet.diagnosis.doctor.retention import (
    HOUR_S,
    kept_s,
    retained_batch_bytes,
    retention_s,
)
from miniet.memory.counts import Counts
from miniet.memory.go_sizes import size_class
from miniet.memory.parts import Entry, Method, Part
from miniet.memory.predict import (
    GoModel,
    MemoryLimit,
    Profile,
    memory_limit,
    profile_of,
)
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.limit import LEARNT_ENTRIES, Observed, Situation
from miniet.memory.predict.planned_member import pair_bytes, request_bytes
from miniet.memory.predict.raft_log import (
    CATCH_UP,
    RESTART_READS_WAL,
    SNAPSHOT_COUNT,
    SNAPSHOT_COUNT_MIN,
    LogLength,
    WriteRate,
)
from miniet.probe.flags import Form
from miniet.probe.traffic import DELETE_TOTAL, PUT_TOTAL
from miniet.releases import CATCHUP_ENTRIES, MAX_REQUEST_BYTES, release_of

_WEEK_S = 7 * 24 * HOUR_S
_RECALCULATED = (Part.RAFT_LOG, *OPERATIONS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A workload and a configuration."""

    release: str
    value_bytes: int
    """Mean size of a write."""
    writes_per_s: float | None
    """The write rate; None if unknown."""
    retention_s: float | None
    """The history retention. With None, there is no periodic compaction, and the
    history keeps its present size."""
    data_bytes: int
    """Size of the database pages that hold the live keys."""
    snapshot_count: int
    catch_up_count: int
    list_count: int = 0
    """Concurrent range requests for all keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The prediction for a scenario."""

    ledger: Ledger
    """RSS with a full raft log, right before a garbage collection."""
    limit: MemoryLimit
    steps: Sequence[Step]
    """The settings to change."""
    notes: Sequence[str]


def present_scenario(case: Case, release: str = "") -> Scenario:
    """Return the member's workload and settings.

    Args:
        release: another etcd release; default settings then become its defaults.
    Raises:
        ValueError: there is no such release, or too little evidence to predict from.
    """
    facts = case.facts
    if not facts.knows("backend_in_use_bytes", "key_count"):
        raise ValueError("a prediction needs the member's endpoint, metrics or data")
    target = release_of(release) if release else facts.release
    is_default = facts.snapshot_count == facts.release.snapshot_count
    is_default &= "snapshot-count" not in _written_settings(case)
    has_catch_up = target.catch_up_flag or target == facts.release
    return Scenario(
        release=target.name,
        value_bytes=_write_bytes(case),
        writes_per_s=_writes_per_s(case),
        retention_s=retention_s(case),
        data_bytes=facts.live_data_bytes,
        snapshot_count=target.snapshot_count if is_default else facts.snapshot_count,
        catch_up_count=facts.catch_up_count if has_catch_up else CATCHUP_ENTRIES,
    )


def what_if(case: Case, scenario: Scenario) -> Outcome:
    """Predict the member's memory once it has run under `scenario` for a long time.

    Raises:
        ValueError: a setting is unsafe, or the release does not have it.
    """
    projection = _Projection(case, scenario)
    return Outcome(
        steps=list(_steps(case, scenario)),
        ledger=projection.ledger(),
        limit=projection.limit,
        notes=list(filter(None, projection.notes())),
    )


def _write_bytes(case: Case) -> int:
    """Return the mean write size, from the raft log's entries if possible.

    Those entries also reflect batches and failed transactions.
    """
    facts = case.facts
    is_known = facts.log_count >= LEARNT_ENTRIES and knows_entry_bytes(case)
    if is_known and case.ledger.size(Part.RAFT_LOG):
        return entry_bytes(case)
    return max(1, facts.mean_put_bytes or facts.mean_record_bytes)


def _writes_per_s(case: Case) -> float | None:
    """Return the write rate from the recent samples, or else the mean since startup."""
    facts, samples = case.facts, case.evidence.metrics
    if (puts := rates.recent_rate(samples, *PUT_TOTAL)) is not None:
        return puts + (rates.recent_rate(samples, *DELETE_TOTAL) or 0)
    return facts.key_change_count / max(1, facts.uptime_s) if facts.uptime_s else None


def _write_rate(case: Case, scenario: Scenario) -> WriteRate | None:
    """Return the write rate to assume while a follower restarts in a scenario."""
    typed, seen = scenario.writes_per_s, case.facts.replication.rate
    if typed is None or (seen and typed == _writes_per_s(case)):
        if seen is None or scenario.value_bytes == _write_bytes(case):
            return seen
        typed = seen.entries_per_s
    return WriteRate(typed, typed * scenario.value_bytes)


def _is_compacted(case: Case) -> bool:
    """Return whether compactions are regular, or one happened between the samples."""
    revisions = {
        sample.series.get("etcd_debugging_mvcc_compact_revision")
        for sample in case.evidence.metrics
    }
    return case.facts.compacts_regularly or len(revisions - {None}) > 1


def _written_settings(case: Case) -> set[str]:
    settings = case.evidence.configuration.settings
    return {name for name, each in settings.items() if each.form is not Form.REPORTED}


class _Projection:
    """The member's contents and memory under a scenario."""

    def __init__(self, case: Case, scenario: Scenario) -> None:
        self.case, self.scenario, self.facts = case, scenario, case.facts
        is_same = scenario.release == case.facts.release.name
        self.profile = case.facts.profile if is_same else profile_of(scenario.release)
        release = self.profile.release
        length = LogLength(release, scenario.snapshot_count, scenario.catch_up_count)
        self.log_count = length.longest
        self.entry_bytes = self.put_bytes = scenario.value_bytes
        if scenario.value_bytes == _write_bytes(case):
            self.put_bytes = case.facts.mean_put_bytes or self.put_bytes
        else:
            request = size_class(request_bytes(self.put_bytes, 1), self.profile.go)
            slot = release.entry_slot_bytes + release.entry_object_bytes
            self.entry_bytes = round(request + slot)

    @cached_property
    def counts(self) -> Counts:
        """The member's counts right before a compaction and a log truncation."""
        scenario, now = self.scenario, self.facts.counts
        old, history = self.facts.old_revision_count, self.facts.history_bytes
        if scenario.retention_s and scenario.writes_per_s is not None:
            old = round(scenario.writes_per_s * kept_s(self.case, scenario.retention_s))
            history = round(old * pair_bytes(self.put_bytes))
        return replace(
            now,
            raft_entry_count=self.log_count,
            raft_last_index=self.log_count + scenario.snapshot_count,
            index_revision_count=now.key_count + old,
            index_array_bytes=0,
            backend_in_use_bytes=scenario.data_bytes + history,
            backend_size_bytes=scenario.data_bytes + history,
        )

    @cached_property
    def lasting(self) -> Counter[Part]:
        """Live bytes by part, except for the raft log and list responses."""
        ledger = self.case.ledger
        sizes = self._modelled(self.counts, self.profile)
        if not self.facts.is_miniet:
            sizes.subtract(self._modelled(self.facts.counts, self.facts.profile))
            sizes.update({p: ledger.size(p) for p in Part if p.is_live})
            sizes[Part.UNEXPLAINED] = ledger.size(Part.UNEXPLAINED)
        return +Counter({p: n for p, n in sizes.items() if p not in _RECALCULATED})

    @property
    def garbage_share(self) -> float:
        """Garbage per live byte, GOGC / 100. It may be inferred from a scrape."""
        return 1 if self.facts.is_miniet else self.facts.heap_factor - 1

    @cached_property
    def limit(self) -> MemoryLimit:
        """The container limit that the scenario needs."""
        case, scenario = self.case, self.scenario
        batch = min(self.facts.live_batch_bytes(), scenario.data_bytes)
        load = scenario.writes_per_s, scenario.value_bytes
        if scenario.retention_s and load == (_writes_per_s(case), _write_bytes(case)):
            batch = retained_batch_bytes(case, scenario.retention_s)
        return memory_limit(
            self.counts,
            self.profile,
            listing_clients=self.scenario.list_count,
            flags={
                "GOGC": str(round(100 * self.garbage_share)),
                "snapshot-count": str(self.scenario.snapshot_count),
                CATCH_UP: str(self.scenario.catch_up_count),
            },
            observed=Observed(
                other_bytes=self.lasting.total(),
                entry_bytes=self.entry_bytes,
                data_bytes=self.scenario.data_bytes,
                pinned_bytes=pinned_bytes(self.facts),
                batch_bytes=batch,
            ),
            peer_count=max(self.facts.peer_count, self.facts.has_peers),
            write_rate=_write_rate(self.case, self.scenario),
        )

    def ledger(self) -> Ledger:
        """Return the predicted peak RSS, split into the parts of a ledger."""
        needs = {need.situation: need.live_bytes for need in self.limit.needs}
        sizes = self.lasting.copy()
        sizes[Part.RAFT_LOG] = self.log_count * self.entry_bytes
        sizes[Part.RANGES] = needs[Situation.LISTING] - needs[Situation.LOAD]
        sizes[Part.GARBAGE] = self._garbage_bytes(sizes.total())
        tables = round(fitted.RUNTIME_BYTES[1] + fitted.RUNTIME_SHARE * sizes.total())
        sizes[Part.RUNTIME] = self.profile.release.program_bytes + tables
        # Compactions and lists read the file, and its pages stay mapped.
        sizes[Part.MAPPED_FILE] = self.counts.backend_size_bytes
        return Ledger(
            entries=[
                Entry(part, held, Method.ESTIMATED, "memory model")
                for part, held in (+sizes).most_common()
            ],
            resident_bytes=sizes.total(),
            limit_bytes=self.case.ledger.limit_bytes,
        )

    def notes(self) -> Iterator[str]:
        """Yield the assumptions and warnings that apply."""
        scenario, facts = self.scenario, self.facts
        if facts.is_miniet:
            yield "The measurement is of miniet; the prediction is for etcd."
        yield self.profile.note
        grows_forever = not scenario.retention_s and not _is_compacted(self.case)
        if not scenario.retention_s and not grows_forever:
            yield (
                "Compaction runs, but the sources do not show how much history it "
                "retains."
            )
        if scenario.writes_per_s is None or not scenario.retention_s:
            yield "Set both write rate and retention to predict the history size."
        elif scenario.retention_s == retention_s(self.case):
            yield "Compaction is assumed to run with the retention shown."
        quota = facts.quota_bytes
        stored = self.counts.backend_size_bytes
        growth = (scenario.writes_per_s or 0) * pair_bytes(self.put_bytes)
        is_full = 0 < quota <= facts.counts.backend_size_bytes
        is_full |= facts.has_no_space_alarm
        if is_full:
            yield "A backend has already reached its quota; resolve that finding first."
        if stored > quota > 0:
            yield (
                f"The backend would need {size(stored)}, but etcd rejects writes at "
                f"its quota of {size(quota)}. This scenario needs a higher "
                "--quota-backend-bytes."
            )
        elif grows_forever and not is_full and 0 < quota - stored < _WEEK_S * growth:
            left = duration((quota - stored) / growth)
            yield f"If nothing compacts it, the backend reaches its quota in {left}."
        if scenario.catch_up_count < facts.catch_up_count:
            yield RESTART_READS_WAL
        if stored < facts.counts.backend_size_bytes / 2:
            yield "The backend shrinks only when it is defragmented."
        if scenario.value_bytes > MAX_REQUEST_BYTES:
            yield "Writes of this size exceed the default --max-request-bytes."

    def _garbage_bytes(self, live: int) -> int:
        garbage = live * self.garbage_share
        go_limit = self.facts.go_limit_bytes
        if go_limit is not None and self.profile.go.has_memory_limit:
            garbage = min(garbage, max(0, go_limit - live))
        return round(garbage)

    def _modelled(self, counts: Counts, profile: Profile) -> Counter[Part]:
        model = GoModel(profile, peer_count=self.facts.peer_count)
        bands = model.step(counts).components
        sizes: Counter[Part] = Counter()
        for component, part in PART_OF.items():
            sizes[part] += bands[component].likely
        return sizes


def _steps(case: Case, scenario: Scenario) -> Iterator[Step]:
    present = present_scenario(case, scenario.release)
    release = release_of(scenario.release)
    settings: dict[str, int | str] = dict(_raft_settings(case, present, scenario))
    if release != case.facts.release:
        yield by_hand(
            f"First move to etcd {release.name}, one minor release at a time."
        )
        for name in sorted(_written_settings(case)):
            if name.endswith(CATCH_UP) and name != release.catch_up_flag:
                yield by_hand(f"Remove --{name} when you change the release.")
                case = _without_setting(case, name)
                if release.catch_up_flag:
                    settings[release.catch_up_flag] = scenario.catch_up_count
    if scenario.retention_s and scenario.retention_s != present.retention_s:
        retention = format_seconds(scenario.retention_s)
        if case.evidence.context.has_apiserver_compaction:
            flag = f"--etcd-compaction-interval={retention}"
            yield Step(How.START_WITH, flag, (flag,), place="On kube-apiserver, set:")
        else:
            settings["auto-compaction-mode"] = "periodic"
            settings["auto-compaction-retention"] = retention
        yield by_hand(
            f"Revisions older than {retention} can no longer be read or watched."
        )
    if settings:
        yield from change_settings(case, settings)


def _raft_settings(
    case: Case, present: Scenario, scenario: Scenario
) -> Iterator[tuple[str, int]]:
    facts, release = case.facts, release_of(scenario.release)
    is_same = release == facts.release and not facts.is_miniet
    flag = facts.catch_up_flag if is_same else release.catch_up_flag
    needed = replace(facts.replication, rate=_write_rate(case, scenario)).catch_up_min
    for name, old, new, least in (
        (
            SNAPSHOT_COUNT,
            present.snapshot_count,
            scenario.snapshot_count,
            SNAPSHOT_COUNT_MIN,
        ),
        (flag, present.catch_up_count, scenario.catch_up_count, needed),
    ):
        if new == old:
            continue
        if not name:
            raise ValueError(
                "the flag for catch-up entries depends on the exact etcd version"
                if release.catch_up_flag
                else f"etcd {scenario.release} has no flag for catch-up entries"
            )
        if least is None and new < old:
            raise ValueError(f"set the write rate before you lower --{name}")
        if least and new < min(least, old):
            raise ValueError(
                f"--{name}={new} is unsafe; use at least {min(least, old)}"
            )
        yield name, new


def _without_setting(case: Case, name: str) -> Case:
    configuration = case.evidence.configuration
    kept = {key: each for key, each in configuration.settings.items() if key != name}
    changed = replace(configuration, settings=kept)
    return replace(case, evidence=replace(case.evidence, configuration=changed))
