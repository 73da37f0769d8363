"""Plots the results of `run.py`: miniet's speedup over etcd, with one bar per load.

For a rate, the speedup is miniet's value divided by etcd's. For a latency, it is etcd's
value divided by miniet's. So a longer bar is always better, and a value below 1 means
that miniet is slower. A bar shows the median over the rounds, and a thin line spans the
minimum to the maximum. If the bar shows the compiled build, a circle marks the
interpreted build.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

_REACHED, _SHORT, _LOST, _INK = "#009E73", "#E69F00", "#D55E00", "#010203"
"""The three bar colours, and the colour of lines.

A bar either reaches its target, beats etcd but misses its target, or loses to etcd. The
bars use Okabe and Ito's palette, which is safe for red-green colour blindness.
"""
_WIDTH_IN = 8.0
_DPI = 150


@dataclass(frozen=True, slots=True)
class Bar:
    """One bar of the plot: a metric of a workload, and its target speedup."""

    label: str
    workload: str
    figure: str
    target: float | None = None
    """The minimum speedup over etcd to aim for; None if there is no target."""

    def ratios(
        self, results: Mapping[str, Any], target: str
    ) -> tuple[float, float, float] | None:
        """Return the minimum, median and maximum speedup, or None if not measured."""
        try:
            found = results[self.workload][target][self.figure]["of_etcd"]
        except KeyError:
            return None
        if self.figure.endswith("_per_s"):
            return found["min"], found["median"], found["max"]
        return 1 / found["max"], 1 / found["median"], 1 / found["min"]


BARS = (
    Bar("put, 10 connections of 10", "puts", "put_10x10_per_s", 1.5),
    Bar("put, 100 connections of 10", "puts", "put_100x10_per_s", 1.3),
    Bar("put, 1,000 connections", "puts", "put_1000x1_per_s"),
    Bar("put, one client", "puts", "put_1x1_per_s", 1.0),
    Bar("put, three members", "cluster_puts", "leader_put_10x10_per_s", 1.0),
    Bar("put, JSON gateway", "gateway", "put_per_s", 1.0),
    Bar("put, 1,000,000 keys stored: p99", "stored_keys", "put_1m_p99_ms", 1.0),
    Bar("txn of a compare and a put", "txns", "txn_per_s", 1.5),
    Bar("range of one key, linearizable", "ranges", "linearizable_per_s", 2.0),
    Bar("range of one key, serializable", "ranges", "serializable_per_s", 2.0),
    Bar("range of 1,000 keys", "ranges", "thousand_keys_per_s", 1.5),
    Bar("lease keep-alive", "keep_alives", "keep_alive_per_s"),
    Bar("events to 1,000 watchers", "watch_fanout", "events_per_s", 1.0),
    Bar("put with 100 watchers", "watched_puts", "own_streams_per_s", 3.0),
    Bar("10,000 watchers resume: CPU", "watch_resume", "resume_server_cpu_ms", 1.5),
    Bar("Kubernetes' update txn", "updates", "update_per_s", 1.5),
    Bar("keys-only list of 500,000 keys", "bulk", "keys_only_ms", 1.2),
    Bar("restart with 500,000 keys", "bulk", "restart_ms", 1.2),
)


def save(results: Mapping[str, Any], path: Path) -> bool:
    """Plot the loads measured on both miniet and etcd; return False if there are none.

    Raises:
        ImportError: matplotlib is not installed.
    """
    from matplotlib.figure import Figure

    found = [(bar, bar.ratios(results, "miniet")) for bar in BARS]
    rows = [(bar, ratios) for bar, ratios in found if ratios is not None]
    if not rows:
        return False
    size = (_WIDTH_IN, 0.9 + 0.32 * len(rows))
    figure = Figure(figsize=size, layout="constrained")
    axes = figure.subplots()
    for place, (bar, (least, ratio, greatest)) in enumerate(rows):
        is_reached = ratio >= (bar.target or 1)
        colour = _REACHED if is_reached else _SHORT if ratio >= 1 else _LOST
        axes.barh(place, ratio, height=0.6, color=colour)
        axes.plot([least, greatest], [place] * 2, color=_INK, linewidth=0.7)
        interpreted = bar.ratios(results, "miniet_interpreted")
        if interpreted is not None:
            axes.plot(interpreted[1], place, "o", color="white", markeredgecolor=_INK)
        # Put the label to the right of the axes, where it overlaps nothing.
        axes.text(
            1.01,
            place,
            f"{ratio:.2f}",
            transform=axes.get_yaxis_transform(),
            va="center",
        )
        if bar.target is not None:
            axes.plot([bar.target] * 2, [place - 0.42, place + 0.42], color=_INK)
    axes.set_yticks(range(len(rows)), [bar.label for bar, _ in rows])
    axes.invert_yaxis()
    axes.axvline(1, color=_INK, linewidth=0.7, linestyle=":")
    axes.margins(x=0.1)
    axes.spines[["top", "right"]].set_visible(False)
    axes.set_xlabel(
        "times as good as etcd (dotted: equal; line: aimed at; circle: interpreted)"
    )
    figure.savefig(path, dpi=_DPI, metadata={"Software": None})
    return True
