"""`raft-log`: how many entries stay in memory, by value size and --snapshot-count?

The experiment overwrites one key, and measures the server after every 3,000 puts. The
5,000 catch-up entries are a minimum, not a maximum. Before the first snapshot the log
keeps all entries. Later it varies between the catch-up entries and that number plus
--snapshot-count.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from operator import attrgetter

from miniet.common.units import KIB, number, size
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.releases import CATCHUP_ENTRIES, release_of
from miniet.report.chart import Chart, Series
from miniet.tools.lab.charts import PREDICTED, bar_charts
from miniet.tools.lab.costs import Cost, cost_columns, cost_of, method_of
from miniet.tools.lab.figures import (
    leaders,
    log_length,
    log_source,
    snapshot_period,
)
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Table, Variant, captures_of
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.sawtooth import entries_written, put_across_snapshots
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import CATCH_UP_FLAG, Setup

NAME = "raft-log"
QUESTION = "How many entries does the raft log keep, and how large are they?"
DISTURBS = ""
MEMBERS = 1

STAGES = 6
PUTS_PER_STAGE = 3_000
SNAPSHOT_COUNT = 5_000

_KEY = "foo"


@dataclass(frozen=True, slots=True)
class _Case:
    value_bytes: int
    snapshots: bool = True
    """True to pass SNAPSHOT_COUNT as --snapshot-count; False to keep the default."""
    emulate: str = ""


_CASES = (
    _Case(128),
    _Case(KIB),
    _Case(16 * KIB),
    _Case(KIB, snapshots=False),
    _Case(KIB, snapshots=False, emulate="3.6"),
)


def need(scale: float) -> Need:
    """Budget for the variant with the largest values, just before it truncates."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
        disk_bytes=round(0.5 * GIB + 1.0 * GIB * scale),
        backend_bytes=stored_bytes(STAGES * PUTS_PER_STAGE * scale, KIB),
    )


def run(lab: Lab) -> None:
    setups = {_setup(lab, case): case for case in _CASES}
    puts = lab.scaled(PUTS_PER_STAGE)
    by_name = {setup.name: case for setup, case in setups.items()}
    for subject in lab.subjects(list(setups)):
        key = subject.key(_KEY)
        value = bytes(by_name[subject.name].value_bytes)
        known = {"index_key_bytes": len(key)}
        subject.stage("started", known=known, collect=True)
        for number_ in range(1, STAGES + 1):
            text = f"part {number_} of {STAGES}"
            put_across_snapshots(subject, (key, value), puts, text)
            name = f"{number(number_ * puts)} puts"
            subject.stage(name, known=known, collect=True)


def _setup(lab: Lab, case: _Case) -> Setup:
    """Return a case's setup, with the truncation flags scaled with the workload."""
    flags = []
    if case.snapshots:
        flags.append(f"--snapshot-count={lab.scaled(SNAPSHOT_COUNT)}")
    if lab.scale != 1 and (case.snapshots or case.emulate):
        entries = lab.scaled(CATCHUP_ENTRIES)
        flags.append(f"{CATCH_UP_FLAG}={entries}")
    words = [size(case.value_bytes)]
    words += [flags[0]] if case.snapshots else []
    words += [f"--emulate={case.emulate}"] if case.emulate else []
    return Setup(" ".join(words), tuple(flags), case.emulate)


def explain(variants: Sequence[Variant]) -> Findings:
    """Report when the log was truncated, and what an entry costs."""
    variants = leaders(variants)
    answer = (
        "The raft log grows until a snapshot truncates it to the catch-up entries, "
        f"{number(CATCHUP_ENTRIES)} by default. The limit is a number of entries, so "
        "larger values take proportionally more memory."
    )
    return Findings(
        verdict=[answer],
        tables=[_table(variants)],
        charts=[_sawtooth(variants), *_peaks(variants)],
    )


def _extremes(variant: Variant) -> tuple[Counts | None, Counts]:
    """Return the shortest log after a truncation, if there was one, and the longest."""
    held = [capture.counts for capture in captures_of(variant)]
    truncated = [
        after
        for before, after in pairwise(held)
        if after.raft_first_index > before.raft_first_index + 1
    ]
    length = attrgetter("raft_entry_count")
    return min(truncated, key=length, default=None), max(held, key=length)


def _sawtooth(variants: Sequence[Variant]) -> Chart:
    """Plot the log's length for each truncation rule; value size does not affect it."""
    by_rule = {}
    for variant in variants:
        captures = captures_of(variant)
        rule = f"snapshot every {number(snapshot_period(captures[-1]))} entries"
        if release_of(captures[-1].profile).memory_snapshot_count:
            rule += " (etcd 3.6 and later)"
        entries = tuple(capture.counts.raft_entry_count for capture in captures)
        by_rule[rule] = Series(rule, entries, entries_written(captures))
    return Chart(
        title="Entries in the raft log",
        series=tuple(by_rule.values()),
        unit="entries",
        axis="entries written",
    )


def _peaks(variants: Sequence[Variant]) -> list[Chart]:
    payload = tuple(_extremes(variant)[1].raft_payload_bytes for variant in variants)
    return bar_charts(
        "Peak size of the raft log, by value size and flags",
        (variant.name for variant in variants),
        [
            Series("entry data", payload, part="raft-log"),
            Series(PREDICTED, tuple(map(_predicted_peak, variants)), is_predicted=True),
        ],
    )


def _entry(variant: Variant) -> Cost:
    """Return the heap per entry at the last stage."""
    first, last = variant.stages[0], variant.stages[-1]
    grown = cost_of(variant, last.name, [Component.RAFT], since=first.name)
    at_start = first.prediction.components["raft"].likely if first.prediction else 0
    predicted, measured = (
        None if size is None else at_start + size
        for size in (grown.predicted, grown.measured)
    )
    whole = replace(grown, predicted=predicted, measured=measured)
    return whole.per(last.capture.counts.raft_entry_count)


def _predicted_peak(variant: Variant) -> int | None:
    each = _entry(variant).predicted
    return each and each * _extremes(variant)[1].raft_entry_count


def _table(variants: Sequence[Variant]) -> Table:
    ends = [variant.stages[-1].capture for variant in variants]
    truncated, peaks = zip(*map(_extremes, variants), strict=True)
    source = log_source(ends[0])
    names = (variant.name.partition(" --snapshot")[0] for variant in variants)
    costs = [*map(_entry, variants)]
    measured, predicted = cost_columns(costs).values()
    method = method_of(costs)
    # This scenario does not run miniet under tracemalloc, so use the payload bytes that
    # miniet reports.
    if ends[0].go is None:
        logs = (end.counts for end in ends)
        measured = [
            log.raft_payload_bytes // log.raft_entry_count
            if log.raft_entry_count
            else None
            for log in logs
        ]
        method = (
            "miniet's bytes are an entry's data; the prediction for etcd adds a header "
            "and rounds up to Go's size classes."
        )
    return table(
        "Entries at the peak and after a truncation, and their size",
        {
            "value": [name.replace(" --emulate=", ", as ") for name in names],
            "interval": map(snapshot_period, ends),
            "catch-up": (log_length(end).catch_up_count for end in ends),
            f"peak, {source}": [peak.raft_entry_count for peak in peaks],
            f"kept, {source}": [
                each.raft_entry_count if each else "all" for each in truncated
            ],
            "bytes per entry, measured": measured,
            "bytes per entry, predicted": predicted,
        },
        "Interval and catch-up are settings. The interval is --snapshot-count, but at "
        f"most 100 from etcd 3.6 on. {method}",
    )
