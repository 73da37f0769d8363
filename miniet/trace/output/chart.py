"""The chart of a trace as a PNG, for notebooks."""

from io import BytesIO

from miniet.common.terminal import escape
from miniet.common.units import MIB
from miniet.memory.components import Component
from miniet.report import plot
from miniet.report.palette import COLOURS, LINE_STYLES, PART_OF
from miniet.trace.data.samples import HEAP, Samples

_MARKS_MAX = 20
"""Maximum number of marks that are labeled in the chart."""


def trace_png(samples: Samples) -> bytes:
    """Draw a trace's stacked heap above its backend, with the marks.

    Raises:
        PlotsMissingError: matplotlib is not installed.
    """
    try:
        from matplotlib import rc_context
    except ImportError as error:
        raise plot.PlotsMissingError from error
    times = [sample.time_s for sample in samples.all]
    visible = plot.VISIBLE * max(samples.series(HEAP))
    shown = [c for c in Component if max(samples.series(c.label)) > visible]
    with rc_context(plot.STYLE):
        canvas, (heap, backend) = plot.new_panels([2.3, 1.2], sharex=True)
        heap.stackplot(
            times,
            *([n / MIB for n in samples.series(c.label)] for c in shown or Component),
            labels=[component.label for component in shown],
            colors=[COLOURS[PART_OF[c]] for c in shown or Component],
            linewidth=0,
        )
        for row, (colour, style) in LINE_STYLES.items():
            sizes = [n / MIB for n in samples.series(row)]
            if style != "area":
                line = "--" if style == "dash" else "-"
                backend.plot(times, sizes, line, color=colour, label=row)
            elif any(sizes):
                backend.fill_between(times, sizes, color=colour, label=row, linewidth=0)
        heap.set(ylabel="Python heap, MiB", xlim=(0, times[-1]), ylim=(0, None))
        backend.set(ylabel="Backend, MiB", xlabel="time, s", ylim=(0, None))
        marks: dict[str, list[float]] = {}
        for sample in samples.all:
            for mark in sample.marks:
                marks.setdefault(mark.name, []).append(sample.time_s)
        named = [*marks.items()][:_MARKS_MAX]
        levels = plot.mark_stages(heap, [(at[0], escape(label)) for label, at in named])
        canvas.set_figheight(canvas.get_figheight() + 0.15 * levels)
        repeated = [time_s for _, found in named for time_s in found[1:]]
        heap.vlines(
            repeated,
            0.96,
            1,
            "black",
            transform=heap.get_xaxis_transform(),
            linewidth=0.7,
        )
        canvas.legend(loc="outside lower center", ncols=4)
        canvas.savefig(
            png := BytesIO(),
            dpi=plot.DPI,
            facecolor="white",
            metadata={"Software": None},
        )
    return png.getvalue()
