"""Lays out an `Inspection` in sections of rows, for `render` to format."""

from collections.abc import Callable, Iterator
from typing import Final

from miniet.common.units import counted, duration, listed, number, rough_size, size
from miniet.memory.capture import Source
from miniet.memory.inspection import model
from miniet.memory.inspection.model import Structure
from miniet.memory.inspection.render import Page, Section, lay_out

_STAGES: Final = {
    "unstable": "unstable",
    "stable": "in the WAL",
    "committed": "committed, not applied",
    "applied": "",
}
_NARROW, _NARROW_BYTES = 1.15, 16 << 10
"""A range is printed if its high end exceeds its low end by this factor and size."""


@lay_out.register(model.Inspection)
def page(inspection: model.Inspection) -> Page:
    """Lay out an inspection."""
    sections = [
        raft_log_section(inspection.raft_log),
        index_section(inspection.index),
        backend_section(inspection.backend, has_versions=inspection.key is not None),
        leases_section(inspection.leases),
        watchers_section(inspection.watchers),
    ]
    if inspection.disk:
        sections.append(_disk_section(inspection.disk, inspection))
    notes = [f"The {alarm} alarm is active." for alarm in inspection.alarms]
    notes += inspection.notes
    if any(section.omitted for section in sections):
        hint = "Select a key or raise" if inspection.key is None else "Raise"
        notes.append(f"{hint} the limit to see what is left out.")
    scope = ""
    if inspection.key is not None:
        scope = "Rows: selected keys. Totals: all keys."
        sections.append(_holders(inspection))
    return Page(_heading(inspection), scope, sections, notes)


def _heading(inspection: model.Inspection) -> str:
    subject = {
        Source.SERVER: f"{inspection.product} as etcd {inspection.release}",
        Source.DIRECTORY: f"Data directory of {inspection.product}",
        Source.SNAPSHOT: f"Snapshot of {inspection.product}",
    }[inspection.source]
    at = inspection.compact_revision
    compacted = f"compacted at {at}" if at else "never compacted"
    return f"{subject}: revision {inspection.revision}, {compacted}"


def _sizes(both: model.Size) -> tuple[str, str]:
    in_etcd = "a range" if _etcd_range(both) else rough_size(both.etcd_bytes)
    return rough_size(both.miniet_bytes), in_etcd


def _etcd_range(both: model.Size) -> list[str]:
    """Return a line with etcd's range; none if one figure describes it well enough."""
    low, high = both.etcd_bytes_min, both.etcd_bytes_max
    if low is None or high is None or high <= _NARROW * low + _NARROW_BYTES:
        return []
    return [f"memory in etcd: {rough_size(low)} to {rough_size(high)}"]


def _omitted(count: int, noun: str, plural: str = "") -> str:
    return f"... {counted(count, noun, plural)}" if count else ""


@lay_out.register(model.RaftLog)
def raft_log_section(log: model.RaftLog | None) -> Section:
    """Lay out the raft log."""
    if log is None:
        return Section(Structure.RAFT_LOG.label, "no WAL to read")
    detail = (
        f", {number(log.unstable_count) if log.unstable_count else 'none'} unstable"
    )
    if _etcd_range(log.size):
        detail = " with default flags"
    return Section(
        Structure.RAFT_LOG.label,
        counted(log.entry_count, "entry", "entries") + detail,
        _sizes(log.size),
        [
            *_etcd_range(log.size),
            f"entries: first {log.first_index}, "
            f"committed {log.commit_index}, applied {log.applied_index}",
            f"raft snapshot: {log.snapshot_index or 'none'}, "
            f"next truncation: in about {counted(log.truncation_in, 'write')}",
            *_replication(log),
        ],
        [_entry(entry) for entry in log.entries],
        ">k><<",
        _omitted(log.omitted_count, "older entry", "older entries"),
        is_omitted_first=True,
    )


def _replication(log: model.RaftLog) -> Iterator[str]:
    if log.role:
        yield f"role: {log.role} in term {log.term}"
    for each in log.followers:
        state = each.state
        if state == "snapshot":
            state = "is being sent the backend"
        elif each.next_index < log.first_index:
            state += ", needs the backend"
        behind = number(log.last_index - each.match_index)
        position = f"has entry {each.match_index}, {behind} behind"
        yield (
            f"{'learner' if each.is_learner else 'follower'} {each.name}: "
            f"{position if each.match_index else 'has not responded'}, {state}"
        )


def _entry(entry: model.LogEntry) -> tuple[str, ...]:
    words = [entry.kind]
    if entry.writes:
        first = entry.writes[0]
        if entry.kind == "txn":
            words = ["txn:", "delete" if first.value_bytes is None else "put"]
        words.append(_range(first.key, first.range_end))
        if more := len(entry.writes) - 1 + entry.omitted_write_count:
            words.append(f"+{number(more)} more")
    elif entry.detail:
        words.append(entry.detail)
    value_bytes = entry.writes[0].value_bytes if entry.writes else None
    if entry.kind == "txn":
        value_bytes = entry.size_bytes
    return (
        str(entry.index),
        " ".join(words),
        "" if value_bytes is None else size(value_bytes),
        f"rev {entry.revision}" if entry.revision else "",
        _STAGES[entry.stage],
    )


def _range(key: str, range_end: str) -> str:
    if not range_end:
        return key
    end = "end" if range_end == r"\x00" else range_end
    return f"[{key}, {end})"


@lay_out.register(model.Index)
def index_section(index: model.Index) -> Section:
    """Lay out the keyIndexes."""
    deleted = index.key_count - index.live_key_count
    keys = counted(index.key_count, "key")
    keys += f" ({number(deleted)} deleted)" if deleted else ""
    return Section(
        Structure.INDEX.label,
        f"{keys}, {counted(index.revision_count, 'revision')}",
        _sizes(index.size),
        _etcd_range(index.size),
        rows=[(each.key, _generations(each)) for each in index.keys],
        columns="kw",
        omitted=_omitted(index.omitted_count, "more key"),
    )


def _generations(history: model.KeyHistory) -> str:
    words = (
        [f"({number(history.omitted_count)} older)"] if history.omitted_count else []
    )
    for generation in history.generations:
        revisions = (
            _revision(each.revision, each.sub) + "(tombstone)" * each.is_tombstone
            for each in generation.revisions
        )
        words.append(f"[{' '.join(revisions)}]")
    return " ".join(words)


def _revision(main: int, sub: int) -> str:
    return f"{main}.{sub}" if sub else str(main)


@lay_out.register(model.Backend)
def backend_section(backend: model.Backend, *, has_versions: bool = False) -> Section:
    """Lay out the backend."""
    pages = (
        f"pages: {size(backend.in_use_bytes)} in use, {size(backend.free_bytes)} free"
    )
    if backend.resident_bytes is not None:
        pages += f", {size(backend.resident_bytes)} resident in miniet"
    facts = [pages]
    if backend.uncommitted_count:
        facts.append(
            f"open transaction: {counted(backend.uncommitted_count, 'write')}, "
            f"{size(backend.uncommitted_bytes)}"
        )
    return Section(
        Structure.BACKEND.label,
        counted(backend.record_count, "record"),
        _sizes(backend.size),
        facts,
        [_record(each, has_versions) for each in backend.records],
        "<k>w",
        _omitted(backend.omitted_count, "older record"),
        is_omitted_first=True,
    )


def _record(record: model.Record, has_version: bool) -> tuple[str, ...]:
    state = "current" if record.is_live else "old"
    if record.value_bytes is None:
        state = "tombstone"
    if not record.is_committed:
        state += ", uncommitted"
    if has_version and record.version:
        state += f", version {record.version}, create_revision {record.create_revision}"
    return (
        f"rev {_revision(record.revision, record.sub)}",
        record.key,
        "" if record.value_bytes is None else size(record.value_bytes),
        state,
    )


@lay_out.register(model.Leases)
def leases_section(leases: model.Leases) -> Section:
    """Lay out the lease heap."""
    summary = counted(leases.lease_count, "lease")
    if leases.heap_count > leases.lease_count:
        summary += f", {number(leases.heap_count - leases.lease_count)} revoked"
    return Section(
        Structure.LEASES.label,
        summary,
        _sizes(leases.size),
        rows=[_lease(each) for each in leases.leases],
        columns="<<k",
        omitted=_omitted(leases.omitted_count, "more lease"),
    )


def _lease(lease: model.Lease) -> tuple[str, ...]:
    if lease.is_revoked:
        return lease.id, "revoked", "stays until it is at the top"
    when = f"TTL {duration(lease.ttl_s)}"
    if lease.expires_in_s is not None:
        when = f"expires in {duration(max(0, lease.expires_in_s))}"
    return lease.id, when, listed(list(lease.keys[:2]), lease.key_count) or "no keys"


@lay_out.register(model.Watchers)
def watchers_section(watchers: model.Watchers | None) -> Section:
    """Lay out the watchers."""
    if watchers is None:
        return Section(Structure.WATCHERS.label, "not stored on disk")
    facts = []
    if watchers.event_count:
        events = counted(watchers.event_count, "event")
        facts.append(f"waiting: {events}, {size(watchers.event_bytes)}")
    if watchers.compacted_count:
        compacted = counted(watchers.compacted_count, "watcher")
        facts.append(f"compacted: {compacted}, kept until canceled or disconnected")
    return Section(
        Structure.WATCHERS.label,
        f"{number(watchers.synced_count)} synced, "
        f"{number(watchers.unsynced_count)} unsynced, "
        f"{counted(watchers.victim_count, 'victim')}",
        _sizes(watchers.size),
        facts,
        [_watcher(each) for each in watchers.watchers],
        "k<w",
        _omitted(watchers.omitted_count, "more watcher"),
    )


def _watcher(watcher: model.Watcher) -> tuple[str, ...]:
    queue = f"{watcher.queued_count} of {watcher.queue_limit} responses queued"
    if watcher.victim_event_count:
        queue += f", keeps {counted(watcher.victim_event_count, 'more event')}"
    elif watcher.state == "unsynced":
        queue += f", needs rev {watcher.next_revision}"
    key = _range(watcher.key, watcher.range_end) + "*" * watcher.is_prefix
    return key, watcher.state.value, queue


def _disk_section(disk: model.Disk, inspection: model.Inspection) -> Section:
    log, backend = inspection.raft_log, inspection.backend
    groups: list[tuple[model.FileGroup, Callable[[int], str]]] = [
        (disk.segments, lambda index: f"from entry {max(1, index)}"),
        (disk.spare_segments, lambda _: "next segment, empty"),
        (disk.raft_snapshots, lambda index: f"raft snapshot at {index}"),
        (disk.others, lambda _: ""),
    ]
    rows: list[tuple[str, ...]] = []
    for group, describe in groups:
        if group.omitted_count:
            rest = group.size_bytes - sum(each.size_bytes for each in group.files)
            more = counted(group.omitted_count, "more file")
            rows.append((f"... {more}", size(rest), ""))
        rows += [
            (each.name, size(each.size_bytes), describe(each.index or 0))
            for each in group.files
        ]
    rows.append(("snap/db", size(disk.db_bytes), "the backend"))
    total = disk.db_bytes + sum(group.size_bytes for group, _ in groups)
    reported = size(backend.in_use_bytes + backend.free_bytes)
    facts = [f"db in endpoint status: {reported}, {size(backend.in_use_bytes)} in use"]
    if log and disk.segments.files:
        written = log.last_index - log.unstable_count
        facts.append(f"WAL: up to entry {written}; segments are preallocated")
    summary = f"{size(total)}, as ls adds it up"
    return Section("files", summary, facts=facts, rows=rows, columns="k>w")


def _holders(inspection: model.Inspection) -> Section:
    key = f"{inspection.key}{'*' * inspection.is_prefix}"
    if not inspection.holders:
        return Section("", f"Nothing holds {key}")
    rows: list[tuple[str, ...]] = [
        (
            each.structure.label,
            each.what,
            f"~{rough_size(each.size_bytes)}"
            if each.is_estimate
            else size(each.size_bytes),
            each.freed_by,
        )
        for each in inspection.holders
    ]
    return Section("", f"Who holds {key}, and until when", rows=rows, columns="<<>w")
