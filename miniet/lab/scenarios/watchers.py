"""`watchers`: how much memory do connections, streams and (slow) watchers use?

The scenario fits `c1 * connections + c2 * streams + c3 * watchers` to growing numbers
of each. It also shows that a slow watcher uses most memory while it catches up.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from miniet.client import WatchStream, watcher_of
from miniet.lab.charts import bar_charts
from miniet.lab.costs import Cost, cost_of
from miniet.lab.figures import counts_of, etcd_of, peak_growth, stage_of
from miniet.lab.fit import Fit, fit
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.subject import Subject
from miniet.lab.target import Setup
from miniet.memory.components import COUNTERPARTS, Component
from miniet.predict import profile_of
from miniet.predict.process import stacks
from miniet.releases import release_of
from miniet.report.run import Chart, Series, Stage, Table, Variant
from miniet.units import counted, number, rough_size, size

NAME = "watchers"
QUESTION = (
    "How much memory do a connection, a watch stream, a watcher and a slow watcher use?"
)
DISTURBS = ""
MEMBERS = 1

IDLE, TRACED, BACKLOG = "idle watchers", "idle watchers, traced", "backlog"
SHAPES = ((100, 0, 0), (20, 10, 0), (50, 1, 1), (10, 10, 10), (2, 5, 500), (2, 1, 2000))
"""Steps of the load: connections to open, streams per connection, watchers per stream.
All of them stay open."""
SLOW = 10
EVENTS = 20_000
EVENTS_MIN = 5_000
"""Fewest events: network buffers take some MiB before a watcher counts as slow."""
EVENT_BYTES = 1024
EVENT_KEYS = 100
HISTORY_EVENTS = 1_000
PASSES_S = 4.0
"""Wait for history: etcd sends `HISTORY_EVENTS` events of it every 100 ms."""
PUBLISHED = ("etcd's documentation", 17_000, 18_000, 350)
MEASURED = ("etcd 3.4.23, heap and stacks", 119_000, 28_000, 470)
"""Costs fitted to the heap and stacks of a real etcd under 29 loads. Each watcher had
its own key, with 1,000 watchers per stream."""

CATCHING_UP_TIMES = 2
"""Catching up costs memory if RSS rises by this many times the memory held before."""

PREDICTED = "etcd, predicted, heap and stacks"
HERE_GO = "this etcd, heap and stacks"
RSS = "this server, RSS"
TRACED_ROW = "this server, traced by tracemalloc"

_KINDS = (Component.WATCH, Component.SERVER)
_PARTS = [part for kind in _KINDS for part in COUNTERPARTS[kind]]
_MANY_WATCHERS = 100


def need(scale: float) -> Need:
    """Allow for both ends of the connections, which are on this machine."""
    return Need(
        memory_bytes=round(0.4 * GIB + 0.5 * GIB * scale),
        disk_bytes=round(0.2 * GIB + 0.1 * GIB * scale),
    )


def run(lab: Lab) -> None:
    traces = False
    for subject in lab.subjects([Setup(IDLE)]):
        traces = subject.read().product.startswith("miniet")
        _open_idle(lab, subject)
    if traces:
        for subject in lab.subjects([Setup(TRACED, is_traced=True)]):
            _open_idle(lab, subject)
    for subject in lab.subjects([Setup(BACKLOG)]):
        _fall_behind(lab, subject)


def _open_idle(lab: Lab, subject: Subject) -> None:
    """Open connections, streams and watchers step by step, with a stage for each."""
    known = {"connection_count": 1, "watcher_key_bytes": 0, "watched_key_count": 0}
    subject.stage("started", collect=True, known=known)
    opened = []  # keep the streams: Python would close them
    for shape in SHAPES:
        connections, streams, watchers = shape
        connections = lab.scaled(connections)
        if watchers > _MANY_WATCHERS:
            watchers = lab.scaled(watchers)
        for _ in subject.each(range(connections), "connecting"):
            client = subject.connect()
            client.status()
            for _ in range(streams):
                first = known["watched_key_count"]
                keys = [subject.key(f"w-{first + n:06d}") for n in range(watchers)]
                opened.append(client.watch(watcher_of(key) for key in keys))
                opened[-1].wait_created()
                known["watched_key_count"] += watchers
                known["watcher_key_bytes"] += sum(map(len, keys))
        known["connection_count"] += connections
        name = f"{connections} x {streams} x {watchers}"
        subject.stage(name, collect=True, known=known)


def _fall_behind(lab: Lab, subject: Subject) -> None:
    """Let watchers lag and catch up; then start one that reads from the first event."""
    count = lab.scaled(EVENTS, EVENTS_MIN)
    key, end = subject.key("e-"), subject.key("e.")
    known = {"connection_count": 1 + SLOW, "range_watcher_count": SLOW}
    streams = [subject.connect().watch([watcher_of(key, end)]) for _ in range(SLOW)]
    for stream in streams:
        stream.wait_created()
    watching = subject.stage("watching", collect=True, known=known)
    slots = release_of(watching.profile).watch_channel_slots
    begun = subject.revision() + 1
    keys = [subject.key(f"e-{n:03d}") for n in range(EVENT_KEYS)]
    value = bytes(EVENT_BYTES)
    pairs = ((keys[n % EVENT_KEYS], value) for n in range(count))
    subject.put_all(pairs, total=count)
    waiting = {
        "pending_response_count": SLOW * slots,
        "held_event_count": slots,
        "held_event_bytes": slots * (EVENT_BYTES + len(keys[0])),
    }
    subject.stage("lagging", collect=True, known=known | waiting)
    subject.read(new_peak=True)
    _read_all(subject, streams, count)
    subject.stage("caught up", known=known)
    subject.read(new_peak=True)
    late = subject.client.watch([watcher_of(key, end, start_revision=begun)])
    late.wait_created()
    subject.idle(PASSES_S, "waiting")
    pending = subject.read().counts.pending_event_count
    waiting = {
        "pending_response_count": -(-pending // HISTORY_EVENTS),
        "held_event_count": pending,
        "held_event_bytes": pending * (EVENT_BYTES + len(keys[0])),
    }
    subject.stage("from the start", collect=True, known=known | waiting)
    late.cancel()


def _read_all(subject: Subject, streams: Sequence[WatchStream], count: int) -> None:
    """Read `count` events from each stream, in turn."""
    left = dict.fromkeys(streams, count)
    for _ in subject.each(range(count), "catching up"):
        for stream in [stream for stream in left if left[stream] > 0]:
            left[stream] -= len(stream.receive().events)
        if max(left.values()) <= 0:
            break


def explain(variants: Sequence[Variant]) -> Findings:
    """Fit the three costs, and say what slow watchers cost."""
    fits = dict(_fits(variants))
    verdict = [*_of_fits(fits, etcd_of(variants[0]))] if variants else []
    charts = _cost_chart(fits)
    for variant in variants:
        if variant.name == BACKLOG:
            verdict += _of_backlog(variant)
            charts += _backlog_chart(variant)
    return Findings(verdict=verdict, tables=[_table(fits)], charts=charts)


def _cost_chart(fits: Mapping[str, Fit]) -> list[Chart]:
    series = [
        Series(name, tuple(map(round, found.weights)), is_predicted=name == PREDICTED)
        for name, found in fits.items()
        if name != RSS  # too coarse for a watcher
    ]
    names = ("connection", "watch stream", "watcher")
    return bar_charts("Memory per idle connection, stream and watcher", names, series)


def _backlog_chart(variant: Variant) -> list[Chart]:
    """Compare what lagging holds with the peaks of reading history."""
    lagging, caught_up, late = (
        stage_of(variant, name).capture
        for name in ("lagging", "caught up", "from the start")
    )
    queued = (lagging.counts.held_event_bytes, None, None)
    peaks = (None, peak_growth(lagging, caught_up), peak_growth(caught_up, late))
    return bar_charts(
        f"Slow watchers, {number(_events(variant))} events behind",
        (f"{SLOW} watchers lag", "they catch up", "1 watcher reads all history"),
        [
            Series("queued events", queued, part="watch-backlog"),
            Series("peak RSS growth", peaks, part="runtime"),
        ],
    )


Reading = Callable[[Stage], int | None]


def _fits(variants: Sequence[Variant]) -> Iterator[tuple[str, Fit]]:
    """Yield a fit for each kind of figure: predicted, measured, RSS and traced."""
    readings: list[tuple[str, str, Reading]] = [
        (IDLE, PREDICTED, _predicted),
        (IDLE, HERE_GO, _measured),
        (IDLE, RSS, _resident),
        (TRACED, TRACED_ROW, _traced),
    ]
    for variant in variants:
        steps = list(pairwise(variant.stages))
        for of, name, read in readings:
            sizes = [(read(before), read(after)) for before, after in steps]
            grown = [b - a for a, b in sizes if a is not None and b is not None]
            if of != variant.name or not steps or len(grown) < len(steps):
                continue
            found = fit([_opened(before, after) for before, after in steps], grown)
            if found is not None:
                yield name, found


def _opened(before: Stage, after: Stage) -> tuple[int, int, int]:
    a, b = before.capture.counts, after.capture.counts
    return (
        b.connection_count - a.connection_count,
        b.stream_count - a.stream_count,
        b.watcher_count - a.watcher_count,
    )


def _predicted(stage: Stage) -> int | None:
    if stage.prediction is None:
        return None
    profile = profile_of(stage.prediction.profile)
    heap = sum(stage.prediction.components[part].likely for part in _PARTS)
    return heap + stacks(stage.capture.counts, profile).likely


def _measured(stage: Stage) -> int | None:
    live, go = stage.capture.live_heap_bytes, stage.capture.go
    return None if live is None or go is None else live + go.stack_in_use_bytes


def _resident(stage: Stage) -> int | None:
    process = stage.capture.process
    return process.resident_bytes if process else None


def _traced(stage: Stage) -> int | None:
    traced = stage.capture.traced
    return traced.total_bytes if traced else None


def _of_fits(fits: Mapping[str, Fit], etcd: str) -> Iterator[str]:
    go = fits.get(HERE_GO) or fits.get(PREDICTED)
    if go is not None:
        how = "measured" if HERE_GO in fits else "predicted"
        costs = [f"about {number(float(f'{cost:.3g}'))} B" for cost in go.weights]
        times = [
            f"{weight / known:.1f}"
            for weight, known in zip(go.weights, PUBLISHED[1:], strict=True)
        ]
        yield (
            f"In {etcd} a connection costs {costs[0]}, a watch stream {costs[1]} and a "
            f"watcher {costs[2]}, counting heap and stacks ({how}). These costs are "
            f"{times[0]}, {times[1]} and {times[2]} times the 17 KB, 18 KB and 350 B "
            "in etcd's documentation."
        )
    resident = fits.get(RSS)
    if resident is not None:
        yield (
            f"This server's RSS grew by {_bytes(resident, 0)} per connection, "
            f"{_bytes(resident, 1)} per stream and {_bytes(resident, 2)} per watcher."
        )


def _bytes(found: Fit, position: int) -> str:
    return f"{number(round(found.weights[position]))} B"


def _of_backlog(variant: Variant) -> Iterator[str]:
    counts = counts_of(variant, "lagging")
    if not counts.slow_watcher_count:
        yield (
            f"No watcher became slow, even after {number(_events(variant))} unread "
            "events."
        )
        return
    lag = cost_of(variant, "lagging", _KINDS, since="watching")
    held = max(counts.held_event_bytes, lag.predicted or 0, lag.measured or 0)
    yield (
        f"{counted(counts.slow_watcher_count, 'watcher')} whose clients stopped "
        f"reading fell {number(_events(variant))} events behind. While they lag, "
        f"{number(counts.pending_event_count)} events are queued in their streams. "
        f"The queues share {counted(counts.held_event_count, 'distinct event')}, "
        f"which take {size(counts.held_event_bytes)}{_in_go(lag)}. Later events are "
        "only in the backend."
    )
    yield from _of_catching_up(variant, held)
    late = counts_of(variant, "from the start")
    cost = cost_of(variant, "from the start", _KINDS, since="watching")
    if late.pending_event_count > counts.pending_event_count:
        yield (
            "One watcher that starts at the oldest revision, and whose client does "
            "not read, queues more than all the slow watchers together: "
            f"{number(late.pending_event_count)} events, up to "
            f"{number(HISTORY_EVENTS)} in each response. These events take "
            f"{size(late.held_event_bytes)}{_in_go(cost)}."
        )


def _of_catching_up(variant: Variant, held: int) -> Iterator[str]:
    before = stage_of(variant, "lagging").capture.process
    after = stage_of(variant, "caught up").capture.process
    if before is None or after is None or after.peak_resident_bytes is None:
        return
    more = after.peak_resident_bytes - before.resident_bytes
    peak = (
        f"while the watchers caught up, RSS rose by {size(more)}, from "
        f"{size(before.resident_bytes)} to a peak of {size(after.peak_resident_bytes)}"
    )
    if more > CATCHING_UP_TIMES * held:
        yield (
            "A slow watcher uses most memory when it catches up, not while it lags: "
            f"{peak}."
        )
    else:
        yield f"{peak[0].upper()}{peak[1:]}."


def _events(variant: Variant) -> int:
    lagging, watching = (counts_of(variant, n) for n in ("lagging", "watching"))
    return lagging.put_total - watching.put_total


def _in_go(cost: Cost) -> str:
    if cost.predicted is None:
        return ""
    measured = "" if cost.measured is None else f", measured: {size(cost.measured)}"
    return f" (predicted for {cost.etcd}: about {rough_size(cost.predicted)}{measured})"


def _table(fits: dict[str, Fit]) -> Table:
    rows: list[tuple[str, int | str, int | str, int | str, str]] = [
        (*known, "") for known in (PUBLISHED, MEASURED)
    ]
    for name, found in fits.items():
        c1, c2, c3 = (round(weight) for weight in found.weights)
        rows.append((name, c1, c2, c3, f"{found.worst:.0%}"))
    return Table(
        title="Bytes per connection, stream and watcher",
        columns=("source", "connection", "stream", "watcher", "worst error"),
        rows=tuple(rows),
        note=(
            "The costs are a least-squares fit over all stages. worst error: the "
            "fit's largest relative error at any stage. etcd's RSS includes garbage."
        ),
    )
