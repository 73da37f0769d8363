"""`LogSizes`: the bytes that Go would allocate for the data of the raft log.

Usually etcd holds the same entries as miniet. After a restart it can hold more:

- Startup reads all entries since the last snapshot on disk from the WAL, even those
  that etcd 3.6 and later had dropped from memory. etcd truncates the log again as it
  replays them, but its queue of finished work keeps them alive for the next few writes.
- A member without a WAL restarts with fewer entries than etcd's truncation keeps.
"""

from collections.abc import Sequence

from miniet.common.units import MIB
from miniet.memory.bookkeeping.untraced import untraced
from miniet.memory.go_sizes import Go, size_class
from miniet.raft import Entry, MemoryStorage
from miniet.releases import Truncation

_TOTAL_BYTES = 8
_TOTALS_MIN = 512
_RELOADED_BYTES_PER_WRITE = 4 * MIB
"""etcd frees the reloaded entries after about one write for each this many of their
bytes. Measured on 3.6.14 with 9 to 180 MiB; the exact number depends on timing."""


class LogSizes:
    """Keeps the running total of the applied entries' allocated bytes, by raft index.

    Memory: 8 to 16 untraced bytes for each entry in the log or after the last snapshot
    on disk.
    """

    def __init__(
        self, log: MemoryStorage, rule: Truncation, go: Go, header_bytes: int
    ) -> None:
        self._log, self._rule = log, rule
        self._go, self._header_bytes = go, header_bytes
        # `_totals[n]` covers the entries up to index `_base` + n.
        self._totals = _new_totals(_TOTALS_MIN)
        self._base = self._applied_index = log.first_index() - 1
        # These describe the last restart: the index of its snapshot on disk, the first
        # index of `log`, and the index up to which etcd holds all reloaded entries.
        self._disk_index = self._first_index = self._held_until = -1

    def add(self, entries: Sequence[Entry], disk_index: int) -> None:
        """Count consecutive entries that are about to be applied.

        Args:
            disk_index: the index of the last snapshot on disk.
        """
        if entries[0].index > self._applied_index + 1:  # after a leader's snapshot
            self._base = self._applied_index = entries[0].index - 1
        last_index = entries[-1].index
        if last_index - self._base >= len(self._totals):
            self._move(min(disk_index, self._first_held(disk_index) - 1), last_index)
        totals = self._totals
        for entry in entries:
            position = entry.index - self._base
            if position > 0:
                totals[position] = totals[position - 1] + self._allocated(entry)
        self._applied_index = max(self._applied_index, last_index)

    def restart(self, log: MemoryStorage, disk_index: int, startup_count: int) -> None:
        """Record a restart with this log, from the snapshot at `disk_index`.

        Args:
            startup_count: how many entries the member adds when it starts.
        """
        self._log, self._disk_index = log, disk_index
        self._first_index = log.first_index()
        loaded_bytes = max(self._applied_bytes(disk_index + 1), log.payload_bytes)
        write_count = loaded_bytes // _RELOADED_BYTES_PER_WRITE
        self._held_until = log.last_index() + startup_count + write_count

    def held(self, disk_index: int) -> tuple[int, int]:
        """Return the data bytes in etcd's log, and how many more entries it has."""
        log, first = self._log, self._first_held(disk_index)
        # Entries that are not applied may still be replaced, so they have no total.
        waiting = range(max(self._applied_index + 1 - log.first_index(), 0), len(log))
        size = self._applied_bytes(first) + sum(
            self._allocated(log[n]) for n in waiting
        )
        return size, log.first_index() - first

    def _first_held(self, disk_index: int) -> int:
        """Return the index of the oldest entry that etcd would hold."""
        first = kept = self._log.first_index()
        if disk_index == self._disk_index and self._applied_index <= self._held_until:
            kept = disk_index + 1
        elif first == self._first_index:  # the log was not truncated since the restart
            by_rule = self._rule.first_kept(self._log.snapshot().index)
            kept = max(self._disk_index + 1, by_rule)
        return min(first, max(kept, self._base + 1))

    def _applied_bytes(self, first: int) -> int:
        """Return the allocated bytes of the applied entries from index `first` on."""
        end = self._applied_index - self._base
        return (
            self._totals[end] - self._totals[min(max(first - 1 - self._base, 0), end)]
        )

    def _allocated(self, entry: Entry) -> int:
        length = len(entry.data)
        return length and size_class(length + self._header_bytes, self._go)

    def _move(self, base: int, last_index: int) -> None:
        """Drop the totals before index `base`, and make room up to `last_index`."""
        base = min(max(base, self._base), self._applied_index)
        kept = self._totals[base - self._base : self._applied_index - self._base + 1]
        self._totals = _new_totals(2 * (last_index - base) + _TOTALS_MIN)
        self._totals[: len(kept)], self._base = kept, base


def _new_totals(count: int) -> memoryview:
    return untraced(count * _TOTAL_BYTES).cast("Q")
