"""The summary of a trace: what the clients did, and what that would cost etcd."""

from collections.abc import Collection
from dataclasses import replace

from miniet.memory.components import Component
from miniet.trace.causes import NOTICED_BYTES, Cause, Causes
from miniet.trace.etcd_growth import peak_growth
from miniet.trace.layout import line_count
from miniet.trace.samples import FILE, HEAP_ROWS, MAPPED
from miniet.units import MIB, rough_size, size

_LINES_MAX = 8
_SUBJECTS = {Component.SERVER.label: "Connections and requests", FILE: "The backend"}
_WARM_UP_BYTES = 10 * MIB
"""Any load grows a new etcd by about this much."""


def summarize(
    causes: Causes, estimated_rows: Collection[str], *, has_alarm: bool
) -> list[str]:
    """Return the paragraphs of the fullest summary that fits into eight lines."""
    rises = causes.rises
    row = max(HEAP_ROWS, key=rises.__getitem__)
    # Until its truncation, the raft log has the same values as the backend.
    if has_alarm or rises[FILE] > max(2 * rises[row], NOTICED_BYTES):
        row = FILE
    amount = "~ " * (row in estimated_rows) + size(rises[row])
    estimate, costliest = _estimate(causes)
    for name_count, other_count in ((3, 2), (1, 2), (1, 1), (1, 0)):
        shorter = replace(causes, name_count=name_count)
        found = shorter.all()
        in_row = (cause for cause in found if row in cause.rows)
        main = max(in_row, key=lambda cause: cause.rows[row], default=None)
        others = [c for c in found if c.is_notable and c is not main][:other_count]
        lead = {"ranges": shorter.ranges(), "history": shorter.history()}.get(costliest)
        opening = f"{_SUBJECTS.get(row, f'The {row}')} grew most: {amount}."
        if main and has_alarm:
            opening = f"The backend grew by {amount} and raised the NOSPACE alarm."
            remedy = f"{main.remedy} Puts fail until the alarm is disarmed."
            text = _paragraphs(opening, replace(main, remedy=remedy), others)
        elif lead and lead != main:  # it costs etcd more than miniet's largest row
            opening = f"In miniet, {opening[0].lower()}{opening[1:]}"
            text = [
                lead.text,
                lead.remedy,
                *_paragraphs(opening, main, [])[:other_count],
            ]
        elif rises[row] >= NOTICED_BYTES or (main and main.is_notable):
            text = _paragraphs(opening, main, others)
        else:
            opening = (
                f"miniet's memory grew little: no component by more than {amount}."
            )
            text = _paragraphs(opening, None, others)
        text += filter(None, (_levels(causes), estimate))
        if line_count(text) <= _LINES_MAX:
            break
    return text


def _paragraphs(opening: str, main: Cause | None, others: list[Cause]) -> list[str]:
    if main is None:
        return [opening, *(f"{cause.text} {cause.remedy}" for cause in others)]
    return [f"{opening} {main.text}", main.remedy, *(cause.text for cause in others)]


def _levels(causes: Causes) -> str:
    names = "connections", "watchers", "leases", "requests"
    highest = {name: causes.counters.highest[name] for name in names}
    levels = ", ".join(f"{n:,} {name}" for name, n in highest.items() if n > 1)
    return f"At most: {levels} at once." if max(highest.values()) > 2 else ""


def _estimate(causes: Causes) -> tuple[str, str]:
    """Return the sentence on etcd, and the kind of read that causes most of that."""
    activity, subject = causes.activity, f"etcd {causes.release} would grow by"
    # Each watcher gets its own copy of its events, of which miniet holds about half.
    copy_bytes = min(
        activity.history.loaded_bytes, 2 * causes.counters.highest["event_bytes"]
    )
    history = replace(
        activity.history, sent_bytes=max(activity.replaying_count, 1) * copy_bytes
    )
    grown_bytes, kind = peak_growth(
        causes.release,
        activity.start,
        {*activity.records.values()},
        {"ranges": activity.reads, "history": [history]},
        causes.rises.get(MAPPED, 0),
    )
    if grown_bytes < _WARM_UP_BYTES:
        return f"{subject} about {rough_size(_WARM_UP_BYTES)} or less (estimate).", ""
    reason = f", mostly for {kind}" if kind else ""
    return f"{subject} about {rough_size(grown_bytes)}{reason} (estimated peak).", kind
