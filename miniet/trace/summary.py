"""The summary of a trace: what frees its memory, and what that would cost etcd.

It blames a component's growth on a cause only if that cause accounts for at least half.
"""

from collections.abc import Iterator

from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.estimate import estimated_bytes
from miniet.trace.causes import NOTICED_BYTES, Causes
from miniet.trace.etcd_growth import buffer_bytes, peak_growth
from miniet.trace.marks import COMPACTION, NOSPACE
from miniet.trace.result import Result
from miniet.trace.samples import FILE, HEAP_ROWS, MAPPED
from miniet.units import MIB, counted, rough_size, size

_SUBJECTS = {Component.SERVER.label: "Connections and requests"}
_SMALL_BYTES = 10 * MIB
_LEADS = {
    "ranges": Causes.ranges,
    "watch events": Causes.events,
    "old events": Causes.history,
}


def summarize(result: Result) -> list[str]:
    """Return the paragraphs of the summary."""
    estimate, costliest = _estimate(result)
    text = [*_heap(result, costliest)]
    text.insert(0 if _count(result, NOSPACE) else len(text), _backend(result))
    if not any(text):
        amount = size(max(result.rises[row] for row in (*HEAP_ROWS, FILE)))
        text = [f"miniet's memory grew little: no component by more than {amount}."]
    return [*filter(None, (*text, *_outlook(result), _levels(result), estimate))]


def _heap(result: Result, costliest: str) -> Iterator[str]:
    """Yield the cause of the largest row, and each other notable cause."""
    causes, rises = Causes(result), result.rises
    found, row = causes.all(), max(HEAP_ROWS, key=rises.__getitem__)
    largest = max(found, key=lambda cause: cause.rows.get(row, 0))
    lead = _LEADS[costliest](causes) if costliest else None
    others = [cause for cause in found if cause.is_notable or cause == lead]
    if rises[row] >= NOTICED_BYTES:
        verb = "grew most:" if rises[row] > rises[FILE] else "grew by"
        amount = "~ " * result.is_estimated_maximum(row) + size(rises[row])
        text = "No single cause stands out."
        if 2 * largest.rows.get(row, 0) >= rises[row]:
            text, others = str(largest), [each for each in others if each != largest]
        yield f"{_SUBJECTS.get(row, f'The {row}')} {verb} {amount}. {text}"
    yield from map(str, others)


def _backend(result: Result) -> str:
    rise_bytes, grown = result.rises[FILE], result.count_growth
    text = f"The backend grew by {size(rise_bytes)}."
    if _count(result, NOSPACE):
        text = f"{text[:-1]} and raised the NOSPACE alarm."
        if rise_bytes < result.start.sizes.counts.backend_size_bytes:
            text += " Most of the file is older than the trace."
        text += " Puts fail until space is freed and the alarm is disarmed."
    elif rise_bytes < NOTICED_BYTES:
        return ""
    file_bytes = max(grown("backend_size_bytes"), 0)
    free_bytes = file_bytes - max(grown("backend_in_use_bytes"), 0)
    if 4 * (rise_bytes - file_bytes) > rise_bytes:
        text += f" Defragmentation then removed {size(rise_bytes - file_bytes)}."
    if 4 * free_bytes > rise_bytes:
        text += (
            f" At the end, {size(free_bytes)} is free pages: later writes reuse them, "
            "and defragmentation removes them."
        )
    return text


def _outlook(result: Result) -> Iterator[str]:
    """Yield what would keep growing, however small: a short test stands for months."""
    grown = result.count_growth
    if written_bytes := result.usage.written.total:
        count = result.truncation.longest
        payload_bytes = max(written_bytes, grown("raft_payload_bytes"))
        mean_bytes = payload_bytes // max(grown("raft_last_index"), 1)
        full = Counts(raft_entry_count=count, raft_payload_bytes=count * mean_bytes)
        level = rough_size(estimated_bytes(full)[Component.RAFT])
        yield (
            f"If the program went on, the raft log would stop growing at {count:,} "
            f"entries (about {level} of such writes)."
        )
    stored, keys = result.usage.stored, grown("key_count")
    if stored.live or keys > 0:
        fact = f": {counted(keys, 'new key')} remained" if keys > 0 else ""
        if fact and (leased := grown("attached_key_count")) > 0:
            fact += f", and {counted(leased, 'key')} gained a lease"
        yield (
            f"Live data keeps growing if keys are added or enlarged{fact}. To free a "
            "key, delete it or let its lease expire, and then compact."
        )
    revisions, count = grown("index_revision_count") - keys, _count(result, COMPACTION)
    # The tombstones that a compaction keeps at its own revision are no sign of growth.
    if revisions > 0 and (not count or any(n for _, n in stored.history)):
        how = (
            "grows between compactions" if count else "keeps growing without compaction"
        )
        after = f" after {counted(count, 'compaction')}" if count else ""
        yield (
            f"History {how}: "
            f"{counted(revisions, 'old revision')} remained{after}. Compaction frees "
            "history; defragmentation then shrinks the file."
        )


def _count(result: Result, event: str) -> int:
    return sum(m.count for m in result.marks if m.name == event and not m.is_own)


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
