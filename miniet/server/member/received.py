"""`ReceivedDatabases`: holds a leader's databases until installed or obsolete.

    db.tmp.*  ── add ──►  <index>.snap.db  ── install ──►  db
    bbolt                 LMDB             ── drop_up_to ──►  removed

A database is converted in a thread before raft gets its `SNAP` message, so that
installing it takes only as long as loading its state.

Invariant: `<index>.snap.db` is complete and converted. Raft may have accepted its
snapshot, so the file stays until that index is applied; only another complete database
of the same index may take its place.
"""

from contextlib import closing
from functools import partial
from pathlib import Path

from miniet.backend import Backend, import_bolt_file, open_tree_file
from miniet.common.directories import sync_directory
from miniet.common.schema import CONSISTENT_INDEX_KEY, META_BUCKET
from miniet.server.rpc.workers import in_thread


class ReceivedDatabases:
    """Snapshot databases from a leader that may replace the backend, by raft index.

    Args:
        is_durable: whether the files must survive a power failure.
    """

    def __init__(self, backend: Backend, *, is_durable: bool) -> None:
        self._backend = backend
        self._is_durable = is_durable
        self._indexes: set[int] = set()

    async def add(self, index: int, bolt_file: Path) -> None:
        """Convert a bbolt file and keep the result; always removes `bolt_file`.

        Raises:
            DataError, OSError: the file is corrupt, or the disk is full.
        """
        sync = self._is_durable
        try:
            await in_thread(partial(_convert, bolt_file, index, sync=sync))
            self._keep(index, bolt_file)
        finally:
            bolt_file.unlink(missing_ok=True)  # noqa: ASYNC240 (only after a failure)
        if sync:
            await in_thread(partial(sync_directory, bolt_file.parent))

    def _keep(self, index: int, converted: Path) -> None:
        # Rename on the event loop, not in the conversion thread, because the file must
        # not change while `install` switches to it.
        converted.replace(received_path(self._backend.path, index))
        self._indexes.add(index)

    async def install(self, index: int) -> None:
        """Switch the backend to a received file; running backups keep the old file."""
        self._backend.replace(received_path(self._backend.path, index))

    def drop_up_to(self, applied_index: int) -> None:
        """Delete received databases up to `applied_index`; raft will never use them."""
        while self._indexes and (index := min(self._indexes)) <= applied_index:
            self._indexes.remove(index)
            received_path(self._backend.path, index).unlink(missing_ok=True)


def _convert(path: Path, index: int, *, sync: bool) -> None:
    """Convert a bbolt file to LMDB, with a consistent index of at least `index`."""
    try:
        import_bolt_file(path, {}, sync=sync)
    finally:
        # Delete the copy of the bbolt file that the import keeps, even after a failure.
        for original in path.parent.glob(f"{path.name}.bbolt*"):
            original.unlink()
    with closing(open_tree_file(path)) as file:
        stored = dict(file.pairs(META_BUCKET)).get(CONSISTENT_INDEX_KEY, b"")
    # Raise the consistent index to the snapshot's index, because startup rejects a
    # backend that is older than the raft snapshot. A database from etcd 3.4 can lag
    # behind, since 3.4 does not advance that index for membership changes.
    if int.from_bytes(stored, "big") < index:
        with closing(Backend(path, quota_bytes=0, durable=sync)) as backend:
            backend.open()
            encoded = index.to_bytes(8, "big")
            backend.batch_tx.put(META_BUCKET, CONSISTENT_INDEX_KEY, encoded)


def finish_install(backend: Path, snapshot_index: int) -> None:
    """At startup, finish a snapshot installation that a crash interrupted.

    The raft log continues from the snapshot at `snapshot_index`, so that snapshot's
    database, if still present, becomes the backend. Databases of other snapshots were
    never used, and are removed.
    """
    received = received_path(backend, snapshot_index)
    if received.exists():
        received.rename(backend)
        sync_directory(backend.parent)
    for leftover in backend.parent.glob("*.snap.db*"):
        leftover.unlink()


def received_path(backend: Path, index: int) -> Path:
    """Return where the leader's database for the raft snapshot at `index` is kept."""
    return backend.with_name(f"{index:016x}.snap.db")
