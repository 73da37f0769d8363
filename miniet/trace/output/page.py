"""Build a trace's HTML report: its timeline, above the flame graphs of its growth."""

import sys
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from miniet.common.units import KIB
from miniet.memory.compare import untraced_bytes
from miniet.memory.components import Component
from miniet.memory.parts import Method
from miniet.memory.stacks import with_source
from miniet.report import series
from miniet.report.document import Block, Heading, Paragraph
from miniet.report.html.flame import Flame, grown
from miniet.report.html.flame_pages import diff_page
from miniet.report.html.page import Fold, Page
from miniet.report.palette import COMPONENTS
from miniet.report.series import KeyLine, Point, Share, Stack, Track
from miniet.report.sheet import Column, Sheet
from miniet.trace.data.key_table import COLUMNS, NEW_KEYS, key_notes, signed_count
from miniet.trace.data.marks import Mark
from miniet.trace.data.peak import Peak
from miniet.trace.data.result import Result
from miniet.trace.data.samples import BACKEND_ROWS, Sample, Samples
from miniet.trace.output.layout import HEADER
from miniet.trace.output.page_notes import count_notes, method_notes
from miniet.trace.output.summary import summarize
from miniet.trace.output.table import notes_of, rows_of


def page_of(result: Result, command: str | None = None) -> Page:
    """Return a trace's report page.

    Args:
        command: the name of the command that `miniet trace` ran, or "" if it ran none.
            None for a trace from Python.
    """
    after = result.end.capture
    diff = diff_page(result.start.capture, after, _peak_flame(result.peak))
    rows = [(row.name, row.growth, row.maximum) for row in rows_of(result)]
    if any(counts := [count for _, count in result.usage.key_count.points]):
        rows.append(("live keys", signed_count(counts[-1]), signed_count(max(counts))))
    sheet = Sheet(title="Trace", columns=_columns(HEADER), rows=rows)
    keys = Sheet(
        title="",
        columns=_columns(("Keys", *COLUMNS)),
        rows=[
            [r.table_label, *(r.figures[c] for c in COLUMNS)] for r in result.key_rows
        ],
        note=" ".join(key_notes(result.key_rows)),
    )
    notes = [*notes_of(result), *count_notes(result)]
    notes += method_notes(result, is_from_python=command is None)
    program = Path(sys.argv[0]).name if command is None else command
    is_named = program not in ("", "-", "-c", "__main__.py")
    duration_s = result.samples.all[-1].time_s
    summary = [*map(Paragraph, summarize(result))]
    below: list[Block] = [keys, Heading("Summary"), *summary]
    return replace(
        diff,
        headline=f"Memory trace of {program}" if is_named else "Memory trace",
        about=[f"miniet as etcd {after.profile}", f"{duration_s:,.1f} s"],
        summary=summary[:1],
        tracks=[replace(track_of(result), notes=below)],
        layers=COMPONENTS.values(),
        folds=[
            Fold("Growth and maximum of each row", [sheet, *map(Paragraph, notes)]),
            Fold("Source lines, counts and process memory", diff.details),
        ],
        details=(),
    )


def _columns(header: Sequence[str]) -> list[Column]:
    return [Column(name=name, is_text=name == header[0]) for name in header]


def track_of(result: Result) -> Track:
    """Return a trace's sizes over time, with its marks and keys."""
    samples, peak = result.samples, result.peak
    older = [
        component
        for component, size_bytes in untraced_bytes(result.start.sizes).items()
        if size_bytes > max(KIB, peak.least[component.label] // 20)
    ]
    return Track(
        "Python heap",
        [Point(each.time_s, _stack(each, older, peak)) for each in samples.all],
        opens_at_peak=True,
        lines={r: samples.series(r) for r in BACKEND_ROWS if r in samples.all[0].sizes},
        marks=[
            series.Mark(
                mark.title,
                mark.describe(),
                mark.is_own,
                [n for n, each in enumerate(samples.all) if mark in each.marks],
                ({mark.component.label: 0} if mark.component else {}) | mark.changes,
            )
            for mark in _by_effect(samples, result.marks)
        ],
        key_lines=_key_lines(result),
    )


def _key_lines(result: Result) -> list[KeyLine]:
    """Return the chart lines for all live keys and for each row's new keys.

    The line for all live keys is omitted if it would repeat the only row.
    """
    rows = [row for row in result.key_rows if row.points]
    rows.sort(key=lambda row: -row.points[-1][1])
    lines = [
        KeyLine(f"new keys in {r.label}", r.figures[NEW_KEYS], r.points) for r in rows
    ]
    keys, older = result.usage.key_count, result.start.sizes.counts.key_count
    growths = [*keys.points, (result.samples.all[-1].time_s, keys.final)]
    has_changed = any(abs(count) > 1 for _, count in growths)
    is_repeated = len(rows) == len(result.key_rows) == 1 and not older
    if (has_changed or rows) and not is_repeated:
        points = [(time_s, older + count) for time_s, count in growths]
        counts = [count for _, count in points]
        final = f"{counts[-1]:,} (range {min(counts):,} to {max(counts):,})"
        lines.insert(0, KeyLine("all live keys", final, points))
    return lines


def _peak_flame(peak: Peak) -> Flame:
    scaled = " (scaled from other measurements)" if peak.is_scaled else ""
    flame = grown(f"Allocated at peak{scaled}", with_source(peak.lines()))
    rest = {c: n for c, n in peak.growth().items() if c not in flame.lines}
    return replace(flame, estimated_bytes=rest, reason="lines not measured")


def _by_effect(samples: Samples, marks: Sequence[Mark]) -> list[Mark]:
    """Sort the marks by their effect on memory, largest first.

    The effect of a user's mark is the growth since the user's previous mark.
    """
    effects = dict.fromkeys(marks, 0)
    for mark in marks:
        if mark.changes:
            effects[mark] = max(map(abs, mark.changes.values()))
        elif mark.component:
            sizes = samples.series(mark.component.label)
            effects[mark] = max(sizes) - min(sizes)
    last = samples.all[0].sizes
    for sample in samples.all:
        for mark in sample.marks:
            if mark.is_own:
                changes = (n - last.get(row, 0) for row, n in sample.sizes.items())
                effects[mark] += max(changes)
                last = sample.sizes
    return sorted(marks, key=effects.__getitem__, reverse=True)


def _stack(sample: Sample, older: Collection[Component], peak: Peak) -> Stack:
    def source(component: Component) -> tuple[Method, str]:
        if component in older:
            return Method.ESTIMATED, "includes memory older than the tracing"
        if sample.is_walked:
            return Method.MEASURED, "tracemalloc"
        is_rough = peak.is_estimate(component.label)
        return Method.ESTIMATED if is_rough else Method.COUNTED, "between measurements"

    ordered = sorted(Component, key=lambda component: -sample.sizes[component.label])
    return Stack(
        {COMPONENTS[c]: Share(sample.sizes[c.label], *source(c)) for c in ordered}
    )
