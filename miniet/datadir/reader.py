"""Makes a `Capture` from the files of a member."""

import os
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, fields
from typing import Final

from miniet.backend import TreeFile, open_tree_file
from miniet.datadir.errors import NoDataError
from miniet.datadir.health import read_health, read_release
from miniet.datadir.log import LogCounter, LogCounts
from miniet.datadir.place import Place, find_place
from miniet.datadir.progress import OnProgress, Progress
from miniet.datadir.revisions import KeyCounts, RevisionCounter, is_revision, lease_set
from miniet.memory.capture import Capture, Source
from miniet.memory.counts import Counts
from miniet.memory.files import Damage, Files
from miniet.memory.health import Health
from miniet.memory.prefixes import PrefixTally
from miniet.mvcc.revision import parse_revision_key
from miniet.releases import ARTICLE_RELEASE, release_of
from miniet.schema import (
    CONSISTENT_INDEX_KEY,
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    LEASE_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)


def _from(*components: str) -> frozenset[str]:
    """Return the names of the counts that a running server reads from `components`."""
    return frozenset(
        spec.name
        for spec in fields(Counts)
        if spec.metadata["source"].partition(".")[0] in components
    )


_OF_CLIENTS: Final = _from("watch", "requests") | {"connection_count"}
_OF_LOG: Final = _from("raft", "wal")
_OF_BACKEND: Final = _from("store", "lease", "backend")


def read(
    path: str | os.PathLike[str],
    *,
    label: str = "",
    tally: PrefixTally | None = None,
    on_progress: OnProgress | None = None,
    wal_dir: str | os.PathLike[str] | None = None,
) -> Capture:
    """Count what a server would hold after a start on a member's files.

    The files are not changed.

    Args:
        path: a data directory, its backend, or a snapshot file.
        label: a text to keep with the capture, such as what was done before it.
        tally: receives the keys, grouped by prefix.
        on_progress: called from time to time with the bytes read and the total bytes.
        wal_dir: the member's --wal-dir, if it has this flag.
    Raises:
        NoDataError: `path` holds no data of a member, or cannot be read.
        BackendDamagedError: the file is not a backend, or its first pages are lost.
            Other damage is listed in `files.damages` of the capture.
    Memory: 30 MiB, and 7 bytes per key. Cost: 5 us per revision.
    """
    place = find_place(path, wal_dir)
    progress = Progress(place.total_bytes(), on_progress)
    try:
        file = open_tree_file(place.backend, progress.add)
    except OSError as error:
        raise NoDataError.of(error, place.backend) from error
    try:
        reading = _read_files(place, file, tally, progress)
        return Capture(
            label=label,
            time_s=time.time(),
            product=reading.product,
            source=Source.SNAPSHOT if place.log is None else Source.DIRECTORY,
            profile=reading.release or ARTICLE_RELEASE,
            counts=_counts(reading),
            unseen=tuple(sorted(_unseen(reading))),
            estimated=_estimated(reading),
            health=reading.health,
            files=_files(reading, os.fspath(path)),
        )
    finally:
        file.close()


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
    finished: int
    """Revision of the last finished compaction; -1 without any."""
    scheduled: int
    """Revision of the last accepted compaction; -1 without any."""
    is_loose: bool
    """Whether the file has lost the pages that lead to its revisions."""

    @property
    def product(self) -> str:
        """The program that wrote the file, with its release if the file names it."""
        if self.file.format == "LMDB":
            return "miniet"
        return f"etcd {self.release}" if self.release else "etcd"


def _read_files(
    place: Place, file: TreeFile, tally: PrefixTally | None, progress: Progress
) -> _Reading:
    """Read everything once: small buckets, then the log, then the revisions."""
    meta = dict(file.pairs(META_BUCKET))
    release = read_release(file, meta)
    log = None
    if place.log is not None:
        applied_index = int.from_bytes(meta.get(CONSISTENT_INDEX_KEY, b""), "big")
        log = LogCounter(place, applied_index, tally, progress.add).read()
        progress.reach(place.log_bytes())
    leases, lease_count = lease_set(lease for lease, _ in file.pairs(LEASE_BUCKET))
    finished = _mark(file, meta, FINISHED_COMPACT_KEY)
    counter = RevisionCounter(
        finished,
        keeps_deletes=release_of(
            release or ARTICLE_RELEASE
        ).keeps_deletes_at_compaction,
        leases=leases,
        tally=tally,
    )
    _count_all(counter, file.pairs(KEY_BUCKET), file)
    is_loose = file.damage_count > 0 and not counter.counts.index_revision_count
    if is_loose:
        _count_all(counter, file.loose_pairs(is_revision), file)
    health = None
    if place.log is not None:
        health = read_health(file, None if log is None else log.member_id)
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
        keys=counter.counts,
        lease_count=lease_count,
        finished=finished,
        scheduled=_mark(file, meta, SCHEDULED_COMPACT_KEY),
        is_loose=is_loose,
    )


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


def _counts(reading: _Reading) -> Counts:
    keys, log, file = reading.keys, reading.log or LogCounts(), reading.file
    compacted = max(reading.finished, reading.scheduled)
    return Counts(
        raft_entry_count=log.entry_count,
        raft_payload_bytes=log.payload_bytes,
        raft_first_index=log.snapshot_index + 1 if reading.log else 0,
        raft_last_index=log.snapshot_index + log.entry_count,
        raft_snapshot_index=log.snapshot_index,
        key_count=keys.key_count,
        index_key_count=keys.index_key_count,
        index_key_bytes=keys.index_key_bytes,
        index_generation_count=keys.index_generation_count,
        index_revision_count=keys.index_revision_count,
        # A compaction may have deleted the newest record, but revisions never go back.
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


def _unseen(reading: _Reading) -> Collection[str]:
    return _OF_CLIENTS if reading.log else _OF_CLIENTS | _OF_LOG


def _estimated(reading: _Reading) -> Mapping[str, str]:
    """Return the counts that may differ after a start, each with the reason."""
    reasons = {}
    if reading.file.restart_count:
        reasons["backend_in_use_bytes"] = "a server was writing meanwhile"
    of_backend = ""
    if reading.is_loose:
        of_backend = "loose pages of a damaged file; some may have been deleted"
    elif reading.file.damage_count:
        of_backend = "what can be read of a damaged file"
    elif reading.log and (missing := reading.log.unapplied_count):
        of_backend = f"the backend, without {missing:,} writes that only the log has"
    elif reading.scheduled > reading.finished:
        of_backend = "the backend, before a start ends the compaction that was running"
    if of_backend:
        reasons |= dict.fromkeys(_OF_BACKEND, of_backend)
    if reading.log and reading.log.damages:
        reasons |= dict.fromkeys(_OF_LOG, "what can be read of a damaged log")
    return reasons


def _files(reading: _Reading, path: str) -> Files:
    log, file, place = reading.log, reading.file, reading.place
    damages = tuple(
        Damage(
            path=place.below(str(place.backend)),
            offset=error.offset or 0,
            message=error.args[0],
        )
        for error in file.damages
    )
    if log is None:
        return Files(
            path=path, store=file.format, disk_bytes=file.disk_bytes, damages=damages
        )
    return Files(
        path=path,
        store=file.format,
        disk_bytes=file.disk_bytes,
        wal_bytes=log.disk_bytes,
        wal_segment_count=log.segment_count,
        replay_entry_count=log.entry_count,
        replay_bytes=log.payload_bytes,
        snapshot_index=log.snapshot_index,
        damages=(*damages, *log.damages),
    )
