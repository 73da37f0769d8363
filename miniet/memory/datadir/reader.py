"""Makes a `Capture` from the files of a member."""

import os
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Final

from miniet.backend import (
    BackendDamagedError,
    NotADatabaseError,
    TreeFile,
    is_database,
    open_tree_file,
)
from miniet.common.schema import (
    CONSISTENT_INDEX_KEY,
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    LEASE_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)
from miniet.memory.capture import Capture, Source
from miniet.memory.counts import Counts
from miniet.memory.datadir.errors import NoDataError
from miniet.memory.datadir.health import read_health, read_release
from miniet.memory.datadir.log import LogCounter, LogCounts
from miniet.memory.datadir.place import Place, find_place
from miniet.memory.datadir.progress import OnProgress, Progress
from miniet.memory.datadir.revisions import (
    KeyCounts,
    RevisionCounter,
    is_revision,
    lease_set,
)
from miniet.memory.datadir.snapshot_checksum import has_checksum, verify_checksum
from miniet.memory.datadir.visitor import Visitor
from miniet.memory.files import Damage, Files
from miniet.memory.health import Health
from miniet.memory.prefixes import PrefixTally
from miniet.mvcc.revision import parse_revision_key
from miniet.releases import ARTICLE_RELEASE, release_of

_HEAD_BYTES: Final = 128 * 1024
_OF_CLIENTS: Final = Counts.names_in("watch", "requests") | {"connection_count"}
_OF_LOG: Final = Counts.names_in("raft", "wal") | {"raft_data_bytes"}
_OF_BACKEND: Final = Counts.names_in("store", "lease", "backend") | {
    "index_array_bytes"
}
_SPARE_SHARE: Final = 0.3
"""Where the length of a key's array is unknown, its likely size is this far from the
lower to the upper bound. An array is seldom full, and seldom has just doubled."""


def read(
    path: str | os.PathLike[str],
    *,
    tally: PrefixTally | None = None,
    on_progress: OnProgress | None = None,
    wal_dir: str | os.PathLike[str] | None = None,
    visitor: Visitor | None = None,
) -> Capture:
    """Count what a server would hold in memory after starting from these files.

    The files are not changed.

    Args:
        path: a data directory, its backend, or a snapshot file.
        tally: receives the keys, grouped by prefix.
        on_progress: called from time to time with the bytes read and the total bytes.
        wal_dir: the member's --wal-dir, if it has this flag.
        visitor: receives the contents that are counted.
    Raises:
        NoDataError: `path` or `wal_dir` is unreadable or contains no etcd data.
        NotADatabaseError: the file is not an etcd or miniet database.
        BackendDamagedError: the database's meta pages are damaged, or a member that
            needs its database has lost it. Other damage is listed in the capture's
            `files.damages`.
    Memory: see the limits in the package's docstring. Cost: 5 us per revision.
    """
    place = find_place(path, wal_dir)
    try:
        _require_database(place)
        total_bytes = place.total_bytes()
        if place.log is None and has_checksum(total_bytes):
            total_bytes *= 2  # verifying the checksum is a second pass
        progress = Progress(total_bytes, on_progress)
        with closing(_open(place, progress)) as file:
            reading = _read_files(place, file, tally, progress, visitor)
            files = _files(reading, os.fspath(path), progress)
            progress.reach(total_bytes)
            if visitor is not None:
                visitor.end(
                    commit_index=reading.log.commit_index if reading.log else 0,
                    applied_index=reading.applied_index,
                    page_bytes=file.state.page_size_bytes,
                )
            return Capture(
                label="",
                time_s=time.time(),
                product=reading.product,
                source=Source.SNAPSHOT if place.log is None else Source.DIRECTORY,
                profile=reading.release or ARTICLE_RELEASE,
                counts=_counts(reading),
                unseen=tuple(sorted(_unseen(reading.log))),
                estimated=_estimated(reading),
                bounds=_bounds(reading),
                health=reading.health,
                files=files,
            )
    except OSError as error:
        raise NoDataError.of(error, place.backend) from error


def read_without_database(place: Place, error: BackendDamagedError) -> Capture:
    """Capture only the raft log of a member whose database is unreadable.

    `error` is the error that `read` raised. The capture lists it as damage.
    """
    log = LogCounter(place, release_of(ARTICLE_RELEASE), 0, None, lambda _: None).read()
    damage = _damage(place, error)
    return Capture(
        label="",
        time_s=time.time(),
        product="etcd",
        source=Source.DIRECTORY,
        profile=ARTICLE_RELEASE,
        counts=_log_counts(log),
        unseen=tuple(sorted(_unseen(log) | _OF_BACKEND)),
        files=_with_log(
            Files(
                path=place.data_dir or str(place.backend),
                store="",
                disk_bytes=place.backend_bytes(),
                damages=(damage,),
                data_dir=place.data_dir,
            ),
            place,
            log,
        ),
    )


def _require_database(place: Place) -> None:
    """Reject a member whose database file is missing or empty."""
    if place.log is None or place.backend_bytes():
        return
    problem = f"the backend file is {'empty' if place.backend.exists() else 'missing'}"
    if place.needs_database():
        raise BackendDamagedError(
            f"{problem}, but a raft snapshot exists", path=str(place.backend)
        )
    raise NoDataError(
        problem,
        path=str(place.backend),
        remedy="if this is a copy, copy the directory again; otherwise start the "
        "member, which rebuilds the file from its WAL",
    )


def _open(place: Place, progress: Progress) -> TreeFile:
    """Open the database.

    An invalid file outside a data directory raises `NotADatabaseError` instead of
    `BackendDamagedError`. Such a file may simply be the wrong file, so it does not show
    that a member is damaged.
    """
    if place.log is not None:
        return open_tree_file(place.backend, progress.add)
    path = str(place.backend)
    with place.backend.open("rb") as content:
        head = content.read(_HEAD_BYTES)
    if not is_database(head):
        problem = (
            "the file is not an etcd or miniet database"
            if head
            else "the file is empty"
        )
        raise NotADatabaseError(problem, path=path)
    try:
        file = open_tree_file(place.backend, progress.add)
    except BackendDamagedError as error:
        error.remedy = "this file cannot be restored; use another backup"
        raise
    if KEY_BUCKET not in file.buckets and not file.damage_count:
        file.close()
        raise NotADatabaseError(f"this {file.format} file has no etcd data", path=path)
    return file


@dataclass(slots=True)
class _Reading:
    """Everything read from the files, before it becomes a `Capture`."""

    place: Place
    file: TreeFile
    release: str | None
    health: Health | None
    log: LogCounts | None
    keys: KeyCounts
    lease_count: int
    applied_index: int
    """Raft index of the last entry that the database has applied."""
    finished: int
    """Revision of the last finished compaction; -1 if there is none."""
    scheduled: int
    """Revision of the last accepted compaction; -1 if there is none."""
    is_loose: bool
    """Whether damage made all revisions unreachable through the B+ tree, so that they
    were recovered by scanning the file's pages."""

    @property
    def product(self) -> str:
        """The program that wrote the file, with its release if the file records one."""
        if self.file.format == "LMDB":
            return "miniet"
        return f"etcd {self.release}" if self.release else "etcd"


def _read_files(
    place: Place,
    file: TreeFile,
    tally: PrefixTally | None,
    progress: Progress,
    visitor: Visitor | None,
) -> _Reading:
    """Read everything once: small buckets, then the log, then the revisions."""
    file.check_free_list()
    meta = dict(file.pairs(META_BUCKET))
    release = read_release(file, meta)
    rules = release_of(release or ARTICLE_RELEASE)
    log = None
    applied_index = int.from_bytes(meta.get(CONSISTENT_INDEX_KEY, b""), "big")
    if place.log is not None:
        log = LogCounter(
            place, rules, applied_index, tally, progress.add, visitor
        ).read()
        progress.reach(place.log_bytes())
    leases, lease_count = lease_set(_lease_ids(file, visitor))
    finished = _mark(file, meta, FINISHED_COMPACT_KEY)
    counter = RevisionCounter(
        finished,
        release=rules,
        leases=leases,
        tally=tally,
        visitor=visitor,
    )
    _count_all(counter, file.pairs(KEY_BUCKET), file)
    is_loose = file.damage_count > 0 and not counter.counts.index_revision_count
    if is_loose:
        _count_all(counter, file.loose_pairs(is_revision), file)
    health = None
    if place.log is not None:
        health = read_health(file, None if log is None else log.member_id)
    elif alarms := read_health(file, None).alarms:
        # A snapshot file has no members that matter, because a restore replaces them.
        # The restore keeps the alarms, so report only those.
        health = Health(alarms=alarms, member_id=None, has_leader=None)
    for bucket in file.buckets - {KEY_BUCKET, LEASE_BUCKET}:
        for _ in file.pairs(bucket):
            pass  # read these small buckets only to count their pages
    progress.reach(place.total_bytes())
    return _Reading(
        place=place,
        file=file,
        release=release,
        health=health,
        log=log,
        keys=counter.finish(),
        lease_count=lease_count,
        applied_index=applied_index,
        finished=finished,
        scheduled=_mark(file, meta, SCHEDULED_COMPACT_KEY),
        is_loose=is_loose,
    )


def _lease_ids(file: TreeFile, visitor: Visitor | None) -> Iterator[bytes]:
    for lease_id, record in file.pairs(LEASE_BUCKET):
        if visitor is not None:
            visitor.lease(record)
        yield lease_id


def _count_all(
    counter: RevisionCounter, records: Iterable[tuple[bytes, bytes]], file: TreeFile
) -> None:
    for revision, record in records:
        try:
            counter.add(revision, record)
        except ValueError as error:
            file.report(str(error))


def _mark(file: TreeFile, meta: Mapping[bytes, bytes], name: bytes) -> int:
    if name not in meta:
        return -1
    try:
        return parse_revision_key(meta[name])[0]
    except ValueError as error:
        file.report(f"{name.decode()}: {error}")
        return -1


def _log_counts(log: LogCounts | None) -> Counts:
    if log is None:
        return Counts()
    return Counts(
        raft_entry_count=log.entry_count,
        raft_payload_bytes=log.payload_bytes,
        raft_data_bytes=log.data_bytes,
        raft_first_index=log.snapshot_index + 1,
        raft_last_index=log.last_index,
        raft_snapshot_index=log.snapshot_index,
    )


def _array_bounds(keys: KeyCounts) -> tuple[int, int]:
    return keys.array_bytes_min, keys.restarted_array_bytes_max


def _bounds(reading: _Reading) -> dict[str, tuple[int, int]]:
    """Return `Capture.bounds` for a member that has just started from these files."""
    bounds, log = {"index_array_bytes": _array_bounds(reading.keys)}, reading.log
    every = release_of(reading.release or ARTICLE_RELEASE).memory_snapshot_count
    if log and 0 < every < log.entry_count:
        # Startup loads all entries, and this release then truncates the log. Timing
        # decides whether that frees them at once. The files do not record how many
        # catch-up entries stay.
        bounds["raft_entry_count"] = 0, log.entry_count
        bounds["raft_data_bytes"] = 1, log.data_bytes
    return bounds


def _counts(reading: _Reading) -> Counts:
    keys, file = reading.keys, reading.file
    compacted = max(reading.finished, reading.scheduled)
    least, most = _array_bounds(keys)
    return replace(
        _log_counts(reading.log),
        key_count=keys.key_count,
        index_key_count=keys.index_key_count,
        index_key_bytes=keys.index_key_bytes,
        index_generation_count=keys.index_generation_count,
        index_revision_count=keys.index_revision_count,
        index_array_bytes=round(least + _SPARE_SHARE * (most - least)),
        # A compaction may have deleted the newest record, but the current revision
        # never decreases.
        current_revision=max(keys.newest_revision, compacted),
        compact_revision=compacted,
        backend_size_bytes=file.size_bytes,
        backend_in_use_bytes=file.in_use_bytes,
        backend_opened_bytes=file.size_bytes,
        lease_count=reading.lease_count,
        lease_count_max=reading.lease_count,
        keyed_lease_count=keys.keyed_lease_count,
        attached_key_count=keys.attached_key_count,
        attached_key_count_max=keys.attached_key_count,
        attached_key_bytes=keys.attached_key_bytes,
        lease_heap_element_count=reading.lease_count,
    )


def _unseen(log: LogCounts | None) -> frozenset[str]:
    return _OF_CLIENTS if log else _OF_CLIENTS | _OF_LOG


def _estimated(reading: _Reading) -> Mapping[str, str]:
    """Return the names of the counts that are only estimates, each with the reason.

    A server that starts from these files may report other values for them.
    """
    reasons = {}
    if reading.file.restart_count:
        reasons["backend_in_use_bytes"] = "a backend that changed while it was read"
    of_backend = ""
    if reading.is_loose:
        of_backend = "records recovered from a damaged file; some may have been deleted"
    elif reading.file.damage_count:
        of_backend = "the readable part of a damaged file"
    elif reading.log and (missing := reading.log.unapplied_count):
        of_backend = (
            f"the database, without {missing:,} writes that are only in the WAL"
        )
    elif reading.scheduled > reading.finished:
        of_backend = "the database, before its pending compaction finishes"
    if of_backend:
        reasons |= dict.fromkeys(_OF_BACKEND, of_backend)
    if reading.log and reading.log.damages:
        reasons |= dict.fromkeys(_OF_LOG, "the readable part of a damaged WAL")
    elif reading.log and reading.log.is_partial:
        reasons |= dict.fromkeys(
            _OF_LOG, "part of a WAL that changed while it was read"
        )
    return reasons


def _files(reading: _Reading, path: str, progress: Progress) -> Files:
    file, place = reading.file, reading.place
    is_snapshot = place.log is None and file.format == "bbolt"
    if is_snapshot:
        file.check_length()
    damages = tuple(_damage(place, error) for error in file.damages)
    if is_snapshot and not damages:
        damages = tuple(verify_checksum(place.backend, progress.add))
    if not damages and _was_recreated(reading):
        message = "the database is empty, but a raft snapshot exists"
        error = BackendDamagedError(message, path=str(place.backend))
        damages = (_damage(place, error),)
    files = Files(
        path=path,
        store=file.format,
        disk_bytes=file.disk_bytes,
        running_array_bytes_max=reading.keys.running_array_bytes_max,
        damages=damages,
        data_dir=place.data_dir,
        has_checksum=has_checksum(file.disk_bytes) if is_snapshot else None,
    )
    return _with_log(files, place, reading.log)


def _was_recreated(reading: _Reading) -> bool:
    """Return whether the database is the blank file that a failed startup leaves.

    If the database is missing, etcd creates a blank one, and only then finds the raft
    snapshot and fails. A running member is excluded, because a new member also has a
    blank file until it installs the leader's database.
    """
    return (
        reading.health is not None
        and not reading.health.members
        and not reading.applied_index
        and reading.log is not None
        and reading.place.needs_database()
        and not reading.place.is_in_use()
    )


def _damage(place: Place, error: BackendDamagedError) -> Damage:
    path = place.below(str(place.backend))
    return Damage(path=path, offset=error.offset or 0, message=error.args[0])


def _with_log(files: Files, place: Place, log: LogCounts | None) -> Files:
    if log is None:
        return files
    return replace(
        files,
        wal_bytes=log.disk_bytes,
        wal_segment_count=log.segment_count,
        replay_entry_count=log.entry_count,
        replay_bytes=log.payload_bytes,
        snapshot_index=log.snapshot_index,
        damages=(*files.damages, *log.damages),
        is_in_use=place.is_in_use(),
    )
