"""`watchers`: how much memory do connections, streams and (slow) watchers use?

The scenario fits `c1 * connections + c2 * streams + c3 * watchers` to growing numbers
of each. It also shows that a slow watcher uses most memory while it catches up.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise

from miniet.client import WatchStream, watcher_of
from miniet.common.units import counted, number, size
from miniet.memory.components import COUNTERPARTS, Component
from miniet.memory.predict import profile_of
from miniet.memory.predict.process import stacks
from miniet.releases import release_of
from miniet.report.chart import Chart, Series
from miniet.tools.lab.charts import bar_charts, cost_charts
from miniet.tools.lab.costs import Cost, cost_columns, method_of
from miniet.tools.lab.figures import counts_of, leaders, peak_growth, stage_of
from miniet.tools.lab.fit import Fit, fit
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Stage, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import Setup

NAME = "watchers"
QUESTION = "How much memory do connections, streams and slow watchers use?"
DISTURBS = ""
MEMBERS = 1

IDLE, TRACED, BACKLOG = "idle watchers", "idle watchers, traced", "backlog"
SHAPES = ((100, 0, 0), (20, 10, 0), (50, 1, 1), (10, 10, 10), (2, 5, 500), (2, 1, 2000))
"""The workload's steps: (new connections, streams each, watchers per stream).

Everything that a step opens stays open.
"""
SLOW = 10
EVENTS = 20_000
EVENTS_MIN = 5_000
"""The minimum number of events: network buffers absorb a few MiB before a watcher
counts as slow."""
EVENT_BYTES = 1024
EVENT_KEYS = 100
HISTORY_EVENTS = 1_000
PASSES_S = 4.0
"""Seconds to wait while the server queues past events for a new watcher whose client
does not read. etcd queues `HISTORY_EVENTS` of them every 100 ms."""
DOCUMENTED = {"connection": 17_000, "watch stream": 18_000, "watcher": 350}
"""Bytes per item according to etcd's documentation."""

_KINDS = (Component.WATCH, Component.SERVER)
_PARTS = [part for kind in _KINDS for part in COUNTERPARTS[kind]]
_MANY_WATCHERS = 100
_MISFIT_MAX = 0.5
"""Report fitted costs as measured only if their relative error is at most this."""


def need(scale: float) -> Need:
    """Budget for both ends of the connections, which are on this machine."""
    return Need(
        memory_bytes=round(0.4 * GIB + 0.5 * GIB * scale),
        disk_bytes=round(0.2 * GIB + 0.1 * GIB * scale),
        backend_bytes=stored_bytes(EVENTS * scale, EVENT_BYTES),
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
    opened = []  # Keep references to the streams, or Python would close them.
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
    for _ in subject.each(range(count), "catching up"):
        for stream in streams:
            next(stream)  # unlike `receive`, this gives up on a silent server


def explain(variants: Sequence[Variant]) -> Findings:
    """Report the memory per connection, stream and watcher, and of slow watchers."""
    by_name = {variant.name: variant for variant in leaders(variants)}
    idle, backlog = by_name.get(TRACED, by_name[IDLE]), by_name[BACKLOG]
    costs = [*_idle_costs(idle)]
    answer = f"A connection takes {costs[0]}, and a watcher {costs[-1]}."
    title = "Bytes per idle connection, stream and watcher"
    columns = {
        "item": DOCUMENTED.keys(),
        **cost_columns(costs),
        "etcd's documentation": DOCUMENTED.values(),
    }
    note = "Sizes are fitted to all stages; etcd's include goroutine stacks."
    if all(cost.measured is None for cost in costs):
        note += f" {method_of(costs)}"
    elif measured := _fit(idle, _measured):
        note += f" The fit misses a stage's measurement by up to {measured.worst:.0%}."
    return Findings(
        verdict=[" ".join([answer, *_of_lag(backlog)])],
        tables=[table(title, columns, note)],
        charts=[
            *cost_charts(title, [*zip(DOCUMENTED, costs, strict=True)]),
            *_backlog_chart(backlog),
        ],
    )


def _backlog_chart(variant: Variant) -> list[Chart]:
    """Chart the events queued for lagging watchers, and the peaks of catching up."""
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


def _idle_costs(idle: Variant) -> Iterator[Cost]:
    """Yield the cost of a connection, a stream and a watcher."""
    server = "etcd" if idle.stages[0].capture.go else "miniet"
    fits = _fit(idle, _predicted), _fit(idle, _measured)
    for kind, count in enumerate(_opened(idle.stages[0], idle.stages[-1])):
        predicted, measured = (
            round(each.weights[kind] * count) if each else None for each in fits
        )
        if fits[1] and fits[1].worst > _MISFIT_MAX:
            yield Cost(predicted, None, server, is_too_small=True).per(count)
            continue
        # Discard a small measured cost even if tracemalloc gave exact totals. The fit
        # estimates all three costs together, so a small cost is mostly noise.
        yield Cost(predicted, measured, server).without_noise().per(count)


def _fit(variant: Variant, read: Callable[[Stage], int | None]) -> Fit | None:
    """Fit each stage's growth to the connections, streams and watchers that it adds."""
    sizes = [size for size in map(read, variant.stages) if size is not None]
    if len(sizes) < len(variant.stages):
        return None
    opened = [_opened(before, after) for before, after in pairwise(variant.stages)]
    return fit(opened, [after - before for before, after in pairwise(sizes)])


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
    if stage.capture.traced:
        return stage.capture.traced.total_bytes
    live, go = stage.capture.live_heap_bytes, stage.capture.go
    return None if live is None or go is None else live + go.stack_in_use_bytes


def _of_lag(variant: Variant) -> Iterator[str]:
    lagging = stage_of(variant, "lagging").capture
    events = number(_events(variant))
    if not lagging.counts.slow_watcher_count:
        yield f"No watcher became slow, even after {events} unread events."
        return
    # Each event comes from a separate put, so each is a separate response.
    queued = round(lagging.counts.pending_event_count / SLOW)
    yield (
        f"When {SLOW} clients leave {events} events unread, each stream queues "
        f"{counted(queued, 'response')} (measured), and later events wait in the "
        "backend."
    )
    growth = peak_growth(lagging, stage_of(variant, "caught up").capture)
    if growth is not None:
        yield f"Catching up then raises RSS by up to {size(growth)} (measured)."


def _events(variant: Variant) -> int:
    lagging, watching = (counts_of(variant, n) for n in ("lagging", "watching"))
    return lagging.put_total - watching.put_total
