"""Rules about the whole process: its peak and its unexplained memory."""

from miniet.common.units import counted, duration, rough_size, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Confidence, Finding, Severity, by_hand, run
from miniet.diagnosis.doctor.ledger import rough_part
from miniet.diagnosis.doctor.member_facts import DEFAULT_HEAP_FACTOR
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.remedies import change_settings, restart
from miniet.diagnosis.doctor.thresholds import UNEXPLAINED_BYTES_MIN, UNEXPLAINED_SHARE
from miniet.diagnosis.doctor.usage import (
    is_large,
    is_spike_notable,
    leftover_bytes,
    settle,
    spike_bytes,
    usage_of,
)
from miniet.memory.parts import Part

_SPIKE_CAUSES = {
    Part.INDEX: "rebuilding the keyIndex at startup",
    Part.RAFT_LOG: "a burst of writes",
    Part.WATCH_BACKLOG: "watchers that caught up",
    **{part: operation.name for part, operation in OPERATIONS.items()},
}
_REPLAYED_ONCE = (
    "The first startup with a lower --snapshot-count still loads the old WAL, so the "
    "doctor cannot advise a lower limit yet. A second restart shows if that was "
    "the cause."
)
_DIAGNOSE_AGAIN = (
    "Run `miniet doctor` again under the usual load. If the spike has returned, size "
    "the memory limit for the peak."
)
_PASS_LOG = "To see large reads, also pass etcd's log to miniet doctor."
_HIGH_GOGC = "It may also be garbage, if etcd runs with a GOGC above 100."


def no_evidence(case: Case) -> Finding | None:
    """Report that the sources do not show how much memory the member uses."""
    if case.ledger.resident_bytes is not None or case.is_miniet:
        return None
    scrape = case.ctl.curl("/metrics", "metrics.txt")
    why = "RSS is unknown"
    if case.evidence.metrics:
        why = "The given metrics were filtered and lack process_resident_memory_bytes"
    return Finding(
        kind="no-evidence",
        title="The sources do not show the member's memory usage",
        evidence=(f"{why}, so the member cannot be called healthy.",),
        steps=[
            run(scrape),
            by_hand(
                "Then run `miniet doctor` again, with metrics.txt as another source. "
                "If the client port does not serve /metrics, use the port of "
                "--listen-metrics-urls (often 2381). If the member does not start, "
                "pass its data directory instead."
            ),
        ],
    )


def no_wal(case: Case) -> Finding | None:
    """Report a data directory without a WAL, which leaves the raft log unknown."""
    if case.knows("raft_entry_count") or case.files.damages:
        return None
    return Finding(
        kind="no-evidence",
        title="The data directory has no WAL, so the raft log is unknown",
        evidence=("The raft log is the most common cause of high memory usage.",),
        steps=[by_hand("Run `miniet doctor` again with the member's --wal-dir.")],
    )


def unexplained(case: Case) -> Finding | None:
    """Report much unexplained memory, with the steps that would identify its owner."""
    ledger = case.ledger
    rest, whole = ledger.size(Part.UNEXPLAINED), ledger.total_bytes
    resident = DEFAULT_HEAP_FACTOR * rest
    least = max(UNEXPLAINED_BYTES_MIN, UNEXPLAINED_SHARE * whole)
    if rest < least and not (ledger.suspects and is_large(case, resident)):
        return None
    evidence = "The sources do not show what holds this memory."
    if ledger.suspects:
        names = ", ".join(suspect.part.label for suspect in ledger.suspects)
        evidence = f"Possible owners of this memory, likeliest first: {names}."
    may_be_garbage = case.capture.go is not None and not case.facts.setting("GOGC")
    sentences, steps = (evidence, *[_HIGH_GOGC] * may_be_garbage), settle(case)
    if (stacks := _spare_stack_bytes(case)) >= rest / 2:
        goroutines = counted(case.facts.total("go_goroutines"), "goroutine")
        sentences = (
            f"At least {rough_size(stacks)} are the stacks of {goroutines}, which no "
            "heap profile shows.",
        )
        steps = [
            run(
                case.ctl.curl("/debug/pprof/goroutine?debug=1", "goroutines.txt"),
                precondition="List the goroutines; this needs --enable-pprof.",
            ),
            by_hand("The first entry of that file shows where most of them wait."),
        ]
    return Finding(
        kind="unexplained",
        title=f"About {rough_part(rest, whole)} of {size(whole)} are unexplained",
        evidence=sentences,
        steps=steps,
        resident_bytes=rest,
    )


def _spare_stack_bytes(case: Case) -> int:
    """Return the bytes of goroutine stacks that no ledger part can account for."""
    go, owners = case.capture.go, (Part.WATCHERS, Part.CONNECTIONS, Part.OPEN_CALLS)
    return go.stack_in_use_bytes - sum(map(case.ledger.size, owners)) if go else 0


def freed_heap(case: Case) -> Finding | None:
    """Find heap that Go freed but left in RSS, or a spike that nothing explains."""
    facts, spike = case.facts, case.ledger.spike
    if spike is None or not is_spike_notable(case):
        return None
    is_explained = any(spike_bytes(case, each.part) for each in spike.suspects)
    suspects = spike.suspects[:1] if is_explained else spike.suspects
    names = [_SPIKE_CAUSES[each.part] for each in suspects]
    if facts.is_restarted and not is_explained:
        names.append("the WAL's replay at startup")
    causes = "; ".join(names)
    if is_explained and not (facts.keeps_released_heap and leftover_bytes(case)):
        return None
    idle = leftover_bytes(case)
    steps = [] if is_explained else [by_hand("Size the memory limit for the peak.")]
    if steps and facts.has_replayed_long_wal:
        steps = [by_hand(_REPLAYED_ONCE), *restart(case), by_hand(_DIAGNOSE_AGAIN)]
    elif steps and len(spike.suspects) != 1 and case.evidence.log is None:
        steps.append(by_hand(_PASS_LOG))
    price = "Go returns freed heap to the OS within about five minutes."
    if facts.keeps_released_heap:
        steps += change_settings(case, {"GODEBUG": "madvdontneed=1"})
        price = (
            "Without this setting, Go frees pages lazily (MADV_FREE): they stay in RSS "
            "until memory runs low, but do not cause an OOM kill."
        )
    return Finding(
        kind="freed-heap",
        severity=Severity.COSTS if facts.keeps_released_heap else Severity.PASSES,
        title=f"About {rough_size(idle)} of RSS are left over from a memory spike"
        if idle
        else f"Memory spiked by {rough_size(spike.size_bytes)} earlier",
        evidence=(
            f"The heap was once about {rough_size(spike.size_bytes)} larger than the "
            "present data needs.",
            f"Possible causes: {causes}." if causes else "The cause is unknown.",
        ),
        at_stake_bytes=idle,
        basis="freed heap and garbage",
        steps=steps,
        price=price,
        confidence=Confidence.LIKELY,
        resident_bytes=idle,
    )


def embedded(case: Case) -> Finding | None:
    """Find memory that belongs to the program that embeds etcd."""
    usage = usage_of(case, Part.HOST_PROGRAM)
    if usage is None:
        return None
    program = case.evidence.context.embedded_in
    return usage.finding(
        "embedded",
        f"{program}, not etcd, holds {usage.amount}",
        evidence=("etcd shares its process and heap with that program.",),
        steps=[by_hand(f"Profile {program}: etcd's settings do not affect this part.")],
        remaining_bytes=usage.size_bytes,
    )


def distributed_tracing(case: Case) -> Finding | None:
    """Find OpenTelemetry spans that fill the heap of an etcd."""
    usage = None if case.is_miniet else usage_of(case, Part.TRACING)
    if usage is None:
        return None
    return usage.finding(
        "distributed-tracing",
        f"Distributed tracing holds {usage.amount}",
        evidence=("The OpenTelemetry SDK allocated this memory.",),
        steps=[by_hand("Disable distributed tracing, or lower its sampling rate.")],
    )


def tracing(case: Case) -> Finding | None:
    """Find a miniet server on which memory tracing was left on."""
    traced = case.capture.traced
    if traced is None:
        return None
    on_s = max(0.0, case.capture.time_s - traced.since_s)
    return Finding(
        kind="tracing",
        title="Memory tracing is on",
        evidence=(f"Tracing has slowed puts severalfold for {duration(on_s)}.",),
        at_stake_bytes=traced.tracer_bytes,
        basis="tables of tracemalloc",
        steps=[run(case.ctl.miniet("memory", "--trace", "off"))],
        price="With tracing off, miniet does not measure memory by component.",
    )
