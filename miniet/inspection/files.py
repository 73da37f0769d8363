"""Inspects a data directory or a snapshot file, of etcd or miniet, read-only."""

import os
from bisect import insort
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from heapq import nsmallest
from typing import Final

from miniet.datadir import OnProgress, read
from miniet.inspection.assembly import Findings, LogFindings, assemble
from miniet.inspection.holders import Holdings
from miniet.inspection.keyspace import key_history, lease_text, pair_of
from miniet.inspection.model import Inspection, KeyHistory, Lease, Record
from miniet.inspection.raft_log import LogScan, stage_of
from miniet.inspection.selection import Selection
from miniet.keys import key_text
from miniet.memory.capture import Capture
from miniet.mvcc.key_index import REVISION_BYTES
from miniet.mvcc.revision import parse_revision_key
from miniet.protowire import fields
from miniet.raft import Entry
from miniet.releases import LogPosition, release_of
from miniet.steps import finish
from miniet.units import MIB

_WAITING_BYTES_MAX: Final = 16 * MIB


def inspect_files(
    path: str | os.PathLike[str],
    selection: Selection,
    *,
    wal_dir: str | os.PathLike[str] | None = None,
    on_progress: OnProgress | None = None,
) -> Inspection:
    """Return what a member would hold after starting from these files.

    The arguments and errors are those of `miniet.datadir.read`. Memory: as there, and
    a small record per lease.
    """
    scan = _FileScan(selection)
    capture = read(path, wal_dir=wal_dir, on_progress=on_progress, visitor=scan)
    return assemble(capture, selection, scan.findings(capture))


@dataclass(slots=True)
class _History:
    """The revisions of a key, as backend keys, the newest first."""

    newest: list[bytes] = field(default_factory=list)
    count: int = 0


@dataclass(slots=True)
class _Lease:
    """A lease with its keys."""

    ttl_s: int
    key_count: int = 0
    keys: tuple[bytes, ...] = ()
    """Some of the selected ones."""


class _FileScan:
    """A `datadir.Visitor` that keeps what an inspection lists."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._log = LogScan(selection)
        # Without a key only the last entries are listed, so decode them late.
        self._waiting: list[Entry] = []
        self._waiting_bytes = 0
        self._held = Holdings()
        self._leases: dict[int, _Lease] = {}
        self._records: list[Record] = []
        self._record_count = 0
        # The keys of `_records`, the first keys seen so far, and their histories.
        self._recent_keys: set[bytes] = set()
        self._first_keys: list[bytes] = []
        self._histories: dict[bytes, _History] = {}

    def entries(self, entries: Sequence[Entry]) -> None:
        self._waiting += entries
        self._waiting_bytes += sum(len(entry.data) for entry in entries)
        if self._waiting_bytes > _WAITING_BYTES_MAX or self._selection.key is not None:
            self._scan_waiting()
        else:
            del self._waiting[: -self._selection.limit]

    def _scan_waiting(self) -> None:
        for entry in self._waiting:
            self._log.add(entry)
        self._waiting, self._waiting_bytes = [], 0

    def lease(self, record: bytes) -> None:
        with suppress(ValueError):
            numbers = {n: each for n, each in fields(record) if isinstance(each, int)}
            self._leases[numbers.get(1, 0)] = _Lease(ttl_s=numbers.get(2, 0))

    def record(
        self, revision: bytes, record: bytes, key: bytes, is_newest: bool | None
    ) -> None:
        self._record_count += 1
        is_live = bool(is_newest) and len(revision) == REVISION_BYTES
        is_selected = self._selection.has(key)
        if is_live and self._leases:
            self._attach(key, pair_of(record).lease, is_selected)
        if not is_selected:
            return
        (self._held.live if is_live else self._held.old).add(len(record))
        if len(self._records) < self._selection.limit:
            self._records.append(pair_of(record).record(revision, is_live=is_live))
            self._recent_keys.add(key)
        if is_newest:
            self._held.index_keys.add(len(key))
            self._add_key(key)
        history = self._histories.get(key)
        if history is not None and is_newest is not None:
            history.count += 1
            if len(history.newest) < self._selection.nested_limit:
                parse_revision_key(revision)  # `read` reports an invalid one as damage
                history.newest.append(revision)

    def _attach(self, key: bytes, lease_id: int, is_selected: bool) -> None:
        lease = self._leases.get(lease_id) if lease_id else None
        if lease is None:
            return
        lease.key_count += 1
        if is_selected:
            self._held.attached.add(len(key))
            if len(lease.keys) < self._selection.nested_limit:
                lease.keys += (key,)

    def _add_key(self, key: bytes) -> None:
        """Start a key's history, and drop the one that can no longer be listed."""
        is_full = len(self._first_keys) == self._selection.limit
        if is_full and key > self._first_keys[-1] and key not in self._recent_keys:
            return
        self._histories[key] = _History()
        insort(self._first_keys, key)
        if len(self._first_keys) > self._selection.limit:
            last = self._first_keys.pop()
            if last not in self._recent_keys:
                del self._histories[last]

    def end(self, *, commit_index: int, applied_index: int, page_bytes: int) -> None:
        self._scan_waiting()
        finish(self._log.describe_steps())
        # The WAL records a commit index only with the next write.
        self._commit_index = max(commit_index, applied_index)
        self._applied_index = applied_index
        self._page_bytes = page_bytes

    def findings(self, capture: Capture) -> Findings:
        """Describe what was kept; `capture` is the result of `read`."""
        assert capture.files is not None
        is_all = self._selection.key is None
        leases = [each for each in self._leases.items() if is_all or each[1].keys]
        # A new leader gives each lease its full TTL, so this is the order of its heap.
        first = nsmallest(self._selection.limit, leases, key=lambda each: each[1].ttl_s)
        log = self._log_findings(capture)
        return Findings(
            scan=self._log,
            held=self._held,
            log=log,
            keys=self._keys(),
            records=tuple(reversed(self._records)),
            record_count=self._record_count,
            format=capture.files.store,
            page_bytes=self._page_bytes,
            leases=tuple(_describe_lease(*each) for each in first),
            selected_lease_count=len(leases),
            notes=tuple(_notes(capture, has_log=log is not None)),
        )

    def _keys(self) -> tuple[KeyHistory, ...]:
        recent = self._recent_keys & self._histories.keys()
        others = [key for key in self._first_keys if key not in recent]
        keys = sorted([*recent, *others][: self._selection.limit])
        histories = ((key, self._histories[key]) for key in keys)
        return tuple(
            key_history(key, each.newest[::-1], each.count) for key, each in histories
        )

    def _log_findings(self, capture: Capture) -> LogFindings | None:
        if "raft_entry_count" in capture.unseen:
            return None
        on_disk = capture.counts.raft_snapshot_index
        last_index = capture.counts.raft_last_index
        stage = partial(stage_of, last_index, self._commit_index, self._applied_index)
        return LogFindings(
            entries=self._log.entries(stage, lambda _: None),
            commit_index=self._commit_index,
            position=LogPosition(self._applied_index, on_disk, on_disk),
            truncation=release_of(capture.profile).truncation(),
        )


def _describe_lease(lease_id: int, lease: _Lease) -> Lease:
    return Lease(
        id=lease_text(lease_id),
        ttl_s=lease.ttl_s,
        expires_in_s=None,
        key_count=lease.key_count,
        keys=tuple(map(key_text, sorted(lease.keys))),
    )


def _notes(capture: Capture, *, has_log: bool) -> Iterator[str]:
    assert capture.files is not None
    for damage in capture.files.damages:
        yield f"Damaged: {damage.path} at byte {damage.offset:,}, {damage.message}."
    if basis := capture.estimated.get("key_count"):
        yield f"Keys and records are from {basis}."
    if basis := capture.estimated.get("raft_entry_count"):
        yield f"The raft log is from {basis}."
    note = f"Memory is what etcd {capture.profile} or miniet would hold after startup."
    if has_log:
        note += (
            " The raft log has the entries since the last snapshot on disk, and its "
            "truncation assumes the default flags."
        )
    yield note
