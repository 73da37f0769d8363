"""Finds the largest and the most rewritten keys, in bounded memory."""

import heapq
import re
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from functools import lru_cache

from miniet.diagnosis.evidence.model import KeyFacts, KeySize, RecordSizes, Share
from miniet.memory.predict.planned_member import pair_bytes
from miniet.memory.prefix_table import table_of
from miniet.memory.prefixes import DEPTH_MAX, PrefixTally
from miniet.releases import BATCH_OPERATIONS

TOP_COUNT = 10
NOT_SCANNED = "Keys were not scanned"
PARTLY_SCANNED = "Keys were only partly scanned"
_TRACKED_MAX = 20_000
_KEY_BYTES_MAX = 512
_PREFIX = re.compile(rb"/?(?:[^/]*/){1,3}|/?[^\W\d]*\W?")
_pair_bytes = lru_cache(_TRACKED_MAX)(pair_bytes)


def key_text(key: bytes) -> str:
    """Return a key as text; bytes that are not UTF-8 become `\\xff`."""
    return key[:_KEY_BYTES_MAX].decode("utf-8", "backslashreplace")


def prefix_of(key: bytes) -> bytes:
    """Return up to three leading directories of a key, or else its first word."""
    found = _PREFIX.match(key, 0, _KEY_BYTES_MAX)
    return found[0] if found else b""


class Totals:
    """A running count and byte total for each name, such as a key or a prefix.

    To bound memory, at most 20,000 names are tracked. When that limit is reached, the
    10,000 names with the fewest bytes are forgotten. The totals are therefore lower
    bounds.
    """

    def __init__(self) -> None:
        self.rows: dict[bytes, list[int]] = {}
        """[bytes, count] by name."""

    def add(self, name: bytes, size: int, count: int = 1) -> None:
        """Add `count` items with a total of `size` bytes."""
        if row := self.rows.get(name):
            row[0] += size
            row[1] += count
            return
        if len(self.rows) >= _TRACKED_MAX:
            self.rows = {kept: self.rows[kept] for kept in self.top(_TRACKED_MAX // 2)}
        self.rows[name] = [size, count]

    def top(self, count: int = TOP_COUNT) -> list[bytes]:
        """Return the names with the most bytes, largest first."""
        return sorted(self.rows, key=self.rows.__getitem__, reverse=True)[:count]

    def shares(self) -> tuple[Share, ...]:
        """Return a `Share` for each of the names with the most bytes."""
        rows = self.rows
        return tuple(
            Share(name=key_text(name), size_bytes=rows[name][0], count=rows[name][1])
            for name in self.top()
        )


class _Records:
    """Counts backend records by the page bytes that each occupies.

    It also finds the largest total size of `BATCH_OPERATIONS` consecutive records.
    """

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()
        self._batch = deque([0] * BATCH_OPERATIONS)
        self._bytes = self._bytes_max = 0

    def add(self, payload_bytes: int, count: int = 1) -> None:
        size = int(_pair_bytes(payload_bytes))
        self._counts[size] += count
        self._batch.append(size)
        self._bytes += size - self._batch.popleft()
        self._bytes_max = max(self._bytes_max, self._bytes)

    def sizes(self, is_file: bool) -> RecordSizes:
        return RecordSizes(
            sizes=tuple(self._counts),
            counts=tuple(self._counts.values()),
            batch_bytes=self._bytes_max if is_file else None,
        )


class KeyTally(PrefixTally):
    """A tally by prefix that also tracks the largest and most rewritten keys.

    Args:
        uses_versions: if false, only the stored old revisions count as rewrites, and
            not the compacted ones that a key's version shows.
    """

    def __init__(self, depth: int = DEPTH_MAX, *, uses_versions: bool = True) -> None:
        super().__init__(depth)
        self._uses_versions = uses_versions
        self._largest: list[tuple[int, bytes]] = []
        self._live, self._old = _Records(), _Records()
        self._history = Totals()
        self._rewritten = Totals()
        """The bytes and number of each key's earlier versions, estimated from the key's
        version number. These totals include compacted versions; `_history` does not."""

    def note_value(self, key: bytes, value_bytes: int, version: int = 0) -> None:
        self._live.add(len(key) + value_bytes)
        key = key[:_KEY_BYTES_MAX]
        push = heapq.heappush if len(self._largest) < TOP_COUNT else heapq.heappushpop
        push(self._largest, (value_bytes, key))
        if version > 1 and self._uses_versions:
            size = (version - 1) * (len(key) + value_bytes)
            self._rewritten.add(key, size, version - 1)

    def note_history(self, key: bytes, value_bytes: int, count: int = 1) -> None:
        self._old.add(len(key) + value_bytes, count)
        key = key[:_KEY_BYTES_MAX]
        self._history.add(key, count * (len(key) + value_bytes), count)

    def facts(
        self,
        *,
        is_complete: bool = True,
        unseen: Sequence[str] = (),
        estimated: Mapping[str, str] | None = None,
    ) -> KeyFacts:
        """Summarize the tally.

        Args:
            unseen: the fields of `PrefixCounts` that the scan could not read.
            estimated: the fields that it estimated, each with the estimate's source.
        """
        table = table_of(self, unseen=unseen, estimated=estimated)
        has_history = "old_revision_bytes" not in unseen
        # Only a scan of the backend file counts old revisions exactly; a scan through
        # the API estimates them.
        is_file = has_history and not estimated
        # A key's version also counts compacted writes, but starts over at a delete.
        hot = Totals()
        for totals in self._history, self._rewritten:
            for key, row in totals.rows.items():
                hot.rows[key] = max(row, hot.rows.get(key, row))
        return KeyFacts(
            live_bytes=table.total.key_bytes + table.total.value_bytes,
            history_bytes=table.total.old_revision_bytes if has_history else None,
            is_exact=not estimated,
            is_complete=is_complete,
            prefixes=table,
            largest=tuple(
                self._size(key, size)
                for size, key in sorted(self._largest, reverse=True)
            ),
            hottest=tuple(
                self._size(key, hot.rows[key][0] // hot.rows[key][1] - len(key))
                for key in hot.top()
            ),
            live_records=self._live.sizes(is_file),
            old_records=self._old.sizes(is_file),
        )

    def _size(self, key: bytes, value_bytes: int) -> KeySize:
        old_bytes, old_count = self._history.rows.get(key, (0, 0))
        rewritten = self._rewritten.rows.get(key)
        return KeySize(
            key=key_text(key),
            value_bytes=value_bytes,
            old_revision_count=old_count,
            old_revision_bytes=old_bytes,
            version=rewritten[1] + 1 if rewritten else None,
        )
