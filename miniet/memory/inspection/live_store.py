"""Describes the index, backend and leases of a running member."""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

from miniet.backend import Backend
from miniet.backend.extents import Extents
from miniet.backend.record_size import record_size
from miniet.common.keys import key_text
from miniet.common.schema import KEY_BUCKET
from miniet.common.steps import Steps, step_items
from miniet.engine import Engine
from miniet.lease import Lessor
from miniet.memory.inspection.holders import Amount, Holdings
from miniet.memory.inspection.keyspace import (
    Pair,
    key_history,
    lease_text,
    pair_of,
    read_pair,
)
from miniet.memory.inspection.model import KeyHistory, Lease, Record
from miniet.memory.inspection.selection import Selection
from miniet.mvcc import KeyIndex, packed
from miniet.mvcc.revision import TOMBSTONE_MARK

SAMPLED_FROM = 20_000
"""With more selected records than this, their size is estimated from a sample."""

_LOOKUP_ITEMS: Final = 4
"""Cost of finding one record in the backend's file, counted toward `step_items()`, the
limit on uninterrupted work."""


class _Sample:
    """Counts backend records, and keeps a sample of their keys to estimate their size.

    The sample holds every n-th key. Whenever it gets too large, n doubles.
    """

    def __init__(self, amount: Amount) -> None:
        self._amount = amount
        self._stride = 1
        self._keys: list[bytes] = []

    def add(self, backend_keys: list[bytes]) -> None:
        self._keys += backend_keys[-self._amount.count % self._stride :: self._stride]
        self._amount.count += len(backend_keys)
        while len(self._keys) > SAMPLED_FROM:
            del self._keys[1::2]
            self._stride *= 2

    def measure_steps(self, backend: Backend) -> Steps[None]:
        """Extrapolate the total size of all counted records from the sample."""
        keys, total = self._keys, 0
        batch = max(1, step_items() // _LOOKUP_ITEMS)
        for first in range(0, len(keys), batch):
            extents = backend.extents(KEY_BUCKET)
            part = keys[first : first + batch]
            total += sum(record_size(backend, extents, key) for key in part)
            yield _LOOKUP_ITEMS * len(part)
        self._amount.size_bytes = total * self._amount.count // (len(keys) or 1)
        self._amount.is_estimate = self._stride > 1


class StoreScan:
    """Finds the selected keys in the index, the backend and the lessor."""

    def __init__(self, engine: Engine, backend: Backend, selection: Selection) -> None:
        self._store = engine.store
        self._lessor = engine.lessor
        self._backend = backend
        self._selection = selection
        self._newest: list[bytes] = []  # backend keys, the newest first
        self._lease_ids: set[int] = set()
        self._next_leases: list[tuple[float, int]] = []  # (expiry time, lease ID)

    def count_steps(self, held: Holdings) -> Steps[None]:
        """Add the number and size of the selected keys' items to `held`.

        Call this only when inspecting one key or prefix.
        """
        live, old = _Sample(held.live), _Sample(held.old)
        has_attached = self._lessor.statistics().attached_key_count > 0
        for batch in self._store.index.scan(*self._selection.range):
            held.index_keys.count += len(batch)
            held.index_keys.size_bytes += sum([len(each.key) for each in batch])
            if has_attached:
                self._count_attached(batch, held.attached)
            # Copy the revisions now: the index may change at the first yield.
            current = [_current_key(each) for each in batch if each.revisions]
            history = chain.from_iterable(
                [_old(each) for each in batch if each.has_history]
            )
            self._take(live, current)
            yield len(batch)
            while part := list(islice(history, step_items())):
                self._take(old, part)
                yield len(part)
        yield from live.measure_steps(self._backend)
        yield from old.measure_steps(self._backend)

    def _take(self, sample: _Sample, backend_keys: list[bytes]) -> None:
        sample.add(backend_keys)
        both = sorted(self._newest + backend_keys, reverse=True)
        self._newest = both[: self._selection.limit]

    def _count_attached(self, batch: list[KeyIndex], attached: Amount) -> None:
        lessor = self._lessor
        for each in batch:
            if lease := lessor.lookup(lessor.lease_of(each.key)):
                attached.add(len(each.key))
                if lease.id not in self._lease_ids:
                    self._lease_ids.add(lease.id)
                    self._next_leases.append((lease.expiry_s, lease.id))
        self._next_leases = sorted(self._next_leases)[: self._selection.limit]

    @property
    def lease_count(self) -> int:
        """The number of leases that selected keys are attached to."""
        return len(self._lease_ids)

    def records_and_keys(self) -> tuple[tuple[Record, ...], tuple[KeyHistory, ...]]:
        """Return the newest records and the key histories to list.

        The histories are those of the records' keys. If these are fewer than the
        selection's limit, the first selected keys in sort order fill the list.
        """
        index, selection = self._store.index, self._selection
        newest = self._newest
        if selection.key is None:
            newest = self._backend.batch_tx.last_keys(KEY_BUCKET, selection.limit)
        extents = self._backend.extents(KEY_BUCKET)
        records = []
        shown: dict[bytes, KeyIndex] = {}
        for backend_key in reversed(newest):
            pair, is_committed = self._read(extents, backend_key)
            # Skip a record without a key. Either it was just compacted, or it is the
            # empty record of a snapshot restore with --bump-revision.
            if not pair.key:
                continue
            entry = index.entry(pair.key)
            is_live = entry is not None and _current_key(entry) == backend_key
            records.append(
                pair.record(backend_key, is_live=is_live, is_committed=is_committed)
            )
            if entry is not None:
                shown[pair.key] = entry
        for entry in index.walk(*selection.range):
            if len(shown) == selection.limit:
                break
            shown[entry.key] = entry
        keys = (_history(shown[key], selection.nested_limit) for key in sorted(shown))
        return tuple(records), tuple(keys)

    def _read(self, extents: Extents, backend_key: bytes) -> tuple[Pair, bool]:
        """Return the record at `backend_key`, and whether it is committed."""
        if extent := extents.find(backend_key):
            return read_pair(extents.read, *extent), True
        record = self._backend.batch_tx.peek(KEY_BUCKET, backend_key)
        return pair_of(record or b""), False

    def leases(self) -> tuple[Lease, ...]:
        """Describe the next leases to expire."""
        lessor, limit = self._lessor, self._selection.limit
        if self._selection.key is None:
            ids = lessor.next_ids(limit)
        else:
            ids = [lease_id for _, lease_id in self._next_leases]
        return tuple(_lease(lessor, each, self._selection.nested_limit) for each in ids)


def _current_key(entry: KeyIndex) -> bytes:
    return bytes(entry.revisions[packed.LAST_KEY])


def _old(entry: KeyIndex) -> Iterator[bytes]:
    """Return the backend keys of all revisions but the current value, newest first."""
    closed = [each.revisions for each in entry.closed or ()]
    keys = _backend_keys(bytes(entry.revisions), closed)
    return islice(keys, 1, None) if entry.revisions else keys


def _backend_keys(
    newest: packed.Revisions, closed: list[packed.Revisions]
) -> Iterator[bytes]:
    yield from packed.keys_backwards(newest)
    for revisions in reversed(closed):
        mark = TOMBSTONE_MARK
        for key in packed.keys_backwards(revisions):
            yield key + mark
            mark = b""


def _history(entry: KeyIndex, limit: int) -> KeyHistory:
    closed = [each.revisions for each in (entry.closed or [])[-limit:]]
    newest = list(islice(_backend_keys(entry.revisions, closed), limit))
    return key_history(entry.key, newest[::-1], entry.revision_count)


def _lease(lessor: Lessor, lease_id: int, key_limit: int) -> Lease:
    lease = lessor.lookup(lease_id)
    return Lease(
        id=lease_text(lease_id),
        ttl_s=lease.ttl_s if lease else 0,
        expires_in_s=lessor.expires_in_s(lease_id),
        is_revoked=lease is None,
        key_count=lease.key_count if lease else 0,
        keys=tuple(map(key_text, lease.some_keys(key_limit))) if lease else (),
    )
