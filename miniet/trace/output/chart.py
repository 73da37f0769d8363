"""The chart of a trace as a PNG, for notebooks."""

from io import BytesIO

from miniet.common.terminal import escape
from miniet.common.units import MIB
from miniet.memory.components import Component
from miniet.report import plot
from miniet.report.palette import COMPONENTS, LINE_STYLES
from miniet.trace.data.result import Result
from miniet.trace.output.page import track_of

_MARKS_MAX = 20
"""Maximum number of marks that are labeled in the chart."""


def trace_png(result: Result) -> bytes:
    """Draw a trace's stacked heap above its backend, with the marks.

    Raises:
        PlotsMissingError: matplotlib is not installed.
    """
    with plot.style():
        track = track_of(result)
        times = [point.time_s for point in track.points]
        canvas, (heap, backend) = plot.new_panels([2.3, 1.2], sharex=True)
        shown = plot.draw_stack(heap, track, [COMPONENTS[c] for c in Component])
        for row, sizes in track.lines.items():
            (colour, style), sizes_mib = LINE_STYLES[row], [n / MIB for n in sizes]
            if style != "area":
                line = "--" if style == "dash" else "-"
                backend.plot(times, sizes_mib, line, color=colour, label=row)
            elif any(sizes):
                backend.fill_between(times, sizes_mib, color=colour, label=row, lw=0)
        heap.set(ylabel="Python heap, MiB", ylim=(0, None))
        backend.set(ylabel="Backend, MiB", xlabel="time, s", ylim=(0, None))
        marks: dict[str, list[float]] = {}
        for sample in result.samples.all:
            for mark in sample.marks:
                marks.setdefault(mark.name, []).append(sample.time_s)
        named = [*marks.items()][:_MARKS_MAX]
        levels = plot.mark_stages(heap, [(at[0], escape(label)) for label, at in named])
        canvas.set_figheight(canvas.get_figheight() + 0.15 * levels)
        repeated = [time_s for _, found in named for time_s in found[1:]]
        top = heap.get_xaxis_transform()
        heap.vlines(repeated, 0.96, 1, "black", transform=top, linewidth=0.7)
        plot.legend(canvas, [(each.colour, each.label) for each in shown], backend)
        plot.save_png(canvas, png := BytesIO())
    return png.getvalue()
