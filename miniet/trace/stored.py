"""`StoredPuts`: split the backend's growth into current values and old revisions.

It keeps a priority sample of the puts, in which a larger put is likelier. At the end,
the keyIndex shows what became of each. Up to 256 puts, the sample has them all.
"""

from heapq import heappush, heappushpop
from random import Random

from miniet.inspection.live_store import record_size
from miniet.mvcc.revision import revision_key
from miniet.schema import KEY_BUCKET
from miniet.server.member.bootstrap import BuiltMember
from miniet.trace.etcd_growth import RECORD_BYTES
from miniet.trace.key_tally import KeyTally

_SAMPLED_PUTS = 256


class StoredPuts:
    """Follows the puts of one member."""

    def __init__(self, member: BuiltMember) -> None:
        self._store, self._backend = member.engine.store, member.backend
        self._start_revision, self._random = self._store.current_revision, Random(0)
        # A heap of (priority, revision, size, key). Its first is only the threshold.
        self._sample = [(0.0, 0, 0, bytearray())]
        self._unconfirmed: list[tuple[float, int, int, bytearray]] = []

    def add(self, key: bytes, size_bytes: int) -> None:
        """Note a put of the request that is about to be applied."""
        size_bytes += RECORD_BYTES
        priority = size_bytes / (1 - self._random.random())
        if priority > self._sample[0][0]:
            revision = self._store.current_revision + 1
            self._unconfirmed.append((priority, revision, size_bytes, bytearray(key)))

    def confirm(self) -> None:
        """Keep the puts of the last request, if it has created a revision."""
        while self._unconfirmed:
            if (put := self._unconfirmed.pop())[1] <= self._store.current_revision:
                push = heappushpop if len(self._sample) > _SAMPLED_PUTS else heappush
                push(self._sample, put)

    def split(self) -> tuple[KeyTally, KeyTally]:
        """Return the bytes added to the backend, by key: (live data, history)."""
        self.confirm()
        live, history, index = KeyTally(), KeyTally(), self._store.index
        for _, revision, size_bytes, name in self._sample[1:]:
            key, weight = bytes(name), max(size_bytes, self._sample[0][0])
            found = index.get(key, revision)
            if found is None or found[0] != revision:
                continue  # compacted, or in the branch that its txn did not take
            if found != index.get(key, self._store.current_revision):
                old_share = 1.0
            elif old := index.get(key, self._start_revision):
                # This put is live, but a value from before the trace became history.
                extents, at = self._backend.extents(KEY_BUCKET), revision_key(*old[:2])
                old_bytes = RECORD_BYTES + record_size(self._backend, extents, at)
                old_share = min(old_bytes / size_bytes, 1.0)
            elif found[2] > self._start_revision:
                old_share = 0.0
            else:
                continue  # it has replaced a value that was compacted since
            history.add(key, round(weight * old_share))
            live.add(key, round(weight * (1 - old_share)))
        return live, history
