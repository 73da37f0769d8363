"""`miniet demo --html`: a tab for the case study, and one for each structure."""

import re
import time
from collections.abc import Sequence
from dataclasses import replace

from miniet.common.units import signed_size
from miniet.memory.components import Component
from miniet.report.document import BarChart, Document, Paragraph
from miniet.report.html.page import Page
from miniet.report.series import Mark, Track
from miniet.report.sheet import Column, Sheet
from miniet.tools.demo.five_structures import STRUCTURES, new_server
from miniet.tools.demo.screens import SCREENS
from miniet.tools.demo.tracing import use_one_frame
from miniet.trace.data.samples import BACKEND_ROWS, FILE
from miniet.trace.memory_trace import MemoryTrace, result_of
from miniet.trace.output.page import page_of, track_of

_PAUSE_S_MIN, _PAUSE_S_MAX = 0.4, 4.0
_PAUSE_SHARE = 0.6
"""The pause between steps, as a share of the longest step so far."""
_ABOUT_THE_CHART = (
    "The chart shows miniet with default flags; the last tables add the fix. The "
    "compaction in step 2 hashes all values, which makes the whole file resident. In a "
    "real etcd, the puts alone can make most of it resident."
)


class Steps:
    """Measures both ends of each step of a running trace, and pauses between steps.

    A chart joins samples with straight lines. Without a sample at each end, a step's
    effect would seem to begin during the previous step.
    """

    def __init__(self, trace: MemoryTrace) -> None:
        self.trace = trace
        self._texts: list[str] = []
        self._pause_s = _PAUSE_S_MIN
        self._begin()

    def finish(self, text: str) -> None:
        """End the current step, which `text` describes, and begin the next."""
        took_s = time.monotonic() - self._began_s
        self._pause_s = max(self._pause_s, _PAUSE_SHARE * took_s)
        self._texts.append(text)
        self.trace.mark("end")
        time.sleep(min(self._pause_s, _PAUSE_S_MAX))
        self._begin()

    def marks(self, rows: Sequence[str]) -> list[Mark]:
        """Return a chart marker per step, with the size change of each of `rows`."""
        samples = result_of(self.trace).samples.all
        begins = [
            place
            for place, sample in enumerate(samples)
            if any(mark.name == "begin" for mark in sample.marks)
        ]
        marks = []
        for n, text in enumerate(self._texts):
            before, after = samples[begins[n]].sizes, samples[begins[n + 1]].sizes
            changes = {row: after[row] - before[row] for row in rows if row in after}
            numbered = f"{n + 1}. {text}"
            action = re.split(r":|, but ", numbered)[0]
            marks.append(Mark(action, numbered, False, [begins[n]], changes))
        return marks

    def _begin(self) -> None:
        self.trace.mark("begin")
        self._began_s = time.monotonic()


def structure_tabs() -> list[Track]:
    """Run each load step by step, and explain it as `miniet demo STRUCTURE` does."""
    screens = {screen.name: screen for screen in SCREENS.values()}
    tabs = []
    with new_server() as etcd:
        use_one_frame(etcd)
        for name, load, row in STRUCTURES:
            etcd.reset()
            with etcd.trace_memory() as trace:
                steps = Steps(trace)
                for step in load(etcd):
                    steps.finish(step.text)
            marks = steps.marks([row, *BACKEND_ROWS])
            track = track_of(result_of(trace))
            tabs.append(
                replace(
                    track,
                    name=name,
                    marks=marks,
                    lesson=[Paragraph(screens[name].lesson)],
                    notes=[
                        Paragraph(screens[name].introduction),
                        _step_table(marks, [*track.lines] if row == FILE else [row]),
                        Paragraph(screens[name].note),
                    ],
                    focus=row,
                    opens_at_peak=False,
                    key_lines=(),
                )
            )
    return tabs


def _step_table(marks: Sequence[Mark], rows: Sequence[str]) -> Sheet:
    return Sheet(
        title="",
        columns=[Column(name="Step", is_text=True), *(Column(name=r) for r in rows)],
        rows=[(m.text, *(signed_size(m.rows[row]) for row in rows)) for m in marks],
    )


def demo_page(case_study: Steps, answer: Document, tabs: Sequence[Track]) -> Page:
    """Return the page, which opens on the case study's answer."""
    page = page_of(result_of(case_study.trace))
    bars = [each for each in answer.blocks if isinstance(each, BarChart)]
    cause, *blocks = [each for each in answer.blocks if each not in bars]
    assert isinstance(cause, Paragraph)
    first = replace(
        page.tracks[0],
        name="case study",
        opens_at_peak=False,
        marks=case_study.marks([Component.RAFT.label, *BACKEND_ROWS]),
        lesson=[Paragraph(f"{answer.title} {cause.text}")],
        notes=[*blocks, Paragraph(_ABOUT_THE_CHART)],
    )
    peak = page.flames[0]
    return Page(
        headline="What frees etcd's memory, and what does not",
        tracks=[first, *tabs],
        flames=[replace(peak, title=f"case study: {peak.title.lower()}")],
        details=bars,
        layers=page.layers,
    )
