"""Inspects a data directory or a snapshot file, of etcd or miniet, read-only."""

import os
from bisect import insort
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from heapq import nsmallest
from typing import Final

from miniet.common.keys import key_text
from miniet.common.protowire import fields
from miniet.common.steps import finish
from miniet.common.units import MIB, counted, number, size
from miniet.errors import DataError
from miniet.memory.capture import Capture
from miniet.memory.datadir import OnProgress, read
from miniet.memory.datadir.place import Place, find_place
from miniet.memory.inspection.assembly import Findings, LogFindings, assemble
from miniet.memory.inspection.disk import list_disk
from miniet.memory.inspection.holders import Holdings
from miniet.memory.inspection.keyspace import key_history, lease_text, pair_of
from miniet.memory.inspection.model import Inspection, KeyHistory, Lease, Record
from miniet.memory.inspection.raft_log import LogScan, stage_of
from miniet.memory.inspection.running_log import RunningLog, read_running_log
from miniet.memory.inspection.selection import Selection
from miniet.mvcc.packed import REVISION_BYTES
from miniet.mvcc.revision import parse_revision_key
from miniet.raft import Entry
from miniet.releases import LogPosition, release_of

_WAITING_BYTES_MAX: Final = 16 * MIB


def inspect_files(
    path: str | os.PathLike[str],
    selection: Selection,
    *,
    wal_dir: str | os.PathLike[str] | None = None,
    on_progress: OnProgress | None = None,
) -> Inspection:
    """Inspect what a member would hold in memory after starting from these files.

    If etcd is running on the files, the inspection gives ranges for the raft log and
    the keyIndex that it holds now.

    The arguments and errors are those of `miniet.memory.datadir.read`. Memory usage is
    that of `read`, plus a small record per lease.
    """
    scan = _FileScan(selection)
    capture = read(path, wal_dir=wal_dir, on_progress=on_progress, visitor=scan)
    place = find_place(path, wal_dir)
    if capture.files and capture.files.is_in_use and capture.files.store == "bbolt":
        # If the running member's log cannot be read, show the raft log that startup
        # would load instead. The inspection's notes tell the user so.
        with suppress(DataError, OSError):
            capture = scan.use_running_log(capture, place)
    found = assemble(capture, selection, scan.findings(capture))
    if place.log is None:
        return found
    return replace(found, disk=list_disk(place.backend, place.log, selection.limit))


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
    """Up to `nested_limit` of the selected keys that are attached to the lease."""


class _WalScan:
    """Passes WAL entries to a `LogScan`.

    When inspecting all keys, only the newest entries are listed, so older entries are
    not decoded.
    """

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._scan = LogScan(selection)
        self._waiting: list[Entry] = []
        self._waiting_bytes = 0

    def add(self, entries: Sequence[Entry]) -> None:
        self._waiting += entries
        self._waiting_bytes += sum(len(entry.data) for entry in entries)
        if self._waiting_bytes > _WAITING_BYTES_MAX or self._selection.key is not None:
            self._scan_waiting()
        else:
            del self._waiting[: -self._selection.limit]

    def finish(self) -> LogScan:
        self._scan_waiting()
        finish(self._scan.describe_steps())
        return self._scan

    def _scan_waiting(self) -> None:
        for entry in self._waiting:
            self._scan.add(entry)
        self._waiting, self._waiting_bytes = [], 0


class _FileScan:
    """A `datadir.Visitor` that collects the items that an inspection lists."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._log = _WalScan(selection)
        self._running: RunningLog | None = None
        self._held = Holdings()
        self._leases: dict[int, _Lease] = {}
        self._records: list[Record] = []
        self._record_count = 0
        # Candidates for the list of keys: the keys of `_records`, and the lowest keys
        # seen so far in sort order. `_histories` has the revisions of both.
        self._recent_keys: set[bytes] = set()
        self._first_keys: list[bytes] = []
        self._histories: dict[bytes, _History] = {}

    def entries(self, entries: Sequence[Entry]) -> None:
        self._log.add(entries)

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
                parse_revision_key(revision)  # raises if invalid; `read` reports damage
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
        """Start tracking the revisions of `key` if the inspection may list it.

        The inspection lists the keys of the newest records and the first keys in sort
        order. If `key` displaces another key from that list, drop the other key's
        revisions.
        """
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
        # The WAL records a commit index only with the next write, so it may lag behind
        # the applied index.
        self._commit_index = max(commit_index, applied_index)
        self._applied_index = applied_index
        self._page_bytes = page_bytes

    def use_running_log(self, capture: Capture, place: Place) -> Capture:
        """Read the running member's raft log; return `capture` updated to match."""
        if place.log is None or capture.health is None or capture.files is None:
            return capture
        log = _WalScan(self._selection)
        running = read_running_log(
            place.log,
            capture.health.member_id,
            # Pass the commit index as the applied index, because the applied index in
            # the database file lags by up to 100 ms.
            self._commit_index,
            release_of(capture.profile),
            log.add,
        )
        self._log, self._running = log, running
        counts = replace(
            capture.counts,
            raft_entry_count=running.last_index - running.first_index + 1,
            raft_payload_bytes=running.payload_bytes,
            raft_data_bytes=running.data_bytes,
            raft_first_index=running.first_index,
            raft_last_index=running.last_index,
        )
        least, _ = capture.bounds["index_array_bytes"]
        arrays = {"index_array_bytes": (least, capture.files.running_array_bytes_max)}
        return replace(capture, counts=counts, bounds={**running.bounds, **arrays})

    def findings(self, capture: Capture) -> Findings:
        """Return the collected items; `capture` is the result of `read`."""
        assert capture.files is not None
        is_all = self._selection.key is None
        leases = [each for each in self._leases.items() if is_all or each[1].keys]
        # A new leader resets each lease to its full TTL, so sorting by TTL gives the
        # order of the lease heap.
        first = nsmallest(self._selection.limit, leases, key=lambda each: each[1].ttl_s)
        scan = self._log.finish()
        log = self._log_findings(capture, scan)
        alarms = capture.health.alarms if capture.health else ()
        return Findings(
            scan=scan,
            held=self._held,
            log=log,
            keys=self._keys(),
            records=tuple(reversed(self._records)),
            record_count=self._record_count,
            format=capture.files.store,
            page_bytes=self._page_bytes,
            leases=tuple(_describe_lease(*each) for each in first),
            selected_lease_count=len(leases),
            alarms=tuple(each.kind for each in alarms),
            notes=tuple(_notes(capture, self._running, has_log=log is not None)),
        )

    def _keys(self) -> tuple[KeyHistory, ...]:
        recent = self._recent_keys & self._histories.keys()
        others = [key for key in self._first_keys if key not in recent]
        keys = sorted([*recent, *others][: self._selection.limit])
        histories = ((key, self._histories[key]) for key in keys)
        return tuple(
            key_history(key, each.newest[::-1], each.count) for key, each in histories
        )

    def _log_findings(self, capture: Capture, scan: LogScan) -> LogFindings | None:
        if "raft_entry_count" in capture.unseen:
            return None
        on_disk = capture.counts.raft_snapshot_index
        position = LogPosition(self._applied_index, on_disk, on_disk)
        rule = release_of(capture.profile).truncation()
        last_index = capture.counts.raft_last_index
        stage = partial(stage_of, last_index, self._commit_index, self._applied_index)
        return LogFindings(
            entries=scan.entries(stage, lambda _: None),
            commit_index=self._commit_index,
            position=self._running.position if self._running else position,
            truncation=self._running.rule if self._running else rule,
        )


def _describe_lease(lease_id: int, lease: _Lease) -> Lease:
    return Lease(
        id=lease_text(lease_id),
        ttl_s=lease.ttl_s,
        expires_in_s=None,
        key_count=lease.key_count,
        keys=tuple(map(key_text, sorted(lease.keys))),
    )


def _notes(
    capture: Capture, running: RunningLog | None, *, has_log: bool
) -> Iterator[str]:
    assert capture.files is not None
    for damage in capture.files.damages:
        yield f"Damaged: {damage.path} at byte {damage.offset:,}, {damage.message}."
    if basis := capture.estimated.get("key_count"):
        yield f"Keys and records are from {basis}."
    if basis := capture.estimated.get("raft_entry_count"):
        yield f"The raft log is from {basis}."
    if running is not None:
        entries = counted(capture.files.replay_entry_count or 0, "entry", "entries")
        loaded = size(capture.files.replay_bytes or 0)
        yield (
            "etcd is running on these files. The raft log and the keyIndex show what "
            "it holds now; other memory is as after a restart. With the default flags, "
            f"the raft log has the entries above ({size(running.payload_bytes)}). A "
            f"restart would load {entries} ({loaded})."
        )
        if running.purged_count:
            yield (
                f"It holds up to {number(running.purged_count)} older entries too. "
                "They are no longer in the WAL, so only the range counts them."
            )
        return
    if capture.files.is_in_use:
        yield "A member is running on these files. Its raft log may be longer."
    note = (
        f"Memory is what etcd {capture.profile} or miniet would hold after a restart."
    )
    if has_log:
        note += (
            " Startup loads the raft entries since the last raft snapshot "
            f"({size(capture.counts.raft_payload_bytes)}). Their truncation assumes "
            "the default flags. Since etcd 3.6, it can free most of them at once."
        )
    yield note
