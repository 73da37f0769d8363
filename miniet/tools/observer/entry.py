"""`Entry`: the file that lets the next observer remove an abandoned learner."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import mkdtemp
from typing import IO, Self

from miniet.common.directories import remove_directory
from miniet.common.system import lock_file, sync_file, wait_for_lock

_PREFIX = "miniet-observe-"
_FILE = "entry.json"


class Entry:
    """The file that records an observer's membership, and its data directory.

    The file stays locked while this object is open. So a locked file means that its
    observer is running, or that another process is cleaning up after that observer.
    """

    def __init__(self, file: IO[str], cluster_id: int, peer_url: str) -> None:
        self._file = file
        self.cluster_id = cluster_id
        self.peer_url = peer_url
        self.directory = Path(file.name).parent

    @classmethod
    def create(cls, cluster_id: int, peer_url: str) -> Self:
        """Write the file; call this before the member is added.

        Raises:
            OSError: the file cannot be created.
        """
        path = Path(mkdtemp(prefix=_PREFIX, dir=parent_directory())) / _FILE
        file = path.open("w+")
        wait_for_lock(file.fileno())
        json.dump({"cluster_id": f"{cluster_id:x}", "peer_url": peer_url}, file)
        file.flush()
        sync_file(file.fileno())
        return cls(file, cluster_id, peer_url)

    @property
    def data_dir(self) -> Path:
        """The data directory of the member."""
        return self.directory / "data"

    def close(self) -> None:
        """Delete the learner's data, and unlock the entry file.

        The file remains, so that the next observer can remove the learner.
        """
        remove_directory(self.data_dir)
        self._file.close()

    def remove(self) -> None:
        """Delete the file and the data, once the member has left the cluster."""
        remove_directory(self.directory)
        self._file.close()


def entries_left(cluster_id: int) -> Iterator[Entry]:
    """Yield the entries of observers that exited without leaving this cluster.

    Only entry files that the current OS user owns are considered.
    """
    for path in parent_directory().glob(f"{_PREFIX}*/{_FILE}"):
        try:
            if path.stat().st_uid != os.getuid():
                continue
            file = path.open("r+")
        except OSError:  # the file was just removed
            continue
        try:
            lock_file(file.fileno())
            document = json.load(file)
            found = int(document["cluster_id"], 16), str(document["peer_url"])
        except (OSError, ValueError, KeyError, TypeError):
            file.close()  # Its observer is running, or was killed before it joined.
            continue
        entry = Entry(file, *found)
        if entry.cluster_id == cluster_id:
            yield entry
        else:
            # It belongs to another cluster; keep the file for that cluster's next
            # observer.
            entry.close()


def parent_directory() -> Path:
    """Return the directory under which observers keep their data."""
    return Path(os.environ.get("TMPDIR") or "/var/tmp")
