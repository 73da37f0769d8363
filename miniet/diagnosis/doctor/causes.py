"""Find what made a process's memory rise between two metric samples.

A single scrape has only totals since startup, which hide one bad minute. The difference
between two scrapes shows the traffic of exactly that minute.
"""

from dataclasses import dataclass

from miniet.common.units import counted, number, size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.thresholds import (
    CAUSE_SHARE,
    FAN_OUT_MIN,
    STUCK_RANGES,
    UNUSUAL_FACTOR,
)
from miniet.memory.parts import Method, Part
from miniet.memory.predict.calibration import READ_COPIES
from miniet.memory.predict.limit import DEFRAGMENTED_COPIES, is_learnt

_COUNTS = {
    Part.WATCHERS: ("Watchers", "watcher_count"),
    Part.CONNECTIONS: ("Connections", "connection_count"),
    Part.LEASES: ("Leases", "lease_count"),
    Part.INDEX: ("Stored revisions", "index_revision_count"),
}


@dataclass(frozen=True, slots=True)
class Cause:
    """What made memory rise, such as the raft log, and the evidence for it."""

    part: Part
    evidence: str
    full_log_bytes: int = 0
    """If the cause is the raft log: the bytes that the log would hold at its maximum
    entry count, if writes stayed as large as during the rise. 0 for other causes."""


def cause_of(before: Case, after: Case, rise_bytes: float) -> Cause | None:
    """Return the best-supported cause that explains enough of the rise, or None."""
    old, new = before.facts, after.facts
    least = CAUSE_SHARE * rise_bytes / new.heap_factor
    return (
        _counted(before, after, least)
        or _backlog(old, new, least)
        or _snapshot_send(old, new, least)
        # Writes are tried twice. Here they must explain double the usual minimum of
        # bytes, to take priority over the causes below.
        or _writes(old, new, 2 * least)
        or _deletes(old, new, least)
        or _fan_out(old, new, least)
        or _ranges(old, new, least)
        or _writes(old, new, least)
        or _defragmentation(old, new, least)
    )


def _counted(before: Case, after: Case, least: float) -> Cause | None:
    grown = {
        entry.part: entry.size_bytes - before.ledger.size(entry.part)
        for entry in after.ledger.entries
        if entry.part in _COUNTS
        or (entry.part.is_live and entry.method is not Method.ESTIMATED)
    }
    part = max(grown, key=grown.__getitem__, default=None)
    if part is None or part in (Part.RAFT_LOG, Part.BUFFERS) or grown[part] < least:
        return None
    if part is Part.OPEN_CALLS:
        old, new = (number(c.facts.open_call_counts.total()) for c in (before, after))
        return Cause(part, f"Open calls went from {old} to {new}.")
    if part not in _COUNTS:
        return Cause(part, f"Heap profiles show a growth of {size(grown[part])}.")
    noun, name = _COUNTS[part]
    old, new = (number(getattr(each.facts.counts, name)) for each in (before, after))
    if part is Part.LEASES and not before.knows(name):
        return Cause(part, f"{noun} rose by {new}.")
    return Cause(part, f"{noun} went from {old} to {new}.")


def _backlog(old: Facts, new: Facts, least: float) -> Cause | None:
    was, now = old.counts, new.counts
    is_worse = now.slow_watcher_count > was.slow_watcher_count
    is_worse |= now.pending_event_count > 2 * was.pending_event_count
    if new.has_backlog and is_worse:
        events = counted(now.pending_event_count, "event")
        return Cause(
            Part.WATCH_BACKLOG, f"Watchers fell behind, with {events} pending."
        )
    replayed = new.replayed_bytes - old.replayed_bytes
    if replayed - _usual(old, new, old.replayed_bytes) >= least:
        return Cause(
            Part.WATCH_BACKLOG,
            f"Watchers that were behind received {size(replayed)} of events.",
        )
    return None


def _writes(old: Facts, new: Facts, least: float) -> Cause | None:
    count = new.counts.raft_last_index - old.counts.raft_last_index
    if count <= 0:
        return None
    each = (new.written_bytes - old.written_bytes) // count
    added, displaced = min(count, new.full_log_count), 0
    if new.release.memory_snapshot_count or new.raft_snapshots > old.raft_snapshots + 1:
        displaced = max(0, old.log_count + added - new.full_log_count)
    if added * each - displaced * old.mean_entry_bytes < least:
        return None
    text = (
        "During the rise, the member applied "
        f"{counted(count, 'raft entry', 'raft entries')} of {size(each)} on average."
    )
    writes = new.write_count_max - old.write_count_max
    put_bytes = new.put_bytes - old.put_bytes
    # Size the full raft log from the mean write if that exceeds the mean entry. Small
    # entries that are not writes lower the mean entry size, but such entries may stop
    # arriving.
    if writes > 0 and is_learnt(writes, put_bytes):
        each = max(each, put_bytes // writes)
    return Cause(Part.RAFT_LOG, text, each * new.full_log_count)


def _snapshot_send(old: Facts, new: Facts, least: float) -> Cause | None:
    name = "etcd_network_snapshot_send_success"
    is_sending = new.total("etcd_network_snapshot_send_inflights_total") > 0
    written = new.written_bytes - old.written_bytes
    # Sending a snapshot raises memory by delaying the truncation of the raft log. So
    # blame the snapshot only if enough entries were appended that a truncation was due.
    appended = new.counts.raft_last_index - old.counts.raft_last_index
    is_withheld = appended > new.log_length.interval and written >= least
    if is_withheld and (is_sending or new.total(name) > old.total(name)):
        text = f"The member sent a snapshot, and applied {size(written)} meanwhile."
        return Cause(Part.SNAPSHOT_SEND, text)
    return None


def _deletes(old: Facts, new: Facts, least: float) -> Cause | None:
    calls = new.accepted_calls("DeleteRange") - old.accepted_calls("DeleteRange")
    returned = new.unary_bytes - old.unary_bytes
    unusual = returned - _usual(old, new, old.unary_bytes)
    gone = (old.counts.key_count - new.counts.key_count) * old.mean_record_bytes
    if calls <= 0 or READ_COPIES * unusual < least or gone < unusual / 2:
        return None
    return Cause(
        Part.DELETES,
        f"During the rise, {counted(calls, 'DeleteRange call')} removed about as much "
        f"data as clients received, {size(returned)}.",
    )


def _fan_out(old: Facts, new: Facts, least: float) -> Cause | None:
    events, writes = (
        new.event_count - old.event_count,
        new.key_change_count - old.key_change_count,
    )
    put_bytes = new.counts.put_bytes_total - old.counts.put_bytes_total
    sent = new.sent_bytes - old.sent_bytes - _usual(old, new, old.sent_bytes)
    if writes <= 0 or events < FAN_OUT_MIN * writes:
        return None
    with_previous = 2 * put_bytes / writes
    if READ_COPIES * min(sent, events * with_previous) < least:
        return None
    text = f"{counted(writes, 'write')} caused {counted(events, 'watch event')}"
    return Cause(Part.FAN_OUT, f"During the rise, {text}.")


def _ranges(old: Facts, new: Facts, least: float) -> Cause | None:
    read, running = new.range_bytes - old.range_bytes, new.open_calls("Range")
    calls = new.accepted_calls("Range") - old.accepted_calls("Range")
    unusual = read - _usual(old, new, old.range_bytes)
    # An OOM kill can come before a response is complete and counted in the metrics, so
    # also check the calls in progress.
    is_stuck = running >= UNUSUAL_FACTOR * old.open_calls("Range") + STUCK_RANGES
    is_stuck &= running * new.counts.backend_in_use_bytes >= least
    if READ_COPIES * unusual < least and not is_stuck:
        return None
    text = (
        f"During the rise, {counted(calls, 'Range call')} returned {size(max(0, read))}"
    )
    unfinished = f", with {running} still in progress" if running else ""
    return Cause(Part.RANGES, f"{text}{unfinished}.")


def _defragmentation(old: Facts, new: Facts, least: float) -> Cause | None:
    is_running = new.total("etcd_disk_defrag_inflight") > 0
    # It maps the whole backend, and holds copies of at most all of its data.
    backend = max(each.counts.backend_size_bytes for each in (old, new))
    is_enough = (1 + DEFRAGMENTED_COPIES) * backend >= least
    if is_enough and (is_running or new.defragment_count > old.defragment_count):
        return Cause(Part.DEFRAGMENTATION, "The backend was defragmented.")
    return None


def _usual(old: Facts, new: Facts, total: int) -> float:
    """Return the most that ordinary traffic adds to a counter between two samples.

    This extrapolates the counter's mean rate since startup, times `UNUSUAL_FACTOR`.
    """
    uptime_s = old.capture.time_s - old.total("process_start_time_seconds")
    elapsed_s = new.capture.time_s - old.capture.time_s
    return UNUSUAL_FACTOR * total * elapsed_s / max(1, uptime_s)
