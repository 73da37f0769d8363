"""Build the report of a trace: its timeline, above the flame graphs of its diff."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from miniet.doctor.ledger import Ledger
from miniet.doctor.parts import Entry, Method
from miniet.doctor.timeline import Point, Timeline
from miniet.memory.components import Component
from miniet.memory.stacks import with_source
from miniet.report.document import Paragraph
from miniet.report.html import page
from miniet.report.html.flame import Flame, grown
from miniet.report.html.page import Fold, Page, Track
from miniet.report.palette import PART_OF
from miniet.report.sheet import Column, Sheet
from miniet.trace.marks import Mark
from miniet.trace.peak import Peak
from miniet.trace.samples import BACKEND_ROWS, Sample, Samples


def with_timeline(
    diff: Page,
    samples: Samples,
    marks: Sequence[Mark],
    table: Sequence[Sequence[str]],
    notes: Sequence[str],
    older: Collection[Component],
    peak: Peak,
) -> Page:
    """Add a trace's chart and table to the page of its diff.

    Args:
        table: the header and the rows, as the trace prints them.
        notes: the lines below the table, without those of the marks.
        older: the components that hold memory from before the tracing.
    """
    points = [Point(each.time_s, _ledger(each, older, peak)) for each in samples.all]
    track = Track(
        "Python heap",
        Timeline(points=points),
        lines={r: samples.series(r) for r in BACKEND_ROWS if r in samples.all[0].sizes},
        marks=[
            page.Mark(
                mark.title,
                mark.describe(),
                mark.is_own,
                [n for n, each in enumerate(samples.all) if mark in each.marks],
                ({mark.component.label: 0} if mark.component else {}) | mark.changes,
            )
            for mark in _by_effect(samples, marks)
        ],
    )
    header, *rows = (row[:-1] for row in table if row[1])  # the chart has the shapes
    columns = [Column(name=name, is_text=name == header[0]) for name in header]
    sheet = Sheet(title="Trace", columns=columns, rows=rows)
    return replace(
        diff,
        tracks=[track],
        part_labels={part: component.label for component, part in PART_OF.items()},
        folds=[
            Fold("Growth and maximum of each row", [sheet, *map(Paragraph, notes)]),
            Fold("Source lines, counts and process memory", diff.details),
        ],
        details=(),
    )


def with_summary(
    trace: Page, summary: Sequence[str], program: str, release: str
) -> Page:
    """Begin a trace's page with its summary, and name the program and the release."""
    is_named = program not in ("", "-", "-c", "__main__.py")
    duration_s = trace.tracks[0].timeline.points[-1].time_s
    return replace(
        trace,
        headline=f"Memory trace of {program}" if is_named else "Memory trace",
        about=[f"miniet as etcd {release}", f"{duration_s:,.1f} s"],
        summary=[*map(Paragraph, summary)],
    )


def peak_flame(peak: Peak) -> Flame:
    """Return the flame graph of the highest moment."""
    scaled = " (scaled from other measurements)" if peak.is_scaled else ""
    flame = grown(f"Allocated at peak{scaled}", with_source(peak.lines()))
    rest = {c: n for c, n in peak.growth().items() if c not in flame.lines}
    return replace(flame, estimated_bytes=rest, reason="lines not measured")


def _by_effect(samples: Samples, marks: Sequence[Mark]) -> list[Mark]:
    """Sort the marks; the effect of a user's is the growth since the one before."""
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


def _ledger(sample: Sample, older: Collection[Component], peak: Peak) -> Ledger:
    def source(component: Component) -> tuple[Method, str]:
        if component in older:
            return Method.ESTIMATED, "includes memory older than the tracing"
        if sample.is_walked:
            return Method.MEASURED, "tracemalloc"
        is_rough = peak.is_estimate(component.label)
        return Method.ESTIMATED if is_rough else Method.COUNTED, "between measurements"

    entries = (Entry(PART_OF[c], sample.sizes[c.label], *source(c)) for c in Component)
    return Ledger(entries=sorted(entries, key=lambda entry: -entry.size_bytes))
