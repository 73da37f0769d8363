"""`raft-log`: how many entries stay in memory, by value size and --snapshot-count?

The experiment overwrites one key, and measures the server after every 3,000 puts. The
5,000 catch-up entries are a minimum, not a maximum. Before the first snapshot the log
keeps all entries. Later it varies between the catch-up entries and that number plus
--snapshot-count.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from miniet.lab.charts import PREDICTED, bar_charts
from miniet.lab.figures import catchup_entries, etcd_of, snapshot_period
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.sawtooth import entries_written, put_across_snapshots
from miniet.lab.target import CATCH_UP_FLAG, Setup
from miniet.memory.counts import Counts
from miniet.releases import CATCHUP_ENTRIES, release_of
from miniet.report.run import Chart, Series, Table, Variant
from miniet.report.series import captures_of
from miniet.units import KIB, number, size

NAME = "raft-log"
QUESTION = (
    "How many entries does the raft log keep in memory, before and after a snapshot, "
    "and how large is an entry?"
)
DISTURBS = ""
MEMBERS = 1

STAGES = 6
PUTS_PER_STAGE = 3_000
SNAPSHOT_COUNT = 5_000

_KEY = "foo"
_NAMING = "Each variant is named after its value size and its flags."


@dataclass(frozen=True, slots=True)
class _Case:
    value_bytes: int
    snapshots: bool = True
    """Whether to set --snapshot-count to SNAPSHOT_COUNT, not to the default."""
    emulate: str = ""


_CASES = (
    _Case(128),
    _Case(KIB),
    _Case(16 * KIB),
    _Case(KIB, snapshots=False),
    _Case(KIB, snapshots=False, emulate="3.6"),
)


def need(scale: float) -> Need:
    """Allow for the variant with the largest values, right before its first cut."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
        disk_bytes=round(0.5 * GIB + 1.0 * GIB * scale),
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
    """Return the setup of a case; with a smaller load the log is cut sooner."""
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
    """Say when the log was cut, and what an entry costs."""
    verdict = [text for variant in variants for text in _life(variant)]
    return Findings(
        verdict=[_answer(variants), *verdict, _NAMING, *_cost(variants)],
        tables=[_costs(variants)],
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


def _answer(variants: Sequence[Variant]) -> str:
    """Describe the sawtooth of the variant whose truncated log was the largest."""
    extremes = [(variant, *_extremes(variant)) for variant in variants]
    truncated = [(each, least, most) for each, least, most in extremes if least]
    if not truncated:
        most = max((each[2] for each in extremes), key=attrgetter("raft_payload_bytes"))
        return (
            "The raft log keeps every entry until a snapshot truncates it. That did "
            f"not happen in this run, so the log grew to {_log(most)}."
        )
    variant, least, most = max(truncated, key=lambda each: each[2].raft_payload_bytes)
    return (
        "The raft log grows until a snapshot truncates it to the catch-up entries. "
        f"With a snapshot every {number(snapshot_period(variant.stages[-1].capture))} "
        f"entries, it varies between {_log(least)} and {_log(most)}. The limit is a "
        "number of entries, so larger values take proportionally more memory."
    )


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
    peaks = [_extremes(variant)[1] for variant in variants]
    entries = [_entry(variant) for variant in variants]
    payload = tuple(counts.raft_payload_bytes for counts in peaks)
    in_etcd = tuple(
        entry[2] * counts.raft_entry_count if entry else None
        for entry, counts in zip(entries, peaks, strict=True)
    )
    return bar_charts(
        "Peak size of the raft log, by value size and flags",
        (variant.name for variant in variants),
        [
            Series("entry data", payload, part="raft-log"),
            Series(PREDICTED, in_etcd, is_predicted=True),
        ],
    )


def _life(variant: Variant) -> Iterator[str]:
    """Say how many entries the log of a variant had, before and after its cuts."""
    least, most = _extremes(variant)
    capture = variant.stages[-1].capture
    every = f"every {number(snapshot_period(capture))} entries"
    if least is None:
        yield (
            f"In variant '{variant.name}', the raft log was never truncated. "
            f"Snapshots are due {every}, and all {_log(most)} are still in memory."
        )
        return
    yield (
        f"In variant '{variant.name}', the server truncates the raft log "
        f"{every} and keeps the last {number(catchup_entries(capture))} "
        f"entries for slow followers. The log held up to {_log(most)}; the minimum "
        f"after truncation was {_log(least)}."
    )


def _log(counts: Counts) -> str:
    entries = number(counts.raft_entry_count)
    return f"{entries} entries ({size(counts.raft_payload_bytes)})"


def _cost(variants: Sequence[Variant]) -> Iterator[str]:
    """Say how much memory a small and a large entry take in Go."""
    rows = [row for row in map(_entry, variants) if row is not None]
    if rows:
        first = max(rows, key=lambda row: row[2] / row[1])
        last = min(rows, key=lambda row: row[2] / row[1])
        etcd = {variant.name: etcd_of(variant) for variant in variants}
        other = f", and an entry with {number(last[1])} bytes takes {number(last[2])}"
        if etcd[last[0]] != etcd[first[0]]:
            other += f" in {etcd[last[0]]}"
        yield (
            f"An entry with {number(first[1])} bytes of data takes {number(first[2])} "
            f"bytes in {etcd[first[0]]}{other if last != first else ''}. Go rounds "
            "each allocation up to a size class, and the entry slice has spare "
            "capacity."
        )


def _entry(variant: Variant) -> tuple[str, int, int] | None:
    """Return the variant's name, and per entry the bytes of data and the bytes in Go.

    The figures are from the stage with the most entries.
    """
    stages = [stage for stage in variant.stages if stage.prediction is not None]
    if not stages:
        return None
    stage = max(stages, key=lambda stage: stage.capture.counts.raft_entry_count)
    counts = stage.capture.counts
    if not counts.raft_entry_count or stage.prediction is None:
        return None
    taken = stage.prediction.components["raft"].likely
    return (
        variant.name,
        round(counts.raft_payload_bytes / counts.raft_entry_count),
        round(taken / counts.raft_entry_count),
    )


def _costs(variants: Sequence[Variant]) -> Table:
    rows = []
    for name, data, taken in filter(None, map(_entry, variants)):
        rows.append((name, data, taken, f"{taken / max(data, 1) - 1:.0%}"))
    return Table(
        title="Bytes per raft entry",
        columns=("variant", "payload", "in etcd", "overhead"),
        rows=tuple(rows),
        note=(
            "Sizes in etcd are predicted for the stage with the most entries, and "
            "include the slice of entry headers."
        ),
    )
