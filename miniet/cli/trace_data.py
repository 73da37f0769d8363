"""Keeps `miniet trace` from changing a real etcd's files or contacting its peers."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from miniet.backend import BackendDamagedError, is_bolt_file, open_tree_file
from miniet.common.directories import TemporaryDirectory
from miniet.common.private_files import copy_private
from miniet.common.schema import CLUSTER_BUCKET, CLUSTER_VERSION_KEY, MEMBERS_BUCKET
from miniet.common.units import size
from miniet.memory.datadir.place import Place, has_lost_database
from miniet.raft import MemoryStorage
from miniet.releases import release_of
from miniet.server.errors import ConfigError
from miniet.server.member.bootstrap import has_log, wal_directory_of
from miniet.server.member.received import finish_install
from miniet.server.member.takeover import (
    database_to_use,
    load_log,
    members_of_log,
    take_over,
)
from miniet.server.settings.config import Config
from miniet.server.settings.keywords import data_dir_of

_RESTORE = (
    "`etcdutl snapshot restore FILE --data-dir=NEW`, then trace with --data-dir=NEW"
)
_USE_SNAPSHOT = f"run `etcdctl snapshot save FILE` and {_RESTORE}"


@contextmanager
def isolated(
    config: Config, report: Callable[[str], None], *, has_program: bool
) -> Iterator[Config]:
    """Yield the config for the traced server; a real etcd's data is copied first.

    Raises:
        ConfigError: the traced server or the user's program would contact other
            members, an etcd is using the files, the path is invalid, or the data is
            from a newer etcd release.
    """
    data_dir = data_dir_of(None, config)
    if data_dir is not None:
        _check_outside_member(Path(data_dir))
        if os.path.isfile(data_dir):
            raise ConfigError(f"{data_dir} is a file; for a snapshot, run {_RESTORE}")
    if data_dir is None or not has_log(config, data_dir):
        # The server would create this directory, so it must not be inside a member's
        # files.
        if config.wal_dir:
            _check_outside_member(Path(config.wal_dir))
        yield config
        return
    root = Path(data_dir)
    database, wal = root / "member/snap/db", wal_directory_of(config, root)
    if (members := _miniet_members(database)) is not None:
        _check_release(config, database)
        if has_program:
            _check_alone(config, load_log(wal, database.parent), members)
        yield config
        return
    place = Place(database, wal)
    if place.is_in_use():
        raise ConfigError(f"an etcd is using {root}; stop it, or {_USE_SNAPSHOT}")
    log = load_log(wal, place.snapshots)
    _check_alone(config, log, set())
    _check_release(config, database_to_use(database, log.snapshot().index))
    with TemporaryDirectory() as copy:
        report(
            f"copying etcd's data ({size(place.total_bytes())}) to {copy}; the trace "
            f"uses this temporary copy, and {root} stays unchanged"
        )
        _copy_files(wal, Path(copy, "member/wal"))
        _copy_files(place.snapshots, snap := Path(copy, "member/snap"))
        finish_install(snap / "db", log.snapshot().index)
        take_over(snap / "db", log, config)
        del log
        yield replace(config, data_dir=copy, wal_dir="", convert_etcd_data=True)


def _check_outside_member(path: Path) -> None:
    """Reject a path in a `member` or WAL directory, even through a symlink."""
    for full in (Path(os.path.abspath(path)), path.resolve()):
        for part in (*reversed(full.parents), full):
            if part.name == "member" and (
                (part / "snap/db").exists() or has_lost_database(part)
            ):
                raise ConfigError(
                    f"{path} is inside a data directory; use --data-dir={part.parent}"
                )
            if any(part.glob("0000*-0000*.wal")):
                raise ConfigError(
                    f"{path} belongs to a member's WAL; use --wal-dir={part} with "
                    "that member's --data-dir"
                )


def _check_release(config: Config, database: Path) -> None:
    """Reject a newer release's data. Unreadable data is reported later, at startup."""
    try:
        with closing(open_tree_file(database)) as file:
            version = dict(file.pairs(CLUSTER_BUCKET))[CLUSTER_VERSION_KEY]
        stored = release_of(version.decode())
    except FileNotFoundError, BackendDamagedError, KeyError, ValueError:
        return
    if stored.minor > config.release.minor:
        raise ConfigError(
            f"{config.data_dir} holds data of etcd {stored.line}; trace it with "
            f"--emulate={stored.line}"
        )


def _miniet_members(database: Path) -> set[int] | None:
    """Return the member IDs in a database file that miniet wrote.

    Return None if the file is a real etcd's, is missing or is damaged.
    """
    if is_bolt_file(database):
        return None
    try:
        with closing(open_tree_file(database)) as file:
            return {int(key, 16) for key, _ in file.pairs(MEMBERS_BUCKET)}
    except FileNotFoundError, BackendDamagedError:
        return None


def _check_alone(config: Config, log: MemoryStorage, stored: set[int]) -> None:
    """Reject data with other members, even if a membership change is uncommitted."""
    state, _ = log.initial_state()
    members = stored | members_of_log(log, log.last_index())
    members |= members_of_log(log, min(state.commit, log.last_index()))
    if len(members or config.founders) > 1:
        raise ConfigError(
            f"{config.data_dir} belongs to a cluster with other members, which the "
            f"trace could change; {_USE_SNAPSHOT}"
        )


def _copy_files(source: Path, target: Path) -> None:
    """Copy the data files' contents, without preserving symlinks or read-only modes."""
    target.mkdir(parents=True)
    for path in source.glob("*"):
        if path.name.endswith(("db", ".snap", ".wal")):
            copy_private(path, target / path.name)
