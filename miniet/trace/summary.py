"""The summary of a trace: what the clients did, and what that would cost etcd.

It blames a component's growth on a cause only if that cause accounts for at least half.
"""

from dataclasses import replace

from miniet.memory.components import Component
from miniet.trace.causes import NOTICED_BYTES, Cause, Causes
from miniet.trace.etcd_growth import buffer_bytes, peak_growth
from miniet.trace.layout import line_count
from miniet.trace.marks import NOSPACE
from miniet.trace.result import Result
from miniet.trace.samples import FILE, HEAP_ROWS, MAPPED
from miniet.units import MIB, rough_size, size

_LINES_MAX = 8
_LOG = Component.RAFT.label
_SUBJECTS = {Component.SERVER.label: "Connections and requests", FILE: "The backend"}
_ALARM = "Puts fail until the alarm is disarmed."
_SMALL_BYTES = 10 * MIB
_LEADS = {
    "ranges": Causes.ranges,
    "watch events": Causes.events,
    "old events": Causes.history,
}
_LENGTHS = ((3, 4), (2, 4), (2, 3), (1, 3), (1, 2), (1, 1))
"""The most names in a sentence, and the most causes, from the fullest summary down."""


def summarize(result: Result) -> list[str]:
    """Return the paragraphs of the fullest summary that fits into eight lines."""
    estimate, costliest = _estimate(result)
    for name_count, cause_count in _LENGTHS:
        causes = _ranked(result, Causes(result, name_count), costliest)[:cause_count]
        text = [*(cause.text for cause in causes), _levels(result), estimate]
        # A remedy is worth more than a third name.
        if line_count(text) + (name_count > 2) <= _LINES_MAX:
            break
    for at, cause in sorted(enumerate(causes), key=lambda c: not c[1].is_notable):
        text[at] = f"{cause.text} {cause.remedy}".strip()
        if line_count(text) > _LINES_MAX:
            text[at] = cause.text
    return [*filter(None, text)]


def _ranked(result: Result, causes: Causes, costliest: str) -> list[Cause]:
    """Return what to report, beginning with what matters most."""
    rises, found = result.rises, causes.all()
    row = max(HEAP_ROWS, key=rises.__getitem__)
    rows = dict.fromkeys([row, _LOG] if 2 * rises[_LOG] > rises[row] else [row])
    ranked, reported = [], []
    for each in rows:
        cause = max(found, key=lambda cause: cause.rows.get(each, 0))
        if 2 * cause.rows.get(each, 0) < rises[each]:
            cause = Cause(f"No single cause stands out. {causes.totals()}", "", {})
        if rises[each] >= NOTICED_BYTES or cause.is_notable:
            ranked.append(_after_opening(result, each, cause))
            reported.append(cause)
    ranked += [cause for cause in found if cause.is_notable and cause not in reported]
    lead = _LEADS[costliest](causes) if costliest else None
    if lead and lead not in reported:  # it costs etcd more than miniet's largest row
        ranked = [lead, *(cause for cause in ranked if cause != lead)]
    backend = causes.backend()
    if any(mark.name == NOSPACE and not mark.is_own for mark in result.marks):
        opening = (
            f"The backend grew by {size(rises[FILE])} and raised the NOSPACE alarm."
        )
        if rises[FILE] < result.start.sizes.counts.backend_size_bytes:
            backend = Cause("Most of the file is older than the trace.", "", {})
        text = opening, backend.text, backend.remedy, _ALARM
        return [Cause(" ".join(filter(None, text)), "", {}), *ranked]
    if rises[FILE] >= max(rises[_LOG] / 2, NOTICED_BYTES):
        is_first = rises[FILE] > 2 * rises[row] and not lead
        ranked.insert(0 if is_first else 2, _after_opening(result, FILE, backend))
    elif not (reported or lead):
        amount = size(max(rises[row], rises[FILE]))
        opening = f"miniet's memory grew little: no component by more than {amount}."
        ranked.append(Cause(opening, "", {}))
    return ranked


def _after_opening(result: Result, row: str, cause: Cause) -> Cause:
    rises = result.rises
    rivals = (rises[each] for each in (*HEAP_ROWS, FILE) if each != row)
    verb = "grew most:" if row != FILE and rises[row] > max(rivals) else "grew by"
    amount = "~ " * result.is_estimated_maximum(row) + size(rises[row])
    subject = _SUBJECTS.get(row, f"The {row}")
    return replace(cause, text=f"{subject} {verb} {amount}. {cause.text}")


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
    if grown_bytes < _SMALL_BYTES:
        return f"{subject} about {rough_size(_SMALL_BYTES)} or less (estimate).", ""
    reason = f", mostly for {kind}" if kind else ""
    return f"{subject} about {rough_size(grown_bytes)}{reason} (estimated peak).", kind
