"""A small, readable reference model of etcd, against which servers are checked.

The model is a dictionary from each key to every change ever made to that key. It
discards nothing and has no index: it computes each response by scanning the changes. It
imports nothing from miniet's storage engine, so the two cannot share a bug.

    model = Model()
    model.put(Put(b"a", b"1"))                  # PutAnswer(revision=2, previous=None)
    model.range(Range(b"a")).pairs              # [Change(revision=2, ...)]
    model.compact(2)                            # from now on reads below 2 are refused

The model follows the rules of its `release`, by default etcd 3.4. It leaves two things
to the caller:

- Validation. The model skips the checks that a server makes before it reads its data,
  such as for an empty key or a txn that puts a key twice. See `validation.py`.
- Lease expiry. Call `expired` to list the expired leases, and `revoke` to remove each.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import groupby
from math import ceil
from typing import Any, cast

from miniet.releases import BASE_RELEASE, Release, release_of
from miniet.testing.api import (
    Answer,
    CancelWatcher,
    Change,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteAnswer,
    DeleteRange,
    Done,
    Grant,
    HashKV,
    OpenWatcher,
    Outcome,
    Put,
    PutAnswer,
    Range,
    RangeAnswer,
    Reason,
    Refused,
    Request,
    Revoke,
    SortOrder,
    SortTarget,
    Txn,
    TxnAnswer,
    Watch,
    WatchAnswer,
)


@dataclass
class Lease:
    """A granted lease.

    remaining_ttl_s: the TTL left at the last checkpoint; 0 means the full TTL.
    expiry_s: the value of `Model.now_s` at which the lease expires; None while the
        model is not the primary.
    """

    ttl_s: int
    remaining_ttl_s: int = 0
    expiry_s: float | None = None


LEASE_TTL_S_MAX = 9_000_000_000


def in_range(key: bytes, start: bytes, end: bytes) -> bool:
    """Return whether `key` is in the range [start, end).

    As in etcd, an empty `end` selects only the key `start`, and a single zero byte
    selects every key from `start` onward.
    """
    if not end:
        return key == start
    return key >= start and (end == b"\x00" or key < end)


@dataclass
class Model:
    """A reference model of one etcd server's keys, leases and watchers.

    You may read any field. Except for `now_s`, change fields only through the methods.

    histories: the changes of each key, oldest first. Keys never written are absent.
    compactions: the revision of each accepted compaction, in ascending order.
    leases: the leases that have been granted and not revoked, by ID.
    now_s: the current time in seconds. Increase it to advance the clock.
    is_primary: whether lease TTLs count down, as they do on etcd's leader.
    watchers: the open watchers, by ID.
    release: the etcd release whose rules apply, such as `"3.6"`; by default, 3.4.
    may_be_compacting: whether a server could still be deleting old revisions, because
        the last compaction that `apply` accepted did not set `physical`.
    """

    min_ttl_s: int = 2
    revision: int = 1
    histories: dict[bytes, list[Change]] = field(default_factory=dict)
    compactions: list[int] = field(default_factory=list)
    leases: dict[int, Lease] = field(default_factory=dict)
    now_s: float = 0.0
    is_primary: bool = False
    watchers: dict[int, Watch] = field(default_factory=dict)
    # `Any` lets callers pass a version string, which `__post_init__` converts.
    release: Release | Any = field(default=BASE_RELEASE, repr=False)
    may_be_compacting: bool = False

    def __post_init__(self) -> None:
        given = self.release
        if isinstance(given, str):
            self.release = release_of(given)
        elif not isinstance(given, Release):
            raise TypeError(f"release must be a version such as '3.6', not {given!r}")

    def copy(self) -> Model:
        """Return an independent copy."""
        return replace(
            self,
            histories={key: list(each) for key, each in self.histories.items()},
            compactions=list(self.compactions),
            leases={id: replace(lease) for id, lease in self.leases.items()},
            watchers=dict(self.watchers),
        )

    @property
    def compact_revision(self) -> int:
        """The oldest revision that can be read; -1 before the first compaction."""
        return self.compactions[-1] if self.compactions else -1

    # ---- stored data

    def pair(self, key: bytes, at: int) -> Change | None:
        """Return the key-value pair of `key` at revision `at`, or None if absent."""
        for change in reversed(self.histories.get(key, [])):
            if change.revision <= at:
                return None if change.is_deletion else change
        return None

    def pairs(
        self, at: int, key: bytes = b"\x00", end: bytes = b"\x00"
    ) -> list[Change]:
        """Return the key-value pairs in a range at revision `at`, in key order."""
        keys = self._keys_in(key, end)
        return [pair for k in keys if (pair := self.pair(k, at)) is not None]

    def changes(self) -> list[Change]:
        """Return all changes ever made, in order."""
        return self._changes_of(self.histories)

    def _keys_in(self, key: bytes, end: bytes) -> list[bytes]:
        if not end:
            return [key]
        return sorted(k for k in self.histories if in_range(k, key, end))

    def _changes_of(self, keys: Iterable[bytes]) -> list[Change]:
        every = [change for key in keys for change in self.histories.get(key, [])]
        return sorted(every, key=lambda c: (c.revision, c.sub))

    # ---- requests

    def range(self, request: Range) -> RangeAnswer:
        """Return the response to a range request that is not part of a txn."""
        at = request.revision if request.revision > 0 else self.revision
        self._check_readable(at)
        return self._range(request, self.revision)

    def put(self, request: Put) -> PutAnswer:
        """Apply a put. Outside a txn, etcd checks the lease before the key."""
        if request.lease:
            self._lease(request.lease)
        return cast(PutAnswer, self._alone(request))

    def delete_range(self, request: DeleteRange) -> DeleteAnswer:
        """Delete a key or a range of keys."""
        return cast(DeleteAnswer, self._alone(request))

    def _alone(self, request: Put | DeleteRange) -> Answer:
        [answer] = self.txn(Txn(success=(request,))).answers
        return answer

    def txn(self, request: Txn) -> TxnAnswer:
        """Evaluate the comparisons, then validate and apply the chosen operations.

        If this raises `Refused`, nothing has been written.
        """
        chosen = self._choose(request)
        steps = list(_flat(chosen))
        order = [*enumerate(steps)]
        if not self.release.checks_txn_in_order:
            order.sort(key=lambda each: isinstance(each[1], Range))
        for position, step in order:
            if isinstance(step, Put):
                self._check_put(step, steps[:position])
            # In a txn, a negative revision is checked as given, not treated as current.
            elif isinstance(step, Range) and step.revision != 0:
                self._check_readable(step.revision)
        begin, changes = self.revision, list[Change]()
        answer = self._run(chosen, changes)
        if changes:
            self.revision = begin + 1
        return replace(answer, revision=self.revision)

    def compact(self, revision: int) -> int:
        """Make revisions below `revision` unreadable; return the current revision."""
        if revision <= self.compact_revision:
            raise Refused(Reason.COMPACTED)
        if revision > self.revision:
            raise Refused(Reason.FUTURE_REVISION)
        self.compactions.append(revision)
        return self.revision

    def apply(self, request: Request) -> Outcome:
        """Apply a request of any type, and return its response.

        If the request is rejected, return the `Reason` instead of raising `Refused`.
        """
        try:
            match request:
                case Range():
                    return self.range(request)
                case Put():
                    return self.put(request)
                case DeleteRange():
                    return self.delete_range(request)
                case Txn():
                    return self.txn(request)
                case Compact():
                    revision = self.compact(request.revision)
                    self.may_be_compacting = not request.physical
                    return Done(revision)
                case Watch():
                    return self.watch(request)
                case HashKV() if request.revision > 0:
                    self._check_readable(request.revision)
                case Grant():
                    self.grant(request.lease_id, request.ttl_s)
                case Revoke():
                    self.revoke(request.lease_id)
                    return Done(self.revision)
                case OpenWatcher():
                    start = request.start_revision or self.revision + 1
                    self.watchers[request.watcher_id] = Watch(
                        request.key, request.range_end, start, prev_kv=request.prev_kv
                    )
                case CancelWatcher():
                    self.watchers.pop(request.watcher_id, None)
        except Refused as refused:
            return refused.reason
        return None

    # ---- txn: all comparisons and checks use the state from before the txn

    def _choose(self, txn: Txn) -> tuple[bool, list[Any]]:
        holds = all(self._holds(compare) for compare in txn.compare)
        operations = txn.success if holds else txn.failure
        return holds, [self._choose(o) if isinstance(o, Txn) else o for o in operations]

    def _holds(self, compare: Compare) -> bool:
        pairs = self.pairs(self.revision, compare.key, compare.range_end)
        if not pairs:
            # A missing key has version, revisions and lease 0, and fails every
            # comparison of its value.
            nothing = Change(0, 0, compare.key, b"")
            return compare.target != CompareTarget.VALUE and _matches(nothing, compare)
        return all(_matches(pair, compare) for pair in pairs)

    def _check_put(self, put: Put, earlier: list[Put | DeleteRange | Range]) -> None:
        lease = put.lease
        if lease and self.release.checks_lease_of_put_first:
            self._lease(lease)
        if put.ignore_value or put.ignore_lease:
            pair = self.pair(put.key, self.revision)
            if pair is None or any(
                in_range(put.key, each.key, each.range_end)
                for each in earlier
                if isinstance(each, DeleteRange)
            ):
                raise Refused(Reason.KEY_NOT_FOUND)
            lease = pair.lease if put.ignore_lease else lease
        if lease:
            self._lease(lease)

    def _check_readable(self, revision: int) -> None:
        if revision > self.revision:
            raise Refused(Reason.FUTURE_REVISION)
        if revision < self.compact_revision:
            raise Refused(Reason.COMPACTED)

    def _run(self, chosen: tuple[bool, list[Any]], changes: list[Change]) -> TxnAnswer:
        succeeded, operations = chosen
        answers: list[Answer] = []
        for operation in operations:
            if isinstance(operation, Put):
                answers.append(self._put(operation, changes))
            elif isinstance(operation, DeleteRange):
                answers.append(self._delete(operation, changes))
            elif isinstance(operation, Range):
                now = self.revision + 1 if changes else self.revision
                answers.append(self._range(operation, now))
            else:
                answers.append(self._run(operation, changes))
        return TxnAnswer(0, succeeded, answers)

    def _put(self, put: Put, changes: list[Change]) -> PutAnswer:
        main = self.revision + 1
        before = self.pair(put.key, main)
        keep = before if before is not None else Change(0, 0, put.key, b"")
        change = Change(
            revision=main,
            sub=len(changes),
            key=put.key,
            value=keep.value if put.ignore_value else put.value,
            create_revision=main if before is None else before.create_revision,
            version=keep.version + 1,
            lease=keep.lease if put.ignore_lease else put.lease,
        )
        self._write(change, changes)
        return PutAnswer(main, before if put.prev_kv else None)

    def _delete(self, delete: DeleteRange, changes: list[Change]) -> DeleteAnswer:
        main = self.revision + 1
        found = self.pairs(main, delete.key, delete.range_end)
        for pair in found:
            self._write(Change(main, len(changes), pair.key, None), changes)
        revision = main if changes else self.revision
        return DeleteAnswer(revision, len(found), found if delete.prev_kv else [])

    def _write(self, change: Change, changes: list[Change]) -> None:
        self.histories.setdefault(change.key, []).append(change)
        changes.append(change)

    def _range(self, query: Range, now: int) -> RangeAnswer:
        at = query.revision if query.revision > 0 else now
        pairs = self.pairs(at, query.key, query.range_end)
        count, limit = len(pairs), query.limit
        if query.count_only:
            return RangeAnswer(now, [], count, False)
        filters: list[tuple[int, Callable[[Change], bool]]] = [
            (query.min_mod_revision, lambda p: p.revision >= query.min_mod_revision),
            (query.max_mod_revision, lambda p: p.revision <= query.max_mod_revision),
            (
                query.min_create_revision,
                lambda p: p.create_revision >= query.min_create_revision,
            ),
            (
                query.max_create_revision,
                lambda p: p.create_revision <= query.max_create_revision,
            ),
        ]
        active = [passes for bound, passes in filters if bound]
        if limit > 0 and not query.sort_order and not active:
            pairs = pairs[: limit + 1]
        pairs = [pair for pair in pairs if all(passes(pair) for passes in active)]
        # etcd does not specify the order of ties. Here they stay in key order.
        sort_key = SORT_KEYS[query.sort_target]
        pairs.sort(key=sort_key, reverse=query.sort_order == SortOrder.DESCEND)
        groups = [
            [self._returned(pair, query) for pair in group]
            for _, group in groupby(pairs, sort_key)
        ]
        pairs = [pair for group in groups for pair in group]
        more = 0 < limit < len(pairs)
        ties = groups if len(groups) < len(pairs) else ()
        return RangeAnswer(now, pairs[:limit] if more else pairs, count, more, ties)

    def _returned(self, pair: Change, query: Range) -> Change:
        """Return the fields of a key-value pair that the response to `query` has."""
        if not query.keys_only:
            return pair
        if self.release.reads_values_for_keys or query.sort_target == SortTarget.VALUE:
            return replace(pair, value=b"")
        return replace(pair, value=b"", lease=0)

    # ---- watches

    def events(self, watch: Watch) -> list[Change]:
        """Return the changes that a watcher must have received so far, in order.

        Raise `Refused` if the start revision is compacted. A watcher that starts
        exactly at the compact revision may miss the deletions at that revision; see
        `may_be_missed`.
        """
        if self._start(watch) < self.compact_revision:
            raise Refused(Reason.COMPACTED)
        return self.wanted(watch)

    def watch(self, watch: Watch) -> WatchAnswer:
        """Return the events that a new watcher receives, up to the current revision.

        If the start revision is compacted, the response cancels the watcher instead.
        """
        if self._start(watch) < self.compact_revision:
            return WatchAnswer([], self.compact_revision)
        events = []
        for change in self.wanted(watch):
            is_known = change.version != 1 and change.revision > self.compact_revision
            previous = self.pair(change.key, change.revision - 1)
            events.append((change, previous if watch.prev_kv and is_known else None))
        return WatchAnswer(events)

    def wanted(self, watch: Watch) -> list[Change]:
        """Return every change that matches a watch, including compacted changes."""
        return [
            change
            for change in self._changes_of(self._keys_in(watch.key, watch.range_end))
            if change.revision >= self._start(watch)
            and not (watch.no_delete if change.is_deletion else watch.no_put)
        ]

    def _start(self, watch: Watch) -> int:
        return watch.start_revision or self.revision + 1

    def may_be_missed(self, change: Change) -> bool:
        """Return whether `change` is a deletion at the exact revision of a compaction.

        The compaction may drop such a deletion, so that a watcher never receives it.
        """
        return change.is_deletion and change.revision in self.compactions

    # ---- leases

    def keys_of(self, lease_id: int) -> list[bytes]:
        """Return the keys that are currently attached to a lease."""
        return [
            pair.key for pair in self.pairs(self.revision) if pair.lease == lease_id
        ]

    def grant(self, lease_id: int, ttl_s: int) -> int:
        """Create a lease, and return its granted TTL, which is at least `min_ttl_s`."""
        if lease_id == 0:
            raise Refused(Reason.LEASE_NOT_FOUND)
        if ttl_s > LEASE_TTL_S_MAX:
            raise Refused(Reason.LEASE_TTL_TOO_LARGE)
        if lease_id in self.leases:
            raise Refused(Reason.LEASE_EXISTS)
        lease = self.leases[lease_id] = Lease(max(ttl_s, self.min_ttl_s))
        if self.is_primary:
            self._refresh(lease, 0.0)
        return lease.ttl_s

    def revoke(self, lease_id: int) -> list[bytes]:
        """Remove a lease, delete its keys in one revision, and return those keys."""
        self._lease(lease_id)
        keys = self.keys_of(lease_id)
        self.txn(Txn(success=tuple(DeleteRange(key) for key in keys)))
        del self.leases[lease_id]
        return keys

    def renew(self, lease_id: int) -> int:
        """Restart a lease's countdown, and return its granted TTL.

        The countdown starts from the remaining TTL at the lease's last checkpoint, or
        from the full TTL if there is no checkpoint.
        """
        if not self.is_primary:
            raise Refused(Reason.NOT_PRIMARY)
        lease = self._lease(lease_id)
        if self._is_over(lease):
            raise Refused(Reason.LEASE_EXPIRED)
        self._refresh(lease, 0.0)
        return lease.ttl_s

    def checkpoint(self, lease_id: int, remaining_ttl_s: int) -> None:
        """Record a lease's remaining TTL for later countdowns; 0 means the full TTL."""
        if lease_id in self.leases:
            self.leases[lease_id].remaining_ttl_s = remaining_ttl_s

    def promote(self, extend_s: float) -> None:
        """Become the primary, and restart each lease's countdown, adding `extend_s`."""
        self.is_primary = True
        for lease in self.leases.values():
            self._refresh(lease, extend_s)

    def demote(self) -> None:
        """Stop all lease countdowns, as a loss of leadership or a restart does."""
        self.is_primary = False
        for lease in self.leases.values():
            lease.expiry_s = None

    def expired(self) -> set[int]:
        """Return the IDs of the leases that have expired but are not yet revoked."""
        return {i for i, lease in self.leases.items() if self._is_over(lease)}

    def remaining_s(self, lease_id: int) -> float:
        """Return the seconds until a lease expires; negative if it is overdue."""
        expiry_s = self._lease(lease_id).expiry_s
        assert expiry_s is not None, "no time runs"
        return expiry_s - self.now_s

    def checkpoint_rest_s(self, lease_id: int) -> int | None:
        """Return the remaining TTL that a checkpoint would record now, rounded up.

        Return None if the lease needs no checkpoint, because it has expired or still
        has its full TTL.
        """
        rest_s = ceil(self.remaining_s(lease_id))
        return rest_s if 0 < rest_s < self.leases[lease_id].ttl_s else None

    def _lease(self, lease_id: int) -> Lease:
        if lease_id not in self.leases:
            raise Refused(Reason.LEASE_NOT_FOUND)
        return self.leases[lease_id]

    def _is_over(self, lease: Lease) -> bool:
        return lease.expiry_s is not None and lease.expiry_s <= self.now_s

    def _refresh(self, lease: Lease, extend_s: float) -> None:
        lease.expiry_s = self.now_s + (lease.remaining_ttl_s or lease.ttl_s) + extend_s


SORT_KEYS: dict[int, Callable[[Change], Any]] = {
    SortTarget.KEY: lambda pair: pair.key,
    SortTarget.VERSION: lambda pair: pair.version,
    SortTarget.CREATE: lambda pair: pair.create_revision,
    SortTarget.MOD: lambda pair: pair.revision,
    SortTarget.VALUE: lambda pair: pair.value,
}

COMPARED: dict[int, Callable[[Change], Any]] = {
    CompareTarget.VERSION: lambda pair: pair.version,
    CompareTarget.CREATE: lambda pair: pair.create_revision,
    CompareTarget.MOD: lambda pair: pair.revision,
    CompareTarget.VALUE: lambda pair: pair.value,
    CompareTarget.LEASE: lambda pair: pair.lease,
}

_HOLDS: dict[int, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: lambda actual, operand: actual == operand,
    CompareResult.GREATER: lambda actual, operand: actual > operand,
    CompareResult.LESS: lambda actual, operand: actual < operand,
    CompareResult.NOT_EQUAL: lambda actual, operand: actual != operand,
}


def _matches(pair: Change, compare: Compare) -> bool:
    return _HOLDS[compare.result](COMPARED[compare.target](pair), compare.operand)


def _flat(chosen: tuple[bool, list[Any]]) -> Iterator[Put | DeleteRange | Range]:
    """Yield the chosen operations in execution order, flattening nested txns."""
    for operation in chosen[1]:
        if isinstance(operation, tuple):
            yield from _flat(operation)
        else:
            yield operation
