"""Takes over the data directory of a real etcd.

The log and the raft snapshots have etcd's format already; only the backend must be
converted. The release and the membership are checked first, so a directory that miniet
rejects is left unchanged.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

from miniet.backend import import_bolt_file, is_bolt_file, open_tree_file
from miniet.common.schema import (
    CLUSTER_BUCKET,
    CLUSTER_VERSION_KEY,
    CONSISTENT_INDEX_KEY,
    MEMBERS_BUCKET,
    META_BUCKET,
)
from miniet.common.terminal import get_logger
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
from miniet.server.member.lost_updates import with_lost_updates
from miniet.server.settings.config import Config

logger = get_logger(__name__)


def take_over(
    database: Path,
    storage: MemoryStorage,
    config: Config,
    check_peer_port: Callable[[], None] = lambda: None,
    *,
    is_copy: bool = False,
) -> None:
    """Convert the backend if it is a bbolt file; else do nothing.

    Args:
        storage: the log of this directory.
        check_peer_port: raises if the peer port cannot open; called before the
            conversion if the member has peers.
        is_copy: the directory is a temporary copy, so no warning is needed.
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
    (logger.info if is_copy else logger.warning)(
        "converted etcd's database to LMDB; etcd can no longer open this directory, so "
        "restore a snapshot to return to etcd path=%s cluster-version=%s bytes=%d "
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
