"""The summary of a trace: what frees its memory, and what that would cost etcd.

It blames a component's growth on a cause only if that cause accounts for at least half.
"""

from collections import defaultdict
from collections.abc import Iterator

from miniet.memory.components import Component
from miniet.trace import store_summary
from miniet.trace.causes import MOST_SHARE, NOTICED_BYTES, Cause, Causes
from miniet.trace.etcd_growth import buffer_bytes, peak_growth
from miniet.trace.marks import NOSPACE, TRUNCATION
from miniet.trace.result import Result
from miniet.trace.samples import FILE, HEAP_ROWS, MAPPED
from miniet.units import MIB, rough_size, size

_SUBJECTS = {
    Component.SERVER: "Connections and requests",
    Component.BACKEND: "The backend's Python objects",
}
_SMALL_BYTES = 10 * MIB
_LEADS = {
    "ranges": Causes.ranges,
    "watch events": Causes.events,
    "old events": Causes.history,
}


def summarize(result: Result) -> list[str]:
    """Return the paragraphs: largest first, but the store's first if it is full."""
    estimate, costliest = _estimate(result)
    heap, store = [*_heap(result, costliest)], [*store_summary.paragraphs(result)]
    largest_bytes = max(result.rises[row] for row in (*HEAP_ROWS, FILE))
    if result.event_count(NOSPACE):
        text = [paragraph for _, paragraph in store] + _by_size(heap)
    elif largest_bytes >= NOTICED_BYTES:
        text = _by_size(heap + store)
    else:
        little = f"no component by more than {size(largest_bytes)}"
        text = _by_size(heap) or [f"miniet's memory grew little: {little}."]
        text[0] = f"{text[0]} {store_summary.new_keys(result)}".strip()
        text += _by_size(store)
    return [*filter(None, (*text, _levels(result), estimate))]


def _by_size(paragraphs: list[tuple[int, str]]) -> list[str]:
    return [text for _, text in sorted(paragraphs, key=lambda each: -each[0])]


def _heap(result: Result, costliest: str) -> Iterator[tuple[int, str]]:
    """Yield the bytes and the cause of each row that grew, and other notable causes."""
    causes, rises = Causes(result), result.rises
    found = causes.all()
    # One cause can explain two rows, as events move from a watcher to its connection.
    growths = defaultdict[Cause, list[str]](list)
    sizes: dict[Cause, int] = {}
    for component in sorted(Component, key=lambda each: -rises[each.label]):
        row = component.label
        if rises[row] < NOTICED_BYTES:
            break
        cause = max(found, key=lambda cause: cause.rows.get(row, 0))
        if cause.rows.get(row, 0) < MOST_SHARE * rises[row]:
            cause = causes.unknown(component)
        subject = _SUBJECTS.get(component, f"The {row}")
        verb = "grew most:" if not growths and rises[row] > rises[FILE] else "grew by"
        amount = "~ " * result.is_estimated_maximum(row) + size(rises[row])
        if verb == "grew by" and causes.is_temporary(component):
            verb = "grew by up to"
        growths[cause].append(f"{subject} {verb} {amount}.")
        sizes.setdefault(cause, rises[row])
    for cause, sentences in growths.items():
        yield sizes[cause], " ".join([*sentences, str(cause)])
    lead = _LEADS[costliest](causes) if costliest else None
    for cause in found:
        if (cause.is_notable or cause == lead) and cause not in growths:
            yield max(min(n, rises[row]) for row, n in cause.rows.items()), str(cause)


def _levels(result: Result) -> str:
    names = "connections", "watchers", "leases", "requests"
    highest = {name: result.highest[name] for name in names}
    # A read also counts while its response waits to be sent.
    highest["requests"] = max(highest["requests"], result.usage.reads.reads.total())
    levels = ", ".join(f"{n:,} {name}" for name, n in highest.items() if n > 1)
    return f"At most: {levels} at once." if max(highest.values()) > 2 else ""


def _estimate(result: Result) -> tuple[str, str]:
    """Return the sentence on etcd, and the kind of read that causes most of that."""
    usage, release = result.usage, result.end.sizes.profile
    grown_bytes, kind = peak_growth(
        release,
        result.start.sizes.counts,
        {*usage.records.values()},
        {
            "ranges": usage.reads,
            "watch events": usage.events,
            "old events": usage.replay,
        },
        result.rises.get(MAPPED, 0),
    )
    grown_bytes += buffer_bytes(usage.put_bytes, usage.put_squares)
    subject = f"etcd {release} would grow by"
    if result.log_bytes_max and result.event_count(TRUNCATION):
        subject = f"With a raft log as short as this one, {subject}"
    if grown_bytes < _SMALL_BYTES:
        return f"{subject} about {rough_size(_SMALL_BYTES)} or less (estimate).", ""
    reason = f", mostly for {kind}" if kind else ""
    return f"{subject} about {rough_size(grown_bytes)}{reason} (estimated peak).", kind
