"""Deleting old log segments and snapshot files.

Source: etcd v3.4.9 pkg/fileutil/purge.go.
"""

import os
from pathlib import Path

from miniet.wal.errors import WalLockedError
from miniet.wal.segment import open_locked


def purge(directory: str | os.PathLike[str], suffix: str, keep: int) -> list[str]:
    """Delete the oldest files until `keep` of them are left.

    Stop at the first locked file: that file and all newer files are still needed.

    Args:
        suffix: the file name suffix: `.wal`, `.snap` or `.snap.db`.
        keep: number of files to keep; 0 keeps all.
    Returns:
        the names of the deleted files, oldest first.
    """
    if keep == 0:
        return []
    names = sorted(name for name in os.listdir(directory) if name.endswith(suffix))
    deleted = []
    for name in names[:-keep]:
        path = Path(directory) / name
        try:
            fd = open_locked(path)
        except WalLockedError:
            break
        try:
            path.unlink()
        finally:
            os.close(fd)
        deleted.append(name)
    return deleted
