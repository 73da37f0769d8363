"""Builds an `Inspection` from a member's counts and the items that a scan found.

Running members and data directories both use this module.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from miniet.common.units import MIB, counted
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.inspection import model
from miniet.memory.inspection.holders import Holdings, holders
from miniet.memory.inspection.model import Inspection, Size, Structure
from miniet.memory.inspection.raft_log import LogScan
from miniet.memory.inspection.selection import Selection
from miniet.memory.inspection.sizes import sizes
from miniet.releases import LogPosition, Truncation

_NOTED_FREE_BYTES: Final = MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class LogFindings:
    """The entries and state of the raft log, from a live member or its files."""

    entries: tuple[model.LogEntry, ...]
    commit_index: int
    position: LogPosition
    truncation: Truncation
    bytes_max: int = 0
    """miniet's --max-raft-log-bytes; 0 if there is no limit."""
    role: str = ""
    term: int = 0
    followers: tuple[model.Follower, ...] = ()

    def dropped_in(self, index: int, counts: Counts) -> int:
        """Return the number of entries to apply until entry `index` is truncated."""
        applied, bytes_max = self.position.applied_index, self.bytes_max
        by_count = self.truncation.dropped_at(index, self.position) - applied
        if not bytes_max or not counts.raft_payload_bytes:
            return by_count
        # Assume that later entries have the mean size of the present ones.
        fitting = bytes_max * counts.raft_entry_count // counts.raft_payload_bytes
        return min(by_count, max(1, index + fitting - applied))


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """The items that a scan found, which supplement the counts of a `Capture`.

    The fields `scan`, `held` and `selected_lease_count` are used only when inspecting
    one key or prefix.
    """

    scan: LogScan
    held: Holdings
    log: LogFindings | None
    keys: tuple[model.KeyHistory, ...]
    records: tuple[model.Record, ...]
    record_count: int
    format: str
    page_bytes: int
    resident_bytes: int | None = None
    leases: tuple[model.Lease, ...]
    selected_lease_count: int
    watchers: Callable[[Size], model.Watchers] | None = None
    """Callback that builds the watchers section, given the watchers' memory size."""
    alarms: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def assemble(capture: Capture, selection: Selection, found: Findings) -> Inspection:
    """Build an inspection from the counts in `capture` and the items in `found`."""
    counts, is_all = capture.counts, selection.key is None
    size = sizes(capture, found.resident_bytes)
    key_count = counts.index_key_count if is_all else found.held.index_keys.count
    lease_count = max(counts.lease_count, counts.lease_heap_element_count)
    lease_count = lease_count if is_all else found.selected_lease_count
    backend = _backend(counts, size[Structure.BACKEND], found, is_all)
    dropped_in = found.log.dropped_in(found.scan.last_index, counts) if found.log else 0
    notes = found.notes
    if _has_tombstone_at(found.keys, counts.compact_revision):
        notes += (
            f"The compaction kept the tombstone at revision {counts.compact_revision}, "
            "because a watch from that revision must still see the delete. The next "
            "compaction removes it.",
        )
    if counts.raft_reloaded_count:
        older = counted(counts.raft_reloaded_count, "older entry", "older entries")
        notes += (
            f"etcd's raft log would also hold {older}, for example from reading its "
            "WAL at a restart.",
        )
    if not is_all and backend.free_bytes >= _NOTED_FREE_BYTES:
        notes += (
            "Free pages belong to no key. They stay in the file until defragmentation.",
        )
    return Inspection(
        product=capture.product,
        release=capture.profile,
        source=capture.source,
        revision=counts.current_revision,
        compact_revision=max(0, counts.compact_revision),
        key=selection.text,
        is_prefix=selection.is_prefix,
        raft_log=_raft_log(counts, size[Structure.RAFT_LOG], found, is_all),
        index=model.Index(
            size=size[Structure.INDEX],
            key_count=counts.index_key_count,
            live_key_count=counts.key_count,
            revision_count=counts.index_revision_count,
            keys=found.keys,
            omitted_count=max(0, key_count - len(found.keys)),
        ),
        backend=backend,
        leases=model.Leases(
            size=size[Structure.LEASES],
            lease_count=counts.lease_count,
            heap_count=counts.lease_heap_element_count,
            leases=found.leases,
            omitted_count=lease_count - len(found.leases),
        ),
        watchers=found.watchers(size[Structure.WATCHERS]) if found.watchers else None,
        holders=() if is_all else holders(found.scan, dropped_in, found.held),
        alarms=tuple(sorted(set(found.alarms))),
        notes=notes,
    )


def _has_tombstone_at(keys: tuple[model.KeyHistory, ...], revision: int) -> bool:
    return any(
        each.is_tombstone and each.revision == revision
        for history in keys
        for generation in history.generations
        for each in generation.revisions
    )


def _raft_log(
    counts: Counts, size: Size, found: Findings, is_all: bool
) -> model.RaftLog | None:
    log = found.log
    if log is None:
        return None
    entry_count = counts.raft_entry_count + counts.raft_unstable_count
    selected_count = entry_count if is_all else found.scan.entry_count
    return model.RaftLog(
        size=size,
        entry_count=entry_count,
        unstable_count=counts.raft_unstable_count,
        payload_bytes=counts.raft_payload_bytes + counts.raft_unstable_payload_bytes,
        first_index=counts.raft_first_index,
        last_index=counts.raft_last_index + counts.raft_unstable_count,
        snapshot_index=counts.raft_snapshot_index,
        commit_index=log.commit_index,
        applied_index=log.position.applied_index,
        # Ignore entry 1: every snapshot drops it, but that frees no memory.
        truncation_in=log.dropped_in(max(2, counts.raft_first_index), counts),
        entries=log.entries,
        omitted_count=max(0, selected_count - len(log.entries)),
        role=log.role,
        term=log.term,
        followers=log.followers,
    )


def _backend(
    counts: Counts, size: Size, found: Findings, is_all: bool
) -> model.Backend:
    selected_count = found.record_count if is_all else found.held.record_count
    return model.Backend(
        size=size,
        format=found.format,
        record_count=found.record_count,
        page_bytes=found.page_bytes,
        in_use_bytes=counts.backend_in_use_bytes,
        free_bytes=counts.backend_size_bytes - counts.backend_in_use_bytes,
        resident_bytes=found.resident_bytes,
        uncommitted_count=counts.backend_uncommitted_count,
        uncommitted_bytes=counts.backend_uncommitted_bytes,
        records=found.records,
        omitted_count=max(0, selected_count - len(found.records)),
    )
