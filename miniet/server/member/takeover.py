"""Takes over the data directory of a real etcd.

The log and the raft snapshots have etcd's format already; only the backend must be
converted. etcd cannot open the result, so `check_directory` first requires the user's
consent.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from pathlib import Path

from miniet.backend import import_bolt_file, is_bolt_file, is_lmdb_file, open_tree_file
from miniet.common.schema import (
    ALARM_BUCKET,
    AUTH_BUCKET,
    AUTH_ENABLED_KEY,
    CLUSTER_BUCKET,
    CLUSTER_VERSION_KEY,
    CONSISTENT_INDEX_KEY,
    MEMBERS_BUCKET,
    META_BUCKET,
)
from miniet.common.system import is_wal_locked
from miniet.common.terminal import get_logger
from miniet.engine.alarms import AlarmSet
from miniet.engine.apply import depends_on_release
from miniet.engine.auth_calls import AuthKind, AuthRequest
from miniet.engine.request_codec import decode
from miniet.engine.requests import (
    AlarmRequest,
    DeleteRangeRequest,
    LeaseRevokeRequest,
    Request,
    TxnRequest,
)
from miniet.engine.v2_tree import member_in_snapshot
from miniet.engine.versions import check_cluster_version
from miniet.errors import DataError
from miniet.raft import (
    NO_LIMIT,
    ConfChangeType,
    EntryType,
    MemoryStorage,
    decode_conf_change,
)
from miniet.releases import BASE_RELEASE, can_emulate, release_of
from miniet.server.member.lost_updates import with_lost_updates
from miniet.server.member.received import received_path
from miniet.server.settings.config import Config
from miniet.wal import (
    SnapshotDamagedError,
    WalMissingError,
    WalSnapshot,
    read_log,
    read_snapshot,
    snapshot_name,
    valid_snapshots,
)

logger = get_logger(__name__)

_CONVERT = "--convert-etcd-data (convert_etcd_data=True)"
_COPY = "serve a snapshot from a new directory (`etcdutl snapshot restore`)"
_RESTORE = (
    f"restore the whole data directory from a backup, or {_COPY}; if the cluster still "
    "has quorum, remove this member and add it again with an empty directory instead"
)


def check_directory(
    config: Config, database: Path, wal: Path, other_way: str = _COPY
) -> None:
    """Refuse the data of a real etcd, unless it may and can be converted.

    This only reads. The error advises a conversion only if nothing else prevents one.

    Args:
        other_way: what the user can do instead of converting the data.
    Raises:
        DataError: the data is or may be an etcd's, is damaged, or needs `--emulate`.
    """
    ways = f"read it with `miniet inspect`, {other_way}, or"
    convert = f"pass {_CONVERT} to convert it, after which etcd cannot open it"
    root = os.fspath(database.parents[2])
    if is_etcd := is_bolt_file(database):
        if not config.convert_etcd_data and (
            _is_being_converted(database) or _is_restored(database.parent, wal)
        ):
            return
        if not any(wal.glob("*.wal")):
            raise DataError(
                "the WAL is missing, but a real etcd's database exists",
                path=os.fspath(wal),
                remedy=f"check --wal-dir, restore the WAL, or {_COPY}",
            )
        if _is_in_use(wal):  # its files may change while they are read
            remedy = f"{ways} stop etcd and {convert}"
            raise DataError("a real etcd is using this data", path=root, remedy=remedy)
    elif _has_contents(database):
        if not is_lmdb_file(database):
            # The file may be an etcd's, so report its damage before the WAL is opened.
            open_tree_file(database).close()
        return
    try:
        log = load_log(wal, database.parent)
    except WalMissingError:
        if is_etcd:
            raise
        return
    used = database_to_use(database, log.snapshot().index)
    if is_bolt_file(used):
        _check_convertible(config, used, wal, log)
    if config.convert_etcd_data:
        return
    if is_etcd or is_bolt_file(used):
        remedy = f"{ways} {convert}"
        raise DataError("this is a real etcd's data", path=root, remedy=remedy)
    # Both programs write the same WAL. miniet creates its database before it writes an
    # entry.
    if used == database and log.last_index():
        raise DataError(
            f"{_loss_of(database)}, and the WAL may be a real etcd's",
            path=os.fspath(database),
            remedy="restore the file, read the rest with `miniet inspect`, "
            f"{other_way}, or pass {_CONVERT} to rebuild the file for miniet",
        )


def database_to_use(database: Path, snapshot_index: int) -> Path:
    """Return the file that will be the backend of a log that starts after this index.

    Raises:
        DataError: the database is lost, and the log cannot rebuild it.
    """
    if (received := received_path(database, snapshot_index)).exists():
        return received
    if snapshot_index and not _has_contents(database):
        raise DataError(
            f"{_loss_of(database)}, but a raft snapshot exists, so startup cannot "
            "rebuild it from the WAL",
            path=os.fspath(database),
            remedy=_RESTORE,
        )
    return database


def _has_contents(database: Path) -> bool:
    return database.exists() and database.stat().st_size > 0


def _loss_of(database: Path) -> str:
    return f"the database file is {'empty' if database.exists() else 'missing'}"


def _is_in_use(wal: Path) -> bool:
    with max(wal.glob("*.wal")).open("rb") as newest:
        return bool(is_wal_locked(newest.fileno()))


def _check_convertible(
    config: Config, database: Path, wal: Path, log: MemoryStorage
) -> None:
    """Refuse a bbolt file on which miniet could not start after converting it."""
    version, _, applied_index = _read_cluster(database)
    _check_version(config, database, version)
    if applied_index < log.snapshot().index:
        # etcd leaves such a file when it fails to start on a lost database.
        raise DataError(
            f"the database ends at index {applied_index}, before the raft snapshot at "
            f"{log.snapshot().index}",
            path=os.fspath(database),
            remedy=_RESTORE,
        )
    if applied_index > log.last_index():
        raise DataError(
            f"the WAL does not reach index {applied_index}, where the database ends",
            path=os.fspath(wal),
            remedy=_RESTORE,
        )
    if not config.emulates_exactly:
        _check_replay(database, wal, log)


def _check_version(config: Config, database: Path, version: str) -> None:
    try:
        check_cluster_version(version, config.release)
    except DataError as error:
        error.path = os.fspath(database)
        raise


def _may_be_unchecked(version: str, request: Request) -> bool:
    """Return whether a cluster of this version may apply `request` without permission.

    Old releases skip permission checks during an alarm. A put is not affected, because
    the alarm rejects it for every user.
    """
    oldest = release_of(version) if can_emulate(version) else BASE_RELEASE
    if oldest.authorizes_during_alarms:
        return False
    if isinstance(request, AuthRequest):
        return request.kind != AuthKind.AUTHENTICATE
    return isinstance(request, DeleteRangeRequest | TxnRequest | LeaseRevokeRequest)


def _check_replay(database: Path, wal: Path, log: MemoryStorage) -> None:
    """Refuse to replay an entry whose outcome depends on etcd's patch release.

    The directory does not record that release, and the peers may be down.
    """
    version, _, applied_index = _read_cluster(database)
    alarms = AlarmSet()
    # Releases disagree only about authentication, and about what alarms reject.
    with closing(open_tree_file(database)) as file:
        has_auth = dict(file.pairs(AUTH_BUCKET)).get(AUTH_ENABLED_KEY) == b"\x01"
        alarms.reset(key for key, _ in file.pairs(ALARM_BUCKET))
    first, end = max(applied_index + 1, log.first_index()), log.last_index() + 1
    for entry in log.entries(first, end, NO_LIMIT) if first < end else ():
        if entry.type != EntryType.NORMAL or not entry.data:
            continue
        with suppress(ValueError):  # the replay reports an unreadable entry
            _, request, identity = decode(entry.data)
            has_auth |= isinstance(request, AuthRequest)
            if isinstance(request, AlarmRequest):
                alarms.apply(request)
            skips_checks = has_auth and alarms.is_newly_raised
            if (has_auth or alarms.is_any_up) and (
                depends_on_release(request, identity)
                or (skips_checks and _may_be_unchecked(version, request))
            ):
                raise DataError(
                    f"the outcome of entry {entry.index} depends on etcd's release",
                    path=os.fspath(wal),
                    remedy="start with --emulate set to the version that `etcd "
                    f"--version` prints (cluster version: {version or 'unknown'})",
                )


def _is_being_converted(database: Path) -> bool:
    """Return whether a killed miniet left a part of the LMDB file.

    No etcd has run since then, because etcd deletes such files at startup.
    """
    copies = database.parent.glob(f"{database.name}.tmp.*")
    return any(map(is_lmdb_file, copies))


def _is_restored(snapshots: Path, wal: Path) -> bool:
    """Return whether the log is as `etcdutl snapshot restore` wrote it.

    That log ends with a raft snapshot in term 1. The first election raises the term.
    """
    try:
        if [each.term for each in valid_snapshots(wal) if each.index] != [1]:
            return False
    except WalMissingError:
        return False
    log = load_log(wal, snapshots)
    state, _ = log.initial_state()
    return state.term == 1 and log.last_index() == log.snapshot().index


def load_log(wal: Path, snapshots: Path) -> MemoryStorage:
    """Load the raft log as at startup, but without repairing or locking files."""
    log, start = MemoryStorage(), WalSnapshot()
    for each in reversed(valid_snapshots(wal)):
        path = snapshots / snapshot_name(each.term, each.index)
        with suppress(FileNotFoundError, SnapshotDamagedError):
            log.apply_snapshot(read_snapshot(path))
            start = each
            break
    contents = read_log(wal, start)
    log.set_hard_state(contents.hard_state)
    log.append(contents.entries)
    return log


def take_over(
    database: Path,
    storage: MemoryStorage,
    config: Config,
    check_peer_port: Callable[[], None] = lambda: None,
) -> None:
    """Convert the backend if it is a bbolt file; else do nothing.

    Args:
        storage: the log of this directory.
        check_peer_port: raises if the peer port cannot open; called before the
            conversion if the member has peers.
    Raises:
        DataError: miniet cannot start on this directory, or not as the emulated
            release.
    """
    if not is_bolt_file(database):
        return
    version, stored_members, applied_index = _read_cluster(database)
    try:
        check_cluster_version(version, config.release)
        members = _present_members(storage, stored_members)
        if version.startswith("3.5."):
            members = with_lost_updates(members, storage, applied_index)
    except DataError as error:
        error.path = os.fspath(database)
        raise
    if len(members) > 1 and not config.force_new_cluster:
        check_peer_port()
    size_bytes = database.stat().st_size
    kept = import_bolt_file(
        database, {MEMBERS_BUCKET: members}, sync=not config.unsafe_no_fsync
    )
    logger.info(
        "converted etcd's database to LMDB path=%s cluster-version=%s bytes=%d "
        "new-bytes=%d original=%s",
        database,
        version or "unknown",
        size_bytes,
        database.stat().st_size,
        kept,
    )


def _read_cluster(database: Path) -> tuple[str, dict[bytes, bytes], int]:
    """Return the cluster version or "", the members and the consistent index."""
    with closing(open_tree_file(database)) as file:
        version = dict(file.pairs(CLUSTER_BUCKET)).get(CLUSTER_VERSION_KEY, b"")
        index = dict(file.pairs(META_BUCKET)).get(CONSISTENT_INDEX_KEY, b"")
        members = dict(file.pairs(MEMBERS_BUCKET))
        return version.decode(errors="replace"), members, int.from_bytes(index, "big")


def _present_members(
    storage: MemoryStorage, stored: Mapping[bytes, bytes]
) -> dict[bytes, bytes]:
    """Return the `members` bucket's records for the members that raft knows.

    A member whose addition is in the log but not applied yet is left out.

    A member that is missing from the bucket is read from the raft snapshot. This
    happens after etcd 3.4's `etcdctl snapshot restore`, which writes the new members
    only to the raft snapshot and leaves the old cluster's members in the bucket.

    Raises:
        DataError: the raft snapshot cannot be read.
    """
    snapshot = storage.snapshot()
    in_snapshot = {*snapshot.conf_state.voters, *snapshot.conf_state.learners}
    members = {}
    for member_id in members_of_log(storage, storage.last_index()):
        key = b"%x" % member_id
        if key in stored:
            members[key] = stored[key]
        elif member_id in in_snapshot:
            try:
                member = member_in_snapshot(snapshot.data, member_id)
            except ValueError as error:
                raise DataError(str(error)) from error
            members[key] = member.to_json()
    return members


def members_of_log(storage: MemoryStorage, last_index: int) -> set[int]:
    """Return the ids of the members after the entry at `last_index`."""
    _, conf_state = storage.initial_state()
    members = {*conf_state.voters, *conf_state.learners}
    if storage.first_index() > last_index:
        return members
    for entry in storage.entries(storage.first_index(), last_index + 1, NO_LIMIT):
        if entry.type != EntryType.CONF_CHANGE:
            continue
        change = decode_conf_change(entry.data)
        if change.type == ConfChangeType.REMOVE_NODE:
            members.discard(change.node_id)
        else:
            members.add(change.node_id)
    return members
