"""Reads facts from a member's backend and WAL, without changing or locking them.

This module needs the storage packages, which are Unix-only: import it where it is used.
"""

from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import compress
from pathlib import Path

from miniet.backend import BackendDamagedError, open_tree_file
from miniet.common.protowire import LENGTH_DELIMITED, read_varint
from miniet.common.schema import KEY_BUCKET, LEASE_BUCKET
from miniet.diagnosis.evidence.entry_sizes import (
    CHUNK_ENTRIES,
    PROBE_BYTES_MAX,
    WINDOWS,
    recent_means,
    sustained_entry_bytes,
    while_writing,
)
from miniet.diagnosis.evidence.key_sizes import KeyTally, Totals, prefix_of
from miniet.diagnosis.evidence.model import (
    Configuration,
    Evidence,
    Identity,
    KeyFacts,
    Kind,
    Origin,
    WalFacts,
    WalWrites,
)
from miniet.diagnosis.evidence.node.host import is_on_tmpfs
from miniet.diagnosis.evidence.options import Options
from miniet.errors import MinietError
from miniet.memory import datadir
from miniet.memory.capture import Capture
from miniet.memory.datadir.place import find_place
from miniet.memory.datadir.progress import Progress
from miniet.memory.datadir.reader import read_without_database
from miniet.memory.datadir.revisions import RevisionCounter, lease_set
from miniet.probe.raft_log import list_snapshots
from miniet.releases import release_of
from miniet.wal.segment import list_segments
from miniet.wal.sizes import entry_heads, entry_sizes

_LOG_COUNTS = ("log_entry_count", "log_bytes")
_HEAD_BYTES = 768
"""Bytes read from the start of each WAL entry: enough for a comparison and a put with
long keys."""
_ENVELOPE_BYTES = 512
"""The most bytes that an entry with a single write has besides that write: the request
header, a comparison and a read in the failure branch. More bytes indicate a txn with
several writes."""
_CHUNKS_MAX = 2000
_REQUEST_HEADER = 100
_TYPES = {
    2: b"v2",
    4: b"put",
    5: b"delete_range",
    6: b"txn",
    7: b"compaction",
    8: b"lease_grant",
    9: b"lease_revoke",
    1012: b"authenticate",
}
"""Request types by their protobuf field number in InternalRaftRequest."""
_KEY_PATHS: dict[bytes, list[tuple[int, ...]]] = {
    b"put": [(1,)],
    b"delete_range": [(1,)],
    # success.request_put.key, success.request_delete_range.key, compare.key
    b"txn": [(2, 2, 1), (2, 3, 1), (1, 3)],
}
_TXN = 6
_COMPARE = 1
"""Field number of `compare` in TxnRequest. Its other fields hold RequestOps."""
_PUT_OR_TXN = 2, 4
"""Field numbers of `request_put` and `request_txn` in RequestOp."""
_V2_PATH, _V2_VALUE = (3,), (4,)


def read_data(path: Path, options: Options) -> Evidence:
    """Read a data directory or a snapshot file; errors as for `datadir.read`.

    With `options.keys`, a member's unreadable database is listed as damaged in the
    capture. Without it, the error is raised, because callers that turn off the key scan
    rely on the database's counts.
    """
    tally = KeyTally(uses_versions=False) if options.keys else None
    place = find_place(path, options.wal_dir)
    try:
        capture = datadir.read(
            path,
            tally=tally or options.tally,
            on_progress=options.on_progress,
            wal_dir=options.wal_dir,
        )
    except BackendDamagedError as error:
        if place.log is None or not options.keys:
            raise
        capture = read_without_database(place, error)
        origin = Origin(Kind.DATA, str(path))
        return Evidence(capture=capture, origins=(origin,))
    wal = keys = None
    if tally is not None:
        if place.log is not None:
            wal = read_wal(place.log, place.snapshots, capture.counts.raft_first_index)
        keys = tally.facts(
            is_complete=not (capture.files and capture.files.damages),
            unseen=() if wal else _LOG_COUNTS,
        )
    return Evidence(
        capture=capture,
        origins=(Origin(Kind.DATA, str(path), place.backend.stat().st_mtime),),
        identity=Identity.of(capture),
        configuration=Configuration(
            has_memory_volume=bool(place.log and is_on_tmpfs(place.log.resolve()))
        ),
        wal=wal,
        keys=keys,
    )


def read_keys(backend: Path, capture: Capture, options: Options) -> KeyFacts | None:
    """Count the keys in a running server's backend; None if it cannot be read."""
    tally = KeyTally(uses_versions=False)
    try:
        progress = Progress(backend.stat().st_size, options.on_progress)
        with closing(open_tree_file(backend, progress.add)) as file:
            leases, _ = lease_set(lease for lease, _ in file.pairs(LEASE_BUCKET))
            counter = RevisionCounter(
                capture.counts.compact_revision,
                release=release_of(capture.profile),
                leases=leases,
                tally=tally,
            )
            for revision, record in file.pairs(KEY_BUCKET):
                counter.add(revision, record)
            counter.finish()
            return tally.facts(is_complete=not file.damage_count, unseen=_LOG_COUNTS)
    except OSError, ValueError, MinietError:
        return None


def read_wal(directory: Path, snapshots: Path, first_index: int) -> WalFacts | None:
    """Summarize the WAL entries from `first_index` on; None if they are unreadable."""
    types, keys, prefixes, batches = Totals(), Totals(), Totals(), Totals()
    sizes: list[int] = []
    is_write: list[bool] = []
    is_uncertain: list[bool] = []
    try:
        oldest = list_segments(directory)[0].first_index
        after = max(first_index - 1, oldest)
        for index, size, head in entry_heads(directory, after, _HEAD_BYTES):
            kind, key, own = _request(head)
            at = index - after - 1  # a new leader may overwrite entries
            sizes[at:] = [size]
            has_put = _has_put(kind, head)
            has_compare = kind == b"txn" and _find(head, (_TXN, _COMPARE))[1] > 0
            is_write[at:] = [size > PROBE_BYTES_MAX or has_put]
            is_uncertain[at:] = [has_compare or not has_put]
            types.add(kind, size)
            if key and size - own > max(own, _ENVELOPE_BYTES):
                batches.add(key, size)
            elif key:
                keys.add(key, size)
                prefixes.add(prefix_of(key), size)
        newest = max(snapshots.glob("*.snap"), default=None)
        snapshot_bytes = newest.stat().st_size if newest else None
        saved = max(dict(list_snapshots(snapshots)), default=0) if newest else 0
        replay_bytes = (
            sum(entry_sizes(directory, saved)) if oldest <= saved < after else 0
        )
    except OSError, MinietError:
        return None
    sizes.reverse()
    writes = [n for n, counts in enumerate(reversed(is_write)) if counts]
    large = [n for n in writes if sizes[n] > PROBE_BYTES_MAX]
    step = CHUNK_ENTRIES * (1 + len(sizes) // (CHUNK_ENTRIES * _CHUNKS_MAX))
    return WalFacts(
        first_index=after + 1,
        purged_entry_count=after + 1 - max(first_index, 1),
        entry_count=len(sizes),
        size_bytes=sum(sizes),
        entry_bytes_max=max(sizes, default=0),
        chunk_entry_count=step,
        chunk_bytes=tuple(sum(sizes[n : n + step]) for n in range(0, len(sizes), step)),
        by_type=types.shares(),
        by_key=keys.shares(),
        by_prefix=prefixes.shares(),
        batches=batches.shares(),
        snapshot_file_bytes=snapshot_bytes,
        replay_bytes=replay_bytes,
        sustained_entry_bytes=sustained_entry_bytes(while_writing(sizes, writes)),
        writes=WalWrites(
            count=len(writes),
            size_bytes=sum(sizes[n] for n in writes),
            conditional_count=sum(compress(is_uncertain, is_write)),
            recent_bytes=recent_means([sizes[n] for n in writes]),
            large_count=len(large),
            large_ages=tuple(large[n - 1] for n in (1, *WINDOWS) if n <= len(large)),
        ),
    )


def _has_put(kind: bytes, request: bytes) -> bool:
    # etcd keeps its own v2 keys under /0/, and a health probe has no value.
    if kind == b"v2":
        path, value = _find(request, _V2_PATH)[0], _find(request, _V2_VALUE)[0]
        return path.startswith(b"/1/") and bool(value)
    if kind != b"txn":
        return kind == b"put"
    txn = _find(request, (_TXN,))[0]
    operations = (body for number, body, _ in _fields(txn) if number != _COMPARE)
    return any(n in _PUT_OR_TXN for each in operations for n, _, _ in _fields(each))


def _request(head: bytes) -> tuple[bytes, bytes, int]:
    """Return a request's type, its first key, and the bytes of that key's operation."""
    for number, _, _ in _fields(head):
        if number != _REQUEST_HEADER:
            kind = _TYPES.get(number, b"other")
            for *operation, field in _KEY_PATHS.get(kind, ()):
                message, size = _find(head, (number, *operation))
                if key := _find(message, (field,))[0]:
                    return kind, key, size
            return kind, b"", 0
    return b"other", b"", 0


def _find(message: bytes, path: tuple[int, ...]) -> tuple[bytes, int]:
    size = 0
    for wanted in path:
        found = ((body, whole) for n, body, whole in _fields(message) if n == wanted)
        message, size = next(found, (b"", 0))
    return message, size


def _fields(message: bytes) -> Iterator[tuple[int, bytes, int]]:
    """Yield (number, body, full size in bytes) of each length-delimited field.

    The protobuf message may be truncated, so a body may be shorter than its full size.
    """
    position = 0
    with suppress(ValueError, IndexError):
        while position < len(message):
            tag, position = read_varint(message, position)
            value, position = read_varint(message, position)
            if tag & 7 == LENGTH_DELIMITED:
                yield tag >> 3, message[position : position + value], value
                position += value
