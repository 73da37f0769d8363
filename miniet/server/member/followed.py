"""`FollowedRelease`: whose rules a member without `--emulate` applies to entries.

Releases disagree on the outcome of some entries; see `Release.apply_rules`. Each peer
names its release in the headers that precede its raft messages, so a member knows the
rules before it applies the peer's entries.

    a peer with fixed rules     an etcd, or a miniet with `--emulate`
    a peer that follows         a miniet without `--emulate`; it names what it follows

A member follows the oldest peer with fixed rules. Until it hears from one, it follows
the oldest release that it has saved or that another miniet names. The release is saved
because a restart replays the WAL while all peers may be down.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from miniet.common.directories import sync_directory
from miniet.common.private_files import replace_private
from miniet.common.system import sync_file
from miniet.errors import DataError
from miniet.releases import Release, oldest_of, release_of

if TYPE_CHECKING:
    from miniet.peer import PeerRules

FILE_NAME = "followed-release"


class FollowedRelease:
    """Chooses the release to follow, and keeps it in the file at `path`.

    release: None until a member with fixed rules has been in the cluster.
    peers: the rules that the peers have named since startup, by member ID.

    Raises:
        DataError: the file is damaged.
    """

    def __init__(self, path: Path, *, is_durable: bool) -> None:
        self._path = path
        self._is_durable = is_durable
        self.peers: dict[int, PeerRules] = {}
        self.release: Release | None = None
        try:
            with suppress(FileNotFoundError):
                self.release = release_of(path.read_text())
        except ValueError as error:
            raise DataError(
                str(error),
                path=os.fspath(path),
                remedy="start with --emulate set to the other members' release",
            ) from error

    def choose(self, members: Collection[int]) -> bool:
        """Forget all peers but `members`, and update `release`; return if it changed.

        Raises:
            OSError: the file cannot be written.
        """
        self.peers = {key: each for key, each in self.peers.items() if key in members}
        peers = self.peers.values()
        chosen = oldest_of(each.release for each in peers if each.is_fixed)
        chosen = chosen or oldest_of([self.release, *(each.release for each in peers)])
        if chosen is None or chosen == self.release:
            return False
        self._save(chosen)
        self.release = chosen
        return True

    @property
    def name(self) -> str:
        """The value of `Identity.follows`."""
        return self.release.name if self.release else "none"

    def _save(self, release: Release) -> None:
        sync = sync_file if self._is_durable else None
        with replace_private(self._path, self._path.with_suffix(".tmp"), sync) as file:
            file.write(f"{release.name}\n".encode())
        if self._is_durable:
            sync_directory(self._path.parent)
