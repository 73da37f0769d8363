"""`Run`: the samples of one process, each of which the rules can read as a `Case`.

One scrape cannot show which `OPEN_ENDED` part has grown, but the traffic between two
scrapes can. `explained` then moves the growth of all those parts to the cause.

For example, if large ranges caused a rise (sizes in MiB):

                     before   at the peak   after `explained`
    keyIndex             20            25         25   a metric shows its size
    raft log             50           150         50
    unexplained          10           110         10
    range responses       0             0        200
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise

from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.claims import Suspect
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.peak import Spike
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.derived import with_capture
from miniet.diagnosis.evidence.model import Evidence, History, Kind, LogDigest
from miniet.diagnosis.evidence.series import RESIDENT, time_of
from miniet.memory.parts import Entry, Method, Part
from miniet.probe.metrics import STARTED, MetricSample

OPEN_ENDED = (Part.RAFT_LOG, Part.WATCH_BACKLOG, Part.UNEXPLAINED, *OPERATIONS)
"""Parts whose size no metric shows."""
_HEAP = [f"go_memstats_heap_{name}_bytes" for name in ("inuse", "idle", "released")]


@dataclass(frozen=True, kw_only=True)
class _Explained(Case):
    """A `Case` that attributes a memory rise to one cause, `part`.

    Growth since `before` that no metric measures is moved to `part` in the ledger.
    """

    part: Part
    before: Ledger

    @cached_property
    def ledger(self) -> Ledger:
        ledger = ledger_of(self.facts)
        entries, held = [], ledger.size(self.part)
        for entry in ledger.entries:
            if entry.part is self.part:
                continue
            kept = entry.size_bytes
            if entry.part in OPEN_ENDED:
                kept = min(kept, self.before.size(entry.part))
            held += entry.size_bytes - kept
            entries.append(replace(entry, size_bytes=kept))
        entries.append(Entry(self.part, held, Method.ESTIMATED, "traffic over time"))
        entries.sort(key=lambda entry: -entry.size_bytes)
        if (spike := ledger.spike) and self.part.is_live:
            spike = Spike(spike.size_bytes, [Suspect(self.part, spike.size_bytes)])
        entries = [entry for entry in entries if entry.size_bytes]
        return replace(ledger, entries=entries, suspects=(), spike=spike)


def explained(case: Case, part: Part, before: Ledger) -> Case:
    """Return `case` with its unmeasured growth since `before` attributed to `part`.

    If a heap profile or the WAL shows what the heap holds, `case` is returned
    unchanged.
    """
    facts = case.facts
    is_measured = facts.profiled or facts.is_log_read
    if part not in OPEN_ENDED or is_measured or case.capture.go is None:
        return case
    return _Explained(
        case.evidence, case.endpoint, case.access, part=part, before=before
    )


class Run:
    """A member's metric samples from one startup to the next."""

    def __init__(self, present: Case, samples: Sequence[MetricSample]) -> None:
        self.samples = samples
        self.times = [time_of(sample) for sample in samples]
        self.resident = [int(sample.series[RESIDENT]) for sample in samples]
        self.used = [_used_bytes(sample) for sample in samples]
        """Each sample's RSS in bytes, without the page cache, which cannot cause an OOM
        kill."""
        self.started_s = samples[0].series.get(STARTED, self.times[0])
        details = (present.evidence.history or History()).details
        self.details = [
            d for d in details if self.times[0] <= d.time_s <= self.times[-1]
        ]
        self._present = present

    def case(
        self, index: int, log: LogDigest | None = None, *, profile: bool = False
    ) -> Case:
        """Return sample `index` as a `Case`, with the evidence up to its time."""
        present, sample, now_s = self._present, self.samples[index], self.times[index]
        whole = present.evidence
        detail = next((d for d in reversed(self.details) if d.time_s <= now_s), None)
        configuration = whole.configuration
        if detail and detail.configuration.settings:
            configuration = detail.configuration
        limit = int(sample.series.get(series.LIMIT, 0)) or present.facts.limit_bytes
        version = series.identity_of(sample).version or whole.identity.version
        evidence = replace(
            Evidence.part(Kind.METRICS, "the time series", now_s),
            identity=replace(whole.identity, version=version),
            metrics=(sample,),
            heap=detail.heap if profile and detail and detail.time_s == now_s else None,
            process=detail.process if detail else None,
            log=log,
            configuration=replace(configuration, memory_limit_bytes=limit),
            context=whole.context,
        )
        evidence = with_capture(evidence, ())
        capture = replace(evidence.capture, time_s=now_s)
        if present.is_miniet:
            own = present.capture
            capture = replace(capture, product=own.product, baseline=own.baseline)
        return Case(
            replace(evidence, capture=capture), present.endpoint, present.access
        )

    def log_between(self, start_s: float, end_s: float) -> LogDigest | None:
        """Return the part of the member's log that may overlap a time range."""
        log = self._present.evidence.log
        return log and LogDigest(
            requests=tuple(
                group
                for group in log.requests
                if (group.first_s or 0) <= end_s and (group.last_s or 0) >= start_s
            ),
            events=tuple(e for e in log.events if start_s <= (e.time_s or 0) <= end_s),
        )


def runs_of(present: Case) -> list[Run]:
    """Split a member's samples at restarts; empty if they show a single moment."""
    evidence = present.evidence
    samples = [
        s for s in evidence.metrics if s.time_s and s.series.get(RESIDENT, 0) > 0
    ]
    # A single reading of a server already has two scrapes, to compute rates, so two
    # samples are not yet a time series.
    if len(samples) < (2 if evidence.history else 3):
        return []
    pairs = enumerate(pairwise(samples), 1)
    starts = [index for index, pair in pairs if series.has_restarted(*pair)]
    return [Run(present, samples[a:b]) for a, b in pairwise([0, *starts, len(samples)])]


def _used_bytes(sample: MetricSample) -> float:
    values = sample.series
    if not all(name in values for name in _HEAP):
        return values[RESIDENT]
    in_use, idle, released = (values[name] for name in _HEAP)
    stacks = values.get("go_memstats_stack_inuse_bytes", 0)
    return min(values[RESIDENT], in_use + idle - released + stacks)
