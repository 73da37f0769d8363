"""Describe a capture's counts in words, component by component."""

from collections.abc import Callable, Mapping

from miniet.common.units import counted, number, size
from miniet.memory.capture import Capture, Source
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.report.sheet import Column, Sheet


def held_sheet(capture: Capture) -> Sheet:
    """Return a table with a row for each component that holds something."""
    counts = capture.counts
    rows = []
    for component, describe in _HELD.items():
        text = describe(counts)
        if text:
            if _MAIN.get(component) in capture.estimated:
                text = f"about {text}"
            kept = counts.payload_bytes(component)
            rows.append((component.label, size(kept) if kept else "-", text))
    return Sheet(
        title="Contents" + " after a restart" * (capture.source is not Source.SERVER),
        columns=(
            Column(name="component", is_text=True),
            Column(name="payload"),
            Column(name="items", is_text=True),
        ),
        rows=rows,
    )


def _raft(counts: Counts) -> str:
    if not counts.raft_entry_count:
        return ""
    cut = (
        f"last snapshot at index {number(counts.raft_snapshot_index)}"
        if counts.raft_snapshot_index
        else "no snapshot yet"
    )
    unstable = (
        f"; {number(counts.raft_unstable_count)} not yet written to the WAL"
        if counts.raft_unstable_count
        else ""
    )
    sent = (
        f"; {size(counts.raft_inflight_bytes)} sent to followers but not yet "
        "acknowledged"
        if counts.raft_inflight_bytes
        else ""
    )
    return (
        f"{counted(counts.raft_entry_count, 'entry', 'entries')}, index "
        f"{number(counts.raft_first_index)} to {number(counts.raft_last_index)}, "
        f"{cut}{unstable}{sent}"
    )


def _index(counts: Counts) -> str:
    if not counts.index_key_count:
        return ""
    deleted = counts.index_key_count - counts.key_count
    return (
        f"{counted(counts.index_key_count, 'key')}, "
        f"{counted(counts.index_revision_count, 'revision')}"
        + (f"; {number(deleted)} deleted but not yet compacted" if deleted > 0 else "")
    )


def _backend(counts: Counts) -> str:
    if not counts.backend_size_bytes:
        return ""
    free = counts.backend_size_bytes - counts.backend_in_use_bytes
    waiting = (
        f"; {counted(counts.backend_uncommitted_count, 'operation')} uncommitted"
        if counts.backend_uncommitted_count
        else ""
    )
    return (
        f"backend of {size(counts.backend_size_bytes)}, "
        f"{size(counts.backend_in_use_bytes)} in use, {size(free)} free{waiting}"
    )


def _leases(counts: Counts) -> str:
    if not counts.lease_count:
        return ""
    return (
        f"{counted(counts.lease_count, 'lease')}, {number(counts.keyed_lease_count)} "
        f"with keys; {counted(counts.attached_key_count, 'key')} attached"
    )


def _watchers(counts: Counts) -> str:
    if not counts.watcher_count and not counts.stream_count:
        return ""
    slow = (
        f"; {number(counts.slow_watcher_count)} slow"
        if counts.slow_watcher_count
        else ""
    )
    waiting = (
        f", {counted(counts.pending_event_count, 'event')} queued"
        if counts.pending_event_count
        else ""
    )
    return (
        f"{counted(counts.watcher_count, 'watcher')} on "
        f"{counted(counts.stream_count, 'stream')}{slow}{waiting}"
    )


def _wal(counts: Counts) -> str:
    return "records not yet written to disk" if counts.wal_pending_bytes else ""


def _server(counts: Counts) -> str:
    parts = []
    if counts.connection_count:
        parts.append(counted(counts.connection_count, "connection"))
    if counts.calls_in_flight:
        parts.append(f"{counted(counts.calls_in_flight, 'call')} in flight")
    if counts.range_response_bytes_max:
        parts.append(
            f"largest range response so far {size(counts.range_response_bytes_max)}"
        )
    if counts.peer_queued_count:
        waiting = counted(counts.peer_queued_count, "message")
        parts.append(f"{waiting} queued for peers")
    if counts.peer_snapshot_count:
        parts.append(
            f"{counted(counts.peer_snapshot_count, 'snapshot')} being sent to peers"
        )
    return ", ".join(parts)


_MAIN = {
    Component.RAFT: "raft_entry_count",
    Component.MVCC: "index_revision_count",
}
"""For each component, the field of `Counts` whose value comes first in the component's
description. If that value was estimated, the description starts with "about"."""

_HELD: Mapping[Component, Callable[[Counts], str]] = {
    Component.RAFT: _raft,
    Component.MVCC: _index,
    Component.BACKEND: _backend,
    Component.LEASE: _leases,
    Component.WATCH: _watchers,
    Component.WAL: _wal,
    Component.SERVER: _server,
}
"""The function that describes each component's contents. The engine component is
omitted, because it has no counts."""
