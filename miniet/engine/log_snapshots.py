"""`LogSnapshots`: takes raft snapshots, and drops the entries that they replace.

`miniet.releases.Truncation` decides when a snapshot is due and which entries it drops.

`log_bytes_max`, which etcd lacks, adds two rules. First, a snapshot is saved once the
entries applied since the last one exceed half of this limit, because a restart loads
them all. Second, whenever the log exceeds the limit, its oldest entries are dropped,
even catch-up entries.

The limit counts the entries' data, and the log exceeds it in three cases:

- Entries that are not yet applied always stay.
- During a snapshot send and for 30 s afterwards, the leader keeps the entries after
  that snapshot until the follower has them. Otherwise a follower could never catch up
  under load.
- The first startup with a new or lower limit loads a log that predates the limit.
"""

from collections.abc import Callable

from miniet.clock import Clock
from miniet.engine.config import EngineConfig
from miniet.engine.membership import Membership
from miniet.engine.peers import Peers
from miniet.engine.v2_tree import encode_members
from miniet.raft import ConfState, Entry, MemoryStorage, Snapshot
from miniet.raft.sizes import payload_bytes
from miniet.releases import SNAPSHOT_HOLD_S, Truncation


def truncation_of(config: EngineConfig) -> Truncation:
    """Return the rule by which an engine truncates its raft log."""
    return Truncation(
        config.snapshot_count, config.memory_snapshot_count, config.catchup_entries
    )


class LogSnapshots:
    """Takes snapshots of the applied state, and drops old entries.

    disk_index: index of the last on-disk snapshot, which may not be saved yet; 0 if
        there is none.
    on_applied: called with entries that are about to be applied, and `is_held()`.
    truncations_total: the number of log truncations since startup.
    truncated_entries_total, truncated_bytes_total: what those truncations dropped.
    """

    def __init__(
        self,
        config: EngineConfig,
        storage: MemoryStorage,
        membership: Membership,
        peers: Peers,
        clock: Clock,
    ) -> None:
        self._config = config
        self._rule = truncation_of(config)
        self._clock = clock
        # The number of snapshots being sent, and the time until which the last
        # recipient may need the entries that follow its snapshot.
        self._sending_count = 0
        self._needed_until_s = 0.0
        # The index of the last snapshot sent to each member, by member ID.
        self._sent_indexes: dict[int, int] = {}
        # Bytes of the entries applied since the last on-disk snapshot; counted only if
        # `log_bytes_max` is set.
        self._applied_bytes = 0
        self._peers = peers
        self._storage = storage
        self._membership = membership
        self.disk_index = storage.first_index() - 1
        self.on_applied: Callable[[list[Entry], bool], None] | None = None
        self.truncations_total = 0
        self.truncated_entries_total = self.truncated_bytes_total = 0

    def count_applied(self, entries: list[Entry]) -> None:
        """Count entries that are about to be applied."""
        if self.on_applied is not None:
            self.on_applied(entries, self.is_held())
        if self._config.log_bytes_max:
            self._applied_bytes += payload_bytes(entries)

    def set_disk_index(self, index: int) -> None:
        """Record the index of an on-disk snapshot that covers all applied entries."""
        self.disk_index, self._applied_bytes = index, 0

    def is_due(self, applied_index: int) -> bool:
        """Return whether an on-disk snapshot is due."""
        return (
            applied_index >= self._rule.due_on_disk(self.disk_index)
            or self._applied_bytes > self._config.log_bytes_max // 2
        )

    def is_due_in_memory(self, applied_index: int) -> bool:
        """Return whether an in-memory snapshot is due."""
        due = self._rule.due_in_memory(self._storage.snapshot().index)
        return due is not None and applied_index >= due

    def take(self, applied_index: int, conf_state: ConfState) -> Snapshot:
        """Return the snapshot for `applied_index`; create it if it does not exist."""
        newest = self._storage.snapshot()
        if newest.index == applied_index:
            return newest
        return self._storage.create_snapshot(
            applied_index, conf_state, encode_members(self._membership, applied_index)
        )

    def begin_sending(self, member_id: int, index: int) -> None:
        """Record that the snapshot at `index` is being sent to another member."""
        if not self.is_held():
            self._sent_indexes.clear()
        self._sending_count += 1
        self._sent_indexes[member_id] = index

    def end_sending(self, member_id: int, *, is_sent: bool) -> None:
        """Record that sending a snapshot to a member has succeeded or failed."""
        self._sending_count -= 1
        if is_sent:
            self._needed_until_s = self._clock.monotonic_s() + SNAPSHOT_HOLD_S
        else:
            self._sent_indexes.pop(member_id, None)

    def is_held(self) -> bool:
        """Return whether a snapshot send is in progress or ended recently.

        The recipient may then still need the entries that follow its snapshot.
        """
        return bool(self._sending_count) or (
            self._needed_until_s > 0
            and self._clock.monotonic_s() < self._needed_until_s
        )

    def compact(self, snapshot: Snapshot) -> None:
        """Drop the entries before the snapshot, except for the catch-up entries.

        Do nothing during or shortly after a snapshot send. Otherwise the recipient
        would immediately need another snapshot.
        """
        if self.is_held():
            return
        first_kept = self._rule.first_kept(snapshot.index)
        if first_kept > self._storage.first_index():
            self.truncate(first_kept - 1)

    def enforce_limit(self) -> None:
        """Drop the oldest entries until the log fits into `log_bytes_max`.

        Entries after the newest snapshot stay. Entries that a follower still needs
        after receiving a snapshot stay too, or that follower would never catch up under
        load.
        """
        storage, bytes_max = self._storage, self._config.log_bytes_max
        if not bytes_max:
            return
        index = min(storage.index_to_fit(bytes_max), storage.snapshot().index)
        if index >= storage.first_index() and self.is_held():
            for member_id, sent_index in self._sent_indexes.items():
                index = min(index, max(sent_index, self._peers.match_index(member_id)))
        if index >= storage.first_index():
            self.truncate(index)

    def truncate(self, index: int) -> None:
        """Drop the entries up to and including `index`, and count them."""
        storage = self._storage
        first_index, before_bytes = storage.first_index(), storage.payload_bytes
        storage.compact(index)
        # Leave the totals unchanged if only entry 1 is dropped. etcd drops that entry
        # even when the log is shorter than the number of catch-up entries.
        if index > 1:
            self.truncations_total += 1
            self.truncated_entries_total += index + 1 - first_index
            self.truncated_bytes_total += before_bytes - storage.payload_bytes
