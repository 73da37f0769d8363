"""`ConsistentIndex`: the last applied index, saved in the same commit as the changes.

After a crash, the backend has exactly the changes of the entries up to its consistent
index. So a restart skips these entries and applies the later ones again.
"""

import json
from functools import partial
from typing import Final

from miniet.common.schema import (
    CONF_STATE_KEY,
    CONSISTENT_INDEX_KEY,
    META_BUCKET,
    TERM_KEY,
)
from miniet.engine.ports import EngineBackend
from miniet.errors import DataError, InvariantError
from miniet.raft import ConfState

_to_json: Final = partial(json.dumps, separators=(",", ":"))


class ConsistentIndex:
    """Tracks the applied index and writes it before every backend commit.

    Args:
        with_raft_state: write `term` and `conf_state`, too, as etcd does from 3.5 on.
            miniet never reads them, but etcd does when it restores a snapshot.
    """

    def __init__(self, backend: EngineBackend, *, with_raft_state: bool) -> None:
        self._backend = backend
        self._with_raft_state = with_raft_state
        self.value = 0
        self.term = 0
        """Term of the entry at `value`."""
        self.conf_state = ConfState()
        """The membership after the entry at `value`."""
        self.is_between_steps = False
        """Whether an entry may be partly applied right now, which forbids a commit."""
        self._saved = 0
        backend.before_commit = self.save

    def restore(self) -> None:
        """Load the index of the last entry whose changes the backend has.

        Raises:
            DataError: the stored index is not eight bytes long.
        """
        stored = self._backend.batch_tx.get(META_BUCKET, CONSISTENT_INDEX_KEY)
        if stored is not None and len(stored) != 8:
            raise DataError(
                f"the stored consistent index has an invalid length of {len(stored)} "
                "bytes"
            )
        self.value = 0 if stored is None else int.from_bytes(stored, "big")
        self._saved = self.value

    def check_log(self, snapshot_index: int, last_index: int) -> None:
        """Check that the raft log continues from the backend's consistent index.

        Args:
            snapshot_index: index of the snapshot after which the log begins.
            last_index: index of the last entry in the log.
        Raises:
            DataError: entries are missing between the backend's state and the log.
        """
        if snapshot_index <= self.value <= last_index:
            return
        if self.value < snapshot_index:
            reason = f"before the raft snapshot at {snapshot_index}"
        else:
            # The log has lost its end. New entries would reuse the lost entries'
            # indexes, and be skipped as already applied.
            reason = f"beyond the end of the log at {last_index}"
        raise DataError(
            f"the backend ends at index {self.value}, {reason}",
            remedy="restore the whole data directory from a single backup",
        )

    def reset(self) -> None:
        """Set the index to 0: no entry is applied."""
        self.value = self._saved = 0

    def forbid_commits(self) -> None:
        """Make every further commit fail, because an entry was applied only in part.

        The uncommitted changes must not become durable: the next startup applies the
        whole entry again from the log.
        """
        self._backend.before_commit = _refuse_commit

    def save(self) -> None:
        """Write the index to the backend; this runs automatically before a commit.

        The backend skips a commit that has nothing to write. So if only the index has
        changed, call this explicitly before committing.
        """
        if self.is_between_steps:
            _refuse_commit()
        if self.value != self._saved:
            self._backend.batch_tx.put(
                META_BUCKET, CONSISTENT_INDEX_KEY, self.value.to_bytes(8, "big")
            )
            self._saved = self.value
            if self._with_raft_state:
                self._save_raft_state()

    def _save_raft_state(self) -> None:
        put, state = self._backend.batch_tx.put, self.conf_state
        members = {"voters": state.voters, "learners": state.learners}
        document = {name: ids for name, ids in members.items() if ids}
        encoded = _to_json({**document, "auto_leave": False})
        put(META_BUCKET, TERM_KEY, self.term.to_bytes(8, "big"))
        put(META_BUCKET, CONF_STATE_KEY, encoded.encode())


def _refuse_commit() -> None:
    raise InvariantError("cannot commit a partially applied entry")
