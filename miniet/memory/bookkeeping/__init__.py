"""Follows a member's writes, to know the sizes in etcd that counts alone do not show.

    key_arrays      the arrays of the keyIndex, with what compactions leave in them
    log_sizes       the raft log's data, with what a restart reads back from the WAL
    measurable      whether tracemalloc's totals are the sizes of this member
    untraced        memory for these records that tracemalloc does not see
    unread_events   the events that slow watchers share in etcd

The toy node and the server each have a `Bookkeeping`. Its statistics become fields of
`Counts`, from which `miniet.memory.predict` computes etcd's memory.
"""

from dataclasses import dataclass
from weakref import WeakSet

from miniet.memory.bookkeeping.key_arrays import KeyArrays
from miniet.memory.bookkeeping.log_sizes import LogSizes
from miniet.memory.go_sizes import go_of
from miniet.mvcc import Store
from miniet.raft import MemoryStorage
from miniet.releases import Truncation


@dataclass(frozen=True, slots=True)
class EtcdStatistics:
    """What etcd would have allocated after the same requests; see `Counts`."""

    raft_data_bytes: int = 0
    raft_reloaded_count: int = 0
    index_array_bytes: int = 0


class Bookkeeping:
    """The records of one node or server. Create it before the store is restored.

    Args:
        header_bytes: how much longer an entry's data is in etcd than in `log`.
    """

    def __init__(
        self, store: Store, log: MemoryStorage, rule: Truncation, header_bytes: int = 0
    ) -> None:
        go = go_of(store.release.go)
        self.log = LogSizes(log, rule, go, header_bytes)
        self._keys = store.index_observer = KeyArrays(go)
        _alive.add(self)

    def statistics(self) -> EtcdStatistics:
        """Return what etcd would have allocated for the raft log and the keyIndex."""
        return EtcdStatistics(*self.log.held(), self._keys.size_bytes)

    def close(self) -> None:
        """Record that the member has freed its structures."""
        _alive.discard(self)


def member_count() -> int:
    """Return how many nodes and servers hold memory in this process."""
    return len(_alive)


_alive: WeakSet[Bookkeeping] = WeakSet()
