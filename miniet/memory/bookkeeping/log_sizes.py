"""`LogSizes`: the bytes that Go would allocate for the data of etcd's raft log.

It applies etcd's truncation rule itself, because miniet's log can hold other entries:

- A restarted etcd reads all entries since the last snapshot on disk from the WAL. It
  truncates the log again as it replays them, but its queue of finished work keeps them
  alive for the next few writes. The toy node and a memory-only member have no WAL.
- The toy node lacks the entries about membership, so it truncates a little later.
- `--max-raft-log-bytes` exists only in miniet.
"""

from collections.abc import Sequence

from miniet.common.units import MIB
from miniet.memory.bookkeeping.untraced import untraced
from miniet.memory.go_sizes import Go, allocated_bytes, size_class
from miniet.raft import Entry, MemoryStorage
from miniet.releases import LogPosition, Truncation

_TOTAL_BYTES = 8
_TOTALS_MIN = 512
_RELOADED_BYTES_PER_WRITE = 4 * MIB
"""The more entries etcd has reloaded, the more writes it takes to free them: about one
write per 4 MiB. Measured on 3.6.14 with 9 to 180 MiB; the number depends on timing."""
_FREED_AT_STARTUP_BYTES = 8 * MIB
"""If the reloaded entries are at most this large, etcd frees them while it starts. It
usually keeps a larger log until the next writes. Measured on 3.6.14 and 3.7.1."""


class LogSizes:
    """Keeps the running total of the applied entries' allocated bytes.

    The indexes in its fields are etcd's, which are `_missing_count` ahead of the log's.

    Memory: 8 to 16 untraced bytes for each entry in etcd's log or after the last
    snapshot on disk.
    """

    def __init__(
        self, log: MemoryStorage, rule: Truncation, go: Go, header_bytes: int
    ) -> None:
        self._log, self._rule = log, rule
        self._go, self._header_bytes = go, header_bytes
        self._missing_count = 0
        self._start_at(log.first_index() - 1)

    def add(self, entries: Sequence[Entry], is_held: bool = False) -> None:
        """Count a batch of consecutive entries that are about to be applied.

        Args:
            is_held: whether a snapshot send prevents truncations.
        """
        if entries:
            first = entries[0].index + self._missing_count
            if first > self._applied_index + 1:  # after a leader's snapshot
                self._start_at(first - 1)
            # After a restart without a WAL, some entries are applied a second time.
            self._append(entries[self._applied_index + 1 - first :])
        if self._applied_index >= self._due_index:
            self._take_snapshot(is_held)

    def add_missing(self, count: int) -> None:
        """Count small entries that etcd would add now, but that the log lacks."""
        for _ in range(count):
            self._missing_count += 1
            self.add([Entry(index=self._applied_index + 1 - self._missing_count)])

    def restart(self, log: MemoryStorage) -> None:
        """Record a restart with this log, before it gains the new leader's entry."""
        self._log, disk_index = log, self._disk_index
        last_index = log.last_index() + self._missing_count
        self._first_index = self._reloaded_index = disk_index + 1
        loaded_bytes = max(self._applied_bytes(disk_index + 1), log.payload_bytes)
        # The new leader's empty entry is one more write.
        write_count = 1 + loaded_bytes // _RELOADED_BYTES_PER_WRITE
        is_freed = loaded_bytes <= _FREED_AT_STARTUP_BYTES
        self._reloaded_until = -1 if is_freed else last_index + write_count
        # The replay counts as one batch, so no snapshot is due before its end.
        replaying = LogPosition(last_index - 1, disk_index, disk_index)
        self._due_index = self._rule.next_snapshot(replaying)
        self.add(())

    def clear(self) -> None:
        """Forget the applied entries, because the server was reset."""
        self._start_at(self._applied_index)

    def held(self) -> tuple[int, int]:
        """Return the data bytes in etcd's log, and how many more entries it has."""
        log, first = self._log, self._first_held()
        own_first = log.first_index() + self._missing_count
        # Entries that are not applied may still be replaced, so they have no total.
        waiting = range(max(self._applied_index + 1 - own_first, 0), len(log))
        waiting_bytes = allocated_bytes((len(log[n].data) for n in waiting), self._go)
        if self._applied_index + 1 < own_first:  # a leader's snapshot replaced the log
            return waiting_bytes, 0
        return self._applied_bytes(first) + waiting_bytes, max(own_first - first, 0)

    def _start_at(self, index: int) -> None:
        """Start with an empty log, after a snapshot on disk at `index`."""
        # `_totals[n]` covers the entries up to index `_base` + n.
        self._totals = _new_totals(_TOTALS_MIN)
        self._base = self._applied_index = self._disk_index = index
        self._first_index = index + 1
        self._due_index = self._rule.next_snapshot(LogPosition(index, index, index))
        # The first entry that the last restart loaded, and the applied index up to
        # which etcd holds all of them.
        self._reloaded_index = self._reloaded_until = -1

    def _take_snapshot(self, is_held: bool) -> None:
        rule, index = self._rule, self._applied_index
        if index >= rule.due_on_disk(self._disk_index):
            self._disk_index = index
        if not is_held:
            self._first_index = max(self._first_index, rule.first_kept(index))
        self._due_index = rule.next_snapshot(
            LogPosition(index, index, self._disk_index)
        )

    def _first_held(self) -> int:
        """Return the index of the oldest entry that etcd would hold."""
        is_reloaded = self._applied_index <= self._reloaded_until
        return self._reloaded_index if is_reloaded else self._first_index

    def _append(self, entries: Sequence[Entry]) -> None:
        totals, end = self._totals, self._applied_index - self._base
        if end + len(entries) >= len(totals):
            # Drop the totals that neither the log nor a restart can need.
            base = min(self._disk_index, self._first_held() - 1)
            kept = totals[base - self._base : end + 1]
            totals = _new_totals(2 * (len(kept) + len(entries)) + _TOTALS_MIN)
            totals[: len(kept)] = kept
            self._totals, self._base, end = totals, base, len(kept) - 1
        total, header_bytes, go = totals[end], self._header_bytes, self._go
        for position, entry in enumerate(entries, end + 1):
            if entry.data:
                total += size_class(len(entry.data) + header_bytes, go)
            totals[position] = total
        self._applied_index += len(entries)

    def _applied_bytes(self, first: int) -> int:
        """Return the allocated bytes of the applied entries from index `first` on."""
        totals, base = self._totals, self._base
        return totals[self._applied_index - base] - totals[first - 1 - base]


def _new_totals(count: int) -> memoryview:
    return untraced(count * _TOTAL_BYTES).cast("Q")
