"""Estimates how much a test's writes would grow a real etcd, and checks a budget.

The estimate covers only the memory that writes retain, so it is repeatable to within a
few database pages. Connections and requests in flight are left out, because they depend
on timing.

The growth of the raft log, keyIndex and leases is summed, then doubled to allow for
Go's garbage collector. The growth of the backend file is added, whether or not its
pages are resident.
"""

from miniet.common.units import parse_size, signed_size, size
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.datadir.log import writes_of
from miniet.memory.prefix_table import table_of
from miniet.memory.prefixes import PrefixTally
from miniet.mvcc.kv import decode_key_value
from miniet.mvcc.records import scan_records
from miniet.mvcc.revision import revision_key
from miniet.raft import NO_LIMIT, EntryType
from miniet.server.member.bootstrap import BuiltMember
from miniet.trace.data.etcd_growth import heap_growth

_RETAINED = (GoComponent.RAFT, GoComponent.MVCC, GoComponent.LEASE)
_PREFIXES_SHOWN = 3


class Budget:
    """A limit on etcd's estimated memory growth since this object was created.

    Use it only while the engine is idle.
    """

    def __init__(self, limit: str | int, member: BuiltMember, release: str) -> None:
        self._limit_bytes = parse_size(str(limit))
        self._member = member
        self._release = release
        self._before = self._counts()

    def violation(self) -> str | None:
        """Return a report if the budget is exceeded."""
        growth = self.growth()
        total = sum(growth.values())
        if total <= self._limit_bytes:
            return None
        prefixes = table_of(self._tally())
        largest = max(growth, key=growth.__getitem__)
        source = f", prefix {prefixes.rows[0].prefix}" if prefixes.rows else ""
        lines = [
            f"etcd {self._release} would grow by about {size(total)}, over the budget "
            f"of {size(self._limit_bytes)} (largest: {largest}{source})"
        ]
        for name, grown in sorted(growth.items(), key=lambda row: -row[1]):
            if grown:
                lines.append(f"  {name:<14}{signed_size(grown):>11}")
        for row in prefixes.rows[:_PREFIXES_SHOWN]:
            share = row.counts.payload_bytes / prefixes.total.payload_bytes
            if share >= 0.01:
                lines.append(f"  {share:.0%} of the data is under {row.prefix}")
        return "\n".join(lines)

    def growth(self) -> dict[str, int]:
        """Return the estimated growth of RSS in bytes, by component."""
        counts = self._counts()
        heap = heap_growth(self._release, self._before, counts)
        growth = {name.label: heap[name] for name in _RETAINED}
        # The file is memory-mapped: its pages join RSS as soon as they are read.
        database = counts.backend_size_bytes - self._before.backend_size_bytes
        return growth | {"backend": database}

    def _counts(self) -> Counts:
        self._member.backend.commit()
        return Counts.of(self._member.statistics(), connection_count=0)

    def _tally(self) -> PrefixTally:
        """Group the new data by key prefix.

        This reads both the raft log and the backend, because truncation or compaction
        may have removed a write from either.
        """
        tally, log = PrefixTally(), self._member.engine.raft_storage
        first = max(log.first_index(), self._before.raft_last_index + 1)
        end = log.last_index() + 1
        for entry in log.entries(first, end, NO_LIMIT) if first < end else ():
            if entry.type == EntryType.NORMAL and entry.data:
                for key, written in writes_of(entry.data):
                    tally.row(key).log_bytes += written
        start = revision_key(self._before.current_revision + 1, 0)
        for records, _ in scan_records(self._member.backend.batch_tx, start, b"\xff"):
            for _, record in records:
                tally.row(decode_key_value(bytes(record))[0]).value_bytes += len(record)
        return tally
