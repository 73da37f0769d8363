"""Build a member from its settings and the files on disk.

The WAL is opened first, for the raft entries. The backend is opened next; it holds the
effects of the entries up to its consistent index. The engine then replays the later
entries. The log of a new member starts with one membership change.

    <data-dir>/member/wal/*.wal       log segments
    <data-dir>/member/snap/*.snap     raft snapshots
    <data-dir>/member/snap/db         backend
    <data-dir>/member/followed-release  see `followed`

The directory may be that of a real etcd: see `takeover`.
"""

import mmap
import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from errno import EDQUOT, EFBIG, ENOSPC
from functools import partial
from math import ceil
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from google.protobuf.message import DecodeError

from miniet.auth import Tokens
from miniet.backend import Backend
from miniet.backend.mapped_file import preload
from miniet.clock import Clock
from miniet.common.directories import TemporaryDirectory, make_directory, sync_directory
from miniet.common.schema import CONSISTENT_INDEX_KEY, META_BUCKET
from miniet.common.system import reserve_space
from miniet.common.terminal import get_logger
from miniet.common.units import KIB, MIB
from miniet.engine import Engine, EngineConfig
from miniet.engine.compactor import Compactor, PeriodicCompactor, RevisionCompactor
from miniet.engine.log_snapshots import truncation_of
from miniet.engine.membership import Member
from miniet.errors import DataError
from miniet.memory.bookkeeping import Bookkeeping
from miniet.pb import etcdserver_pb2
from miniet.raft import EntryType, MemoryStorage, Snapshot
from miniet.raft.codec import decode_conf_change
from miniet.raft.sizes import NO_LIMIT
from miniet.releases import WAL_SEGMENT_BYTES
from miniet.server.member.followed import FILE_NAME, FollowedRelease
from miniet.server.member.log_store import DiskLog, LogStore, MemoryLog
from miniet.server.member.logged_passwords import hash_truncated
from miniet.server.member.new_cluster import check_voter, leave_others
from miniet.server.member.ports import Network
from miniet.server.member.received import finish_install
from miniet.server.member.takeover import database_to_use, take_over
from miniet.server.member.tokens import tokens_of
from miniet.server.rpc.recorders import CallMetrics, Durations
from miniet.server.rpc.statistics import NetworkStatistics, ServerStatistics
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import DataDir
from miniet.wal import (
    SnapshotFiles,
    TornWriteError,
    Wal,
    WalContents,
    WalSnapshot,
    repair,
    valid_snapshots,
)

logger = get_logger(__name__)

_EMPTY_BACKEND_BYTES_MAX = 64 << 10
_NEW_BACKEND_BYTES = 64 * mmap.PAGESIZE  # about 20 pages are in use after startup
_RESTORE = "restore the whole data directory from a single backup"

_LMDB_OVERHEAD_BYTES = 12 * mmap.PAGESIZE
"""Bytes that do not count toward the space quota, so that it behaves as in etcd. A
nearly empty store takes 17 pages in LMDB, but 5 in bbolt, which inlines buckets."""

OpenWal = Callable[[Path, WalSnapshot], tuple[Wal, WalContents]]


@dataclass(slots=True)
class BuiltMember:
    """A member that a `Driver` can run; `close` closes its files."""

    engine: Engine
    backend: Backend
    log: LogStore
    temporary_directory: TemporaryDirectory | None
    """Holds a memory-only member's files; removed at process exit at the latest."""
    call_metrics: CallMetrics
    """Counts of client calls; the transport writes them."""
    books: Bookkeeping = field(init=False)
    network: Network | None = None
    """The connections to other members; None for a single member."""
    followed: FollowedRelease | None = None
    """None if `--emulate` fixes the rules."""

    def __post_init__(self) -> None:
        self.use(self.engine)

    def use(self, engine: Engine) -> None:
        """Replace the engine with one that has not loaded its state yet."""
        self.engine, rule = engine, truncation_of(engine.config)
        self.books = Bookkeeping(engine.store, engine.raft_storage, rule)
        engine.log_snapshots.on_applied = self.books.log.add

    def note_restart(self, previous: BuiltMember | None) -> None:
        """Tell the bookkeeping that this member has started on an existing log.

        Args:
            previous: this member before a restart without a WAL. Only its bookkeeping
                knows the sizes of the older entries that etcd would read back.
        """
        if previous is not None:
            self.books.log = previous.books.log
            self.engine.log_snapshots.on_applied = self.books.log.add
        self.books.log.restart(self.engine.raft_storage)

    def statistics(self) -> ServerStatistics:
        """Return the current statistics of every component."""
        engine = self.engine.statistics()
        return ServerStatistics(
            raft=engine.raft,
            store=engine.store,
            backend=self.backend.statistics(),
            lease=engine.lease,
            watch=engine.watch,
            wal=self.log.statistics(),
            requests=self.call_metrics.statistics(),
            etcd=self.books.statistics(),
            network=self.network.statistics() if self.network else NetworkStatistics(),
        )

    def close(self, *, commit: bool = True, keep: bool = False) -> None:
        """Close all files, and delete the data of a memory-only member.

        Args:
            commit: False after a failure, when a change may be half applied. The log
                has the whole change, and the next startup replays it.
            keep: keep a memory-only member's data, so that `build_member` can restart
                it.
        """
        try:
            self.backend.close(commit=commit)
        finally:
            self.log.close()
            if not keep:
                self.discard()

    def discard(self) -> None:
        """Free a closed member's memory, and any temporary files that it still owns."""
        if self.temporary_directory is not None:
            self.temporary_directory.cleanup()
        self.engine.free()
        self.books.close()


def build_member(
    config: Config,
    data_dir: str | os.PathLike[str] | None,
    client_urls: tuple[str, ...],
    clock: Clock,
    rng: random.Random,
    durations: Durations,
    call_metrics: CallMetrics | None = None,
    joined: etcdserver_pb2.Metadata | None = None,
    check_peer_port: Callable[[], None] = lambda: None,
    *,
    timer_clock: Clock | None = None,
    seed: Callable[[Path], None] | None = None,
    previous: BuiltMember | None = None,
) -> BuiltMember:
    """Open or create the data of a member and restore its state.

    Args:
        data_dir: None: keep the data in a temporary directory, in memory if possible.
        client_urls: URLs that the member advertises to clients.
        call_metrics: counts of client calls; None: the member serves no clients.
        joined: the IDs of a new member that joins an existing cluster, which sends it
            the log.
        check_peer_port: see `take_over`.
        timer_clock: replaces `clock` for leases, tokens, automatic compaction and watch
            progress.
        seed: writes the initial database of a memory-only member to the given path.
        previous: a closed memory-only member to restart; its raft log is used instead
            of a WAL.
    Raises:
        ConfigError: a new member cannot start with this initial cluster, or the options
            of `--auth-token` are invalid.
        DataError: the data is corrupt or comes from several members; the error includes
            a remedy.
        OSError: a file or directory cannot be used.
    """
    timer_clock = timer_clock or clock
    tokens = tokens_of(config, timer_clock)
    temporary = None
    if previous is not None:
        temporary, previous.temporary_directory = previous.temporary_directory, None
    elif data_dir is None:
        temporary = TemporaryDirectory(config.quota_bytes)
    root = Path(temporary.name if temporary else data_dir or "") / "member"
    storage = MemoryStorage()
    log: LogStore = MemoryLog()
    try:
        is_durable = temporary is None and not config.unsafe_no_fsync
        _make_directories(root, is_durable=is_durable)
        if temporary is None:
            log, identity = _open_log(config, root, storage, durations, joined)
            if config.force_new_cluster:
                check_voter(identity.NodeID, storage, storage.last_index())
            finish_install(root / "snap" / "db", storage.snapshot().index)
            take_over(root / "snap" / "db", storage, config, check_peer_port)
        elif previous is not None:
            identity = _continue_log(previous, storage, log)
        else:
            identity = joined or _new_identity(config)
            if seed is not None:
                seed(root / "snap" / "db")
        followed = _followed(config, root / FILE_NAME, is_durable=is_durable)
        backend = _backend(config, root, durations, is_durable=is_durable)
        backend.open()
    except BaseException:
        log.close()
        if temporary is not None:
            temporary.cleanup()
        raise
    parts = (clock, storage, backend, rng, tokens, timer_clock)
    new_engine = partial(_engine, config, identity, client_urls, durations, *parts)
    metrics = call_metrics or CallMetrics()
    member = BuiltMember(new_engine(), backend, log, temporary, metrics)
    is_restart = storage.last_index() > 0
    _restore(member, config, identity, new_engine)
    if is_restart:
        member.note_restart(previous)
    member.followed = followed
    if followed is not None and followed.release is not None:
        member.engine.follow(followed.release)
    return member


def _followed(
    config: Config, path: Path, *, is_durable: bool
) -> FollowedRelease | None:
    """Load the release that the member follows; `--emulate` discards it."""
    if config.emulates_exactly:
        path.unlink(missing_ok=True)
        return None
    return FollowedRelease(path, is_durable=is_durable)


def _restore(
    member: BuiltMember,
    config: Config,
    identity: etcdserver_pb2.Metadata,
    new_engine: Callable[[], Engine],
) -> None:
    """Load a member's state, or bootstrap a new one; close the member on failure."""
    storage, log, backend = member.engine.raft_storage, member.log, member.backend
    try:
        if backend.size_bytes > _EMPTY_BACKEND_BYTES_MAX:
            preload(backend.path)
        member.engine.restore()
        _check_membership(member.engine, storage, backend)
        # `--force-new-cluster` removes the other members for good, so it comes after
        # the checks. It changes the log, so a new engine must load the log again.
        if config.force_new_cluster and storage.last_index():
            leave_others(identity.NodeID, storage, log, backend)
            member.use(new_engine())
            member.engine.restore()
    except BaseException as error:
        member.close(commit=False)
        if isinstance(error, DataError) and error.path is None:
            # Add the backend's path to the error, because the engine that raised it
            # does not know the path.
            error.path = os.fspath(backend.path)
            error.remedy = error.remedy or _RESTORE
        raise
    backend.forget_reads()
    if storage.last_index() == 0 and _founds(config, identity):
        member.engine.bootstrap()


def _continue_log(
    previous: BuiltMember, storage: MemoryStorage, log: LogStore
) -> etcdserver_pb2.Metadata:
    """Load raft's state from `previous`; return its member and cluster IDs.

    `previous` is a closed memory-only member that is being restarted. It has no WAL, so
    the snapshot, entries and hard state are copied from its memory.
    """
    assert isinstance(previous.log, MemoryLog)
    engine, state = previous.engine, previous.log.hard_state
    snapshot, last = engine.raft_storage.snapshot(), engine.raft_storage.last_index()
    if not snapshot.is_empty:
        storage.apply_snapshot(snapshot)
    if snapshot.index < last:
        first = snapshot.index + 1
        storage.append(engine.raft_storage.entries(first, last + 1, NO_LIMIT))
    storage.set_hard_state(state)
    log.append(state, ())
    return etcdserver_pb2.Metadata(
        NodeID=engine.config.member.member_id, ClusterID=engine.config.cluster_id
    )


def _make_directories(root: Path, *, is_durable: bool) -> None:
    make_directory(root / "snap", sync=is_durable)
    if is_durable:
        # Sync the directories even if they already existed. An earlier process may have
        # created them and been killed before it synced them.
        for directory in (root, root.parent):
            sync_directory(directory)


def _founds(config: Config, identity: etcdserver_pb2.Metadata) -> bool:
    """Return whether a member with an empty log bootstraps a new cluster."""
    is_new = config.initial_cluster_state == "new"
    return is_new and identity.NodeID == config.member_id


def has_log(config: Config, data_dir: str | os.PathLike[str] | None) -> bool:
    """Return whether the member has a WAL, and so its IDs, from an earlier run."""
    return data_dir is not None and _is_filled(wal_directory_of(config, Path(data_dir)))


def wal_directory_of(config: Config, data_dir: Path) -> Path:
    """Return the directory of the WAL's segments."""
    return Path(config.wal_dir) if config.wal_dir else data_dir / "member" / "wal"


def describe_failure(error: Exception, config: Config, data_dir: DataDir | None) -> str:
    """Return a startup error's message; on a full disk, add the space needed."""
    if not isinstance(error, OSError) or error.errno not in (ENOSPC, EDQUOT, EFBIG):
        return str(error)
    if data_dir is None or has_log(config, data_dir):
        place = error.filename or data_dir or "the temporary directory"
        return f"{place}: {error.strerror}; free up space, then restart"
    return (
        f"{error.strerror}: a new server needs {ceil(WAL_SEGMENT_BYTES / MIB)} MiB for "
        f"the WAL in {wal_directory_of(config, Path(data_dir))}, and "
        f"{_NEW_BACKEND_BYTES // KIB} KiB for the database in {data_dir}; free up "
        "space or choose another directory"
    )


def _is_filled(directory: Path) -> bool:
    return directory.exists() and any(directory.iterdir())


def _backend(
    config: Config, root: Path, durations: Durations, *, is_durable: bool
) -> Backend:
    return Backend(
        root / "snap" / "db",
        quota_bytes=config.quota_backend_bytes,
        batch_limit=config.backend_batch_limit,
        batch_interval_s=config.backend_batch_interval_s,
        durable=is_durable,
        on_commit=durations.backend_commit_s.observe,
    )


def _check_membership(engine: Engine, log: MemoryStorage, backend: Backend) -> None:
    """Fail startup if the log and the backend come from different members.

    The sign of a mismatch is that the backend's member list lacks this member. Two such
    cases are valid. A removed member may start; it reports its removal and then stops.
    A new member may have been stopped before the backend applied the entry that adds
    it.
    """
    membership, own_id = engine.membership, engine.config.member.member_id
    is_known = membership.get(own_id) is not None or own_id in membership.removed
    if membership.members and not is_known and _was_added(own_id, log, backend):
        raise DataError("the WAL and the database belong to different members")


def _was_added(member_id: int, log: MemoryStorage, backend: Backend) -> bool:
    """Return whether the backend has applied the entry that added this member."""
    conf_state = log.snapshot().conf_state
    if member_id in (*conf_state.voters, *conf_state.learners):
        return True
    applied = backend.batch_tx.get(META_BUCKET, CONSISTENT_INDEX_KEY) or b""
    first, end = log.first_index(), int.from_bytes(applied, "big") + 1
    return any(
        entry.type == EntryType.CONF_CHANGE
        and decode_conf_change(entry.data).node_id == member_id
        for entry in (log.entries(first, end, NO_LIMIT) if first < end else ())
    )


def _new_identity(config: Config) -> etcdserver_pb2.Metadata:
    """Compute a new member's member and cluster IDs, which its WAL then keeps."""
    config.check_initial_cluster()
    return etcdserver_pb2.Metadata(NodeID=config.member_id, ClusterID=config.cluster_id)


def _engine(
    config: Config,
    identity: etcdserver_pb2.Metadata,
    client_urls: tuple[str, ...],
    durations: Durations,
    clock: Clock,
    storage: MemoryStorage,
    backend: Backend,
    rng: random.Random,
    tokens: Tokens,
    timer_clock: Clock,
) -> Engine:
    return Engine(
        EngineConfig(
            release=config.release,
            raises_cluster_version=config.emulates_exactly,
            cluster_id=identity.ClusterID,
            member=Member(
                identity.NodeID,
                config.initial_advertise_peer_urls,
                config.name,
                client_urls,
            ),
            founders=_founders(config, storage),
            pre_vote=config.asks_before_elections,
            learners_max=config.max_learners,
            strict_reconfig_check=config.strict_reconfig_check,
            snapshot_count=config.raft_snapshot_count,
            memory_snapshot_count=config.release.memory_snapshot_count,
            catchup_entries=config.snapshot_catchup_entries,
            log_bytes_max=config.max_raft_log_bytes,
            max_request_bytes=config.max_request_bytes,
            quota_bytes=config.quota_backend_bytes,
            quota_overhead_bytes=_LMDB_OVERHEAD_BYTES,
            election_ticks=config.election_ticks,
            election_timeout_s=config.election_timeout_ms / 1000,
            request_timeout_s=config.request_timeout_s,
            compaction_batch_limit=config.compaction_batch_limit,
            lease_ttl_min_s=config.min_lease_ttl_s,
            lease_checkpoints=config.has_feature("LeaseCheckpoint"),
            lease_checkpoints_persist=config.has_feature("LeaseCheckpointPersist"),
            watch_progress_interval_s=config.watch_progress_notify_interval_s,
            slow_apply_s=config.warning_apply_duration_s,
            on_applied=durations.observe_apply,
            hash_password=partial(hash_truncated, cost=config.bcrypt_cost_used),
            watch_fragment_bytes=config.receive_bytes_max,
        ),
        clock,
        storage,
        backend,
        rng,
        _compactor(config, timer_clock),
        tokens,
        timer_clock,
    )


def _founders(config: Config, storage: MemoryStorage) -> tuple[Member, ...]:
    """Return a new cluster's initial members; empty if the log has entries."""
    if storage.last_index():
        return ()
    return tuple(
        Member(member_id, peer_urls, name)
        for member_id, (name, peer_urls) in config.founders.items()
    )


def _compactor(config: Config, clock: Clock) -> Compactor | None:
    if config.auto_compaction_period_s:
        return PeriodicCompactor(clock, config.auto_compaction_period_s)
    if config.auto_compaction_revisions:
        return RevisionCompactor(clock, config.auto_compaction_revisions)
    return None


def _open_log(
    config: Config,
    root: Path,
    storage: MemoryStorage,
    durations: Durations,
    joined: etcdserver_pb2.Metadata | None,
) -> tuple[DiskLog, etcdserver_pb2.Metadata]:
    """Open or create the log, and load its entries into `storage`.

    Returns:
        The log, and its member and cluster IDs. As in etcd, the settings determine the
        IDs only at the first startup, so a member can change its peer URLs.
    """
    directory = wal_directory_of(config, root.parent)
    database = root / "snap" / "db"
    sync = not config.unsafe_no_fsync
    snapshots = SnapshotFiles(
        root / "snap", sync=sync, on_fsync=durations.snap_fsync_s.observe
    )
    options: dict[str, Any] = {"sync": sync, "on_fsync": durations.wal_fsync_s.observe}
    if _is_filled(directory):
        open_wal = partial(Wal.open, **options)
        wal, contents, snapshot = _read_repaired_log(directory, snapshots, open_wal)
        try:
            identity = _identity_in(directory, contents)
            if snapshot is not None:
                database_to_use(database, snapshot.index)  # raises if it is lost
            snapshots.remove_unfinished()
        except BaseException:
            wal.close()
            raise
        if snapshot is not None:
            storage.apply_snapshot(snapshot)
        storage.set_hard_state(contents.hard_state)
        # Entries without a hard state come from a first startup that was interrupted
        # before it acknowledged anything. Drop them and bootstrap again.
        if not contents.hard_state.is_empty:
            storage.append(contents.entries)
    else:
        if database.exists():
            raise DataError(
                "the WAL is missing, but a database exists",
                path=os.fspath(directory),
                remedy="check --wal-dir, restore the WAL, or use an empty directory",
            )
        identity = joined or _new_identity(config)
        # Reserve the database's space meanwhile, so that a disk that is too small for
        # both fails now. Once the WAL exists, it is not safe to delete it.
        with TemporaryFile(dir=database.parent) as placeholder:
            reserve_space(placeholder.fileno(), _NEW_BACKEND_BYTES)
            wal = Wal.create(directory, identity.SerializeToString(), **options)
    log = DiskLog(
        wal,
        directory,
        snapshots,
        root / "snap",
        snapshots_max=config.max_snapshots,
        wals_max=config.max_wals,
        on_write=durations.wal_write_s.observe,
    )
    return log, identity


def _identity_in(directory: Path, contents: WalContents) -> etcdserver_pb2.Metadata:
    """Read the ids of the member and the cluster that a log belongs to.

    Raises:
        DataError: the log has no readable ids.
    """
    try:
        return etcdserver_pb2.Metadata.FromString(contents.metadata)
    except DecodeError as error:
        raise DataError(
            f"cannot read the member ID from the WAL: {error}",
            path=os.fspath(directory),
            remedy=_RESTORE,
        ) from error


def _read_repaired_log(
    directory: Path, snapshots: SnapshotFiles, open_wal: OpenWal
) -> tuple[Wal, WalContents, Snapshot | None]:
    """Open the log, first truncating its last write if that is torn."""
    try:
        return _read_log(directory, snapshots, open_wal)
    except TornWriteError as error:
        # Nothing is lost: a write that was interrupted was never acknowledged.
        logger.warning(
            "repaired a torn WAL error=%s report=%s", error, repair(directory)
        )
        return _read_log(directory, snapshots, open_wal)


def _read_log(
    directory: Path, snapshots: SnapshotFiles, open_wal: OpenWal
) -> tuple[Wal, WalContents, Snapshot | None]:
    """Open the log at the newest snapshot that it has recorded and committed."""
    for snapshot in snapshots.readable():
        at = WalSnapshot(snapshot.index, snapshot.term)
        try:
            wal, contents = open_wal(directory, at)
        except DataError:
            # `valid_snapshots` reads the log again, so call it only after a failure.
            if at in valid_snapshots(directory, at.index):
                raise
            continue  # for example, a crash came between the file and its record
        if snapshot.index <= contents.hard_state.commit:
            return wal, contents, snapshot
        wal.close()
    return *open_wal(directory, WalSnapshot()), None
