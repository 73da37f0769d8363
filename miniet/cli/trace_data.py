"""Keeps `miniet trace` away from a real etcd's files, and from any stored peers."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from miniet.backend import BackendDamagedError, is_bolt_file, open_tree_file
from miniet.datadir.place import Place
from miniet.directories import TemporaryDirectory
from miniet.raft import MemoryStorage
from miniet.schema import MEMBERS_BUCKET
from miniet.server.errors import ConfigError
from miniet.server.member.bootstrap import has_log, wal_directory_of
from miniet.server.member.received import finish_install
from miniet.server.member.takeover import members_of_log, take_over
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import data_dir_of
from miniet.units import size
from miniet.wal import (
    SnapshotDamagedError,
    WalSnapshot,
    read_log,
    read_snapshot,
    snapshot_name,
    valid_snapshots,
)

_USE_SNAPSHOT = (
    "run `etcdctl snapshot save FILE` and `etcdutl snapshot restore FILE "
    "--data-dir=NEW`, then trace with --data-dir=NEW"
)


@contextmanager
def isolated(
    config: Config, report: Callable[[str], None], *, has_program: bool
) -> Iterator[Config]:
    """Yield the settings to trace with; they name a copy unless the data is miniet's.

    Raises:
        ConfigError: the copy or the program would reach other members, or an etcd is
            using the files.
    """
    data_dir = data_dir_of(None, config)
    if data_dir is None or not has_log(config, data_dir):
        yield config
        return
    root = Path(data_dir)
    database, wal = root / "member/snap/db", wal_directory_of(config, root)
    if (members := _miniet_members(database)) is not None:
        if has_program:
            _check_alone(config, _read_log(wal, database.parent), members)
        yield config
        return
    place = Place(database, wal)
    if place.is_in_use():
        raise ConfigError(f"an etcd is using {root}; stop it, or {_USE_SNAPSHOT}")
    log = _read_log(wal, place.snapshots)
    _check_alone(config, log, set())
    with TemporaryDirectory() as copy:
        report(
            f"copying etcd's data ({size(place.total_bytes())}) to {copy}; the trace "
            f"uses this temporary copy, and {root} stays unchanged"
        )
        _copy_files(wal, Path(copy, "member/wal"))
        _copy_files(place.snapshots, snap := Path(copy, "member/snap"))
        finish_install(snap / "db", log.snapshot().index)
        take_over(snap / "db", log, config, is_copy=True)
        del log
        yield replace(config, data_dir=copy, wal_dir="")


def _miniet_members(database: Path) -> set[int] | None:
    """Return the members in a backend; None unless miniet has written the file."""
    if is_bolt_file(database):
        return None
    try:
        with closing(open_tree_file(database)) as file:
            return {int(key, 16) for key, _ in file.pairs(MEMBERS_BUCKET)}
    except (FileNotFoundError, BackendDamagedError):
        return None


def _read_log(wal: Path, snapshots: Path) -> MemoryStorage:
    """Load the raft log as a startup does, but repair and lock nothing."""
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


def _check_alone(config: Config, log: MemoryStorage, stored: set[int]) -> None:
    """Refuse other members, even if their addition or removal is not committed."""
    state, _ = log.initial_state()
    members = stored | members_of_log(log, log.last_index())
    members |= members_of_log(log, min(state.commit, log.last_index()))
    if len(members or config.founders) > 1:
        raise ConfigError(
            f"{config.data_dir} belongs to a cluster with other members, which the "
            f"trace could change; {_USE_SNAPSHOT}"
        )


def _copy_files(source: Path, target: Path) -> None:
    """Copy only contents: a link or a read-only mode must not carry over."""
    target.mkdir(parents=True)
    for path in source.glob("*"):
        if path.name.endswith(("db", ".snap", ".wal")):
            shutil.copyfile(path, target / path.name)
