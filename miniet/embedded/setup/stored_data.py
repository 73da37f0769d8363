"""Reads the data directory of a cluster's member, without changing it."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from miniet.errors import DataError
from miniet.server.errors import ConfigError, StartError

# Imported on first use: they load the engine and protobuf, which few clusters need.
lazy from miniet.server.member.takeover import check_directory
lazy from miniet.server.settings.command_line import read_config, split_arguments

_DATABASE = "member/snap/db"
_LMDB_MAGIC = (0xBEEFC0DE).to_bytes(4, "little")
"""Follows the 16-byte page header. Importing `miniet.backend` would load protobuf."""


def has_etcd_database(data_dir: Path) -> bool:
    """Return whether a database exists, and is not miniet's."""
    return _magic(data_dir / _DATABASE) not in (b"", _LMDB_MAGIC)


def check_stored_data(
    data_dir: Path, flags: Sequence[str], environment: Mapping[str, str]
) -> None:
    """Raise `StartError` if `miniet serve` would refuse the data as a real etcd's."""
    database = data_dir / _DATABASE
    if not data_dir.exists() or _magic(database) == _LMDB_MAGIC:
        return
    try:
        config, _ = read_config(split_arguments(flags), environment)
    except ConfigError:
        return  # every member reports this before it opens a file
    wal = Path(config.wal_dir or data_dir / "member/wal")
    other_way = "pass the command= (--program) that wrote it"
    try:
        check_directory(config, database, wal, other_way)
    except (DataError, OSError) as error:
        raise StartError(f"no member was started: {error}") from error


def _magic(database: Path) -> bytes:
    try:
        with database.open("rb") as file:
            return file.read(20)[16:]
    except OSError:
        return b""
