"""`Lessor`: grants, renews and revokes leases, and finds those that expired."""

from collections.abc import Callable, Iterator
from heapq import heappop, heappush
from itertools import islice
from math import ceil
from operator import attrgetter
from typing import Final

from miniet.clock import Clock
from miniet.common.dict_like import DictLike
from miniet.common.steps import Sorter, Steps, Work, drain, finish
from miniet.common.units import listed
from miniet.errors import InvariantError
from miniet.lease.errors import (
    LeaseExistsError,
    LeaseExpiredError,
    LeaseNotFoundError,
    LeaseTtlTooLargeError,
    NotPrimaryError,
)
from miniet.lease.lease import LEASE_TTL_S_MAX, Lease
from miniet.lease.lease_queue import LeaseExpiredNotifier
from miniet.lease.ports import LeaseStore, RangeDeleter
from miniet.lease.promotion import REVOKE_RATE, first_expiries
from miniet.lease.statistics import LeaseStatistics

CHECKPOINT_BATCH: Final = 1000
"""Leases per checkpoint proposal."""


class _NoStore:
    """A `LeaseStore` that keeps nothing."""

    def save(self, lease_id: int, ttl_s: int, remaining_ttl_s: int) -> None:
        pass

    def delete(self, lease_id: int) -> None:
        pass

    def load(self) -> Iterator[tuple[int, int, int]]:
        return iter(())


class Lessor(DictLike[int, Lease]):
    """All leases of one member, with the keys attached to them.

    Call `grant`, `revoke`, `checkpoint`, `attach` and `detach` only while applying the
    log, because they must change the leases on every member. Leases can expire only on
    the primary: `promote` makes this lessor primary, `demote` ends that.

    It reads like a dict from lease id to `Lease`, in the order of the grants.

    Args:
        clock: only its monotonic time is used.
        store: keeps granted leases across restarts; read only by `restore`. None:
            leases are kept in memory only.
        min_ttl_s: shorter TTLs are raised to this one.
        checkpoint_interval_s: time between two checkpoints of a lease; a lease with
            less time left gets none.
        checkpoints: whether to schedule checkpoints.
        persist_checkpoints: whether to write checkpoints to the store.
        expired_retry_interval_s: time after which `take_expired` returns a lease again
            if it is not revoked.
    Source: etcd v3.4.9 lease/lessor.go; checkpoints as in v3.4.20 and later.
    """

    def __init__(
        self,
        clock: Clock,
        store: LeaseStore | None = None,
        *,
        min_ttl_s: int = 2,
        checkpoint_interval_s: float = 300.0,
        checkpoints: bool = False,
        persist_checkpoints: bool = False,
        expired_retry_interval_s: float = 7.0,
    ) -> None:
        self._now_s: Callable[[], float] = clock.monotonic_s
        self._store: LeaseStore = _NoStore() if store is None else store
        self._min_ttl_s = min_ttl_s
        self._checkpoint_interval_s = checkpoint_interval_s
        self._checkpoints = checkpoints
        self._persist_checkpoints = persist_checkpoints
        self._expired_retry_interval_s = expired_retry_interval_s

        self.range_deleter: RangeDeleter | None = None
        """The store that deletes the keys; set it before the first `revoke`."""

        self._granted_total = 0
        self.revoked_total = 0
        self._renewed_total = 0
        self.expired_total = 0
        self._is_primary = False
        # Incremented by `demote`, so that a `*_steps` method can detect a demotion.
        self._demotions_total = 0
        # Whether the steps of a promotion or demotion are unfinished.
        self._is_changing_role = False
        self._clear()

    def _clear(self) -> None:
        self._leases: dict[int, Lease] = {}
        self._holder_of_key: dict[bytes, Lease] = {}
        # Invariant: on the primary, each lease has one heap element. Its time is the
        # lease's expiry, or a later retry time if the lease awaits revocation. On other
        # members, a lease has an expiry only until `stop_timers_steps` removes its
        # element.
        self._notifier = LeaseExpiredNotifier()
        # A heapq of (time, lease id). Empty if this is not the primary.
        self._checkpoint_heap: list[tuple[float, int]] = []
        self._keyed_lease_count = 0
        self._attached_key_bytes = 0
        # The peak sizes of `_leases` and `_holder_of_key`.
        self._lease_count_max = 0
        self._attached_key_count_max = 0

    def restore(self) -> None:
        """Forget all leases, then load the leases from the store.

        No lease expires before `promote`. The key store attaches the keys later, in its
        own `restore`.
        """
        finish(self.restore_steps())

    def restore_steps(self) -> Steps[None]:
        """Run `restore` in steps."""
        leases, holders = self._leases, self._holder_of_key
        self.reset()
        while holders:  # freeing everything in one step would take too long
            holders.popitem()
            yield 1
        while leases:
            leases.popitem()
            yield 1
        for lease_id, ttl_s, remaining_ttl_s in self._store.load():
            lease = Lease(lease_id, max(ttl_s, self._min_ttl_s), remaining_ttl_s)
            self._leases[lease.id] = lease
            self._lease_count_max = len(self._leases)
            yield 1

    def reset(self) -> None:
        """Drop all leases and keys from memory, not from the store, and demote."""
        self.demote()
        self._clear()

    # ---- applied from the log, on every member

    def grant(self, lease_id: int, ttl_s: int) -> Lease:
        """Add a lease and write it to the store.

        Args:
            lease_id: int64, not 0; may be negative.
            ttl_s: whole seconds; a TTL below `min_ttl_s`, even a negative one, is
                raised to that minimum.
        Returns:
            The lease with the granted TTL. Do not change it.
        Raises:
            LeaseNotFoundError: the id is 0.
            LeaseTtlTooLargeError: `ttl_s` is above `LEASE_TTL_S_MAX`.
            LeaseExistsError: the id is in use.
        Cost: O(log leases).
        """
        if lease_id == 0:
            raise LeaseNotFoundError(lease_id)
        if ttl_s > LEASE_TTL_S_MAX:
            raise LeaseTtlTooLargeError(ttl_s)
        if lease_id in self._leases:
            raise LeaseExistsError(lease_id)
        # As in etcd's `lessor.leaseMap`, every lease is in memory, so that a keep-alive
        # needs no write to the backend.
        lease = Lease(lease_id, max(ttl_s, self._min_ttl_s))  # until the lease ends
        self._store.save(lease.id, lease.ttl_s, 0)
        self._leases[lease.id] = lease  # a dict's table; deletes do not shrink it
        self._lease_count_max = max(self._lease_count_max, len(self._leases))
        self._granted_total += 1
        if self._is_primary:
            now_s = self._now_s()
            self._refresh(lease, now_s)
            self._schedule_checkpoint(lease, now_s)
        return lease

    def revoke(self, lease_id: int) -> None:
        """Delete the keys of a lease, then the lease itself, also from the store.

        `range_deleter` deletes all keys in one call, in byte order, so they have the
        same main revision. The lease's element in the expiry heap stays until it
        reaches the top.

        Raises:
            LeaseNotFoundError: the lease does not exist; nothing was deleted.
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError(lease_id)
        if keys := lease.sorted_keys():
            if self.range_deleter is None:
                raise InvariantError(
                    "a lease was revoked before the lessor's range deleter was set"
                )
            self.range_deleter.delete_keys(keys)
            # Deleting a key also detached it. Detach the remaining keys, which did not
            # exist in the key store.
            for key in lease.sorted_keys():
                self.detach(lease_id, key)
        del self._leases[lease_id]
        self._store.delete(lease_id)
        self.revoked_total += 1
        if self._is_primary and lease.has_expired(self._now_s()):
            self.expired_total += 1

    def checkpoint(self, lease_id: int, remaining_ttl_s: int) -> None:
        """Record the remaining TTL of a lease; 0 = the whole TTL.

        Does nothing if the lease does not exist.
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        lease.remaining_ttl_s = remaining_ttl_s
        if self._persist_checkpoints:
            self._store.save(lease.id, lease.ttl_s, remaining_ttl_s)
        if self._is_primary:
            self._schedule_checkpoint(lease, self._now_s())

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attach `key` to a lease; detach it from any other lease first.

        Raises:
            LeaseNotFoundError: the lease does not exist; the key stays with its old
                lease.
        Memory: one copy of the key, shared by both maps. Cost: O(1).
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError(lease_id)
        holder = self._holder_of_key.get(key)
        if holder is lease:
            return
        if holder is not None:
            self.detach(holder.id, key)
        kept = bytes(memoryview(key))  # a leased key, until it leaves its lease
        if not lease.key_count:
            self._keyed_lease_count += 1
        lease.add_key(kept)
        self._holder_of_key[kept] = lease  # a dict's table; deletes do not shrink it
        self._attached_key_bytes += len(kept)
        if len(self._holder_of_key) > self._attached_key_count_max:
            self._attached_key_count_max = len(self._holder_of_key)

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detach `key` from the lease; do nothing if it is not attached to it."""
        lease = self._holder_of_key.get(key)
        if lease is None or lease.id != lease_id:
            return
        del self._holder_of_key[key]
        lease.discard_key(key)
        self._attached_key_bytes -= len(key)
        if not lease.key_count:
            self._keyed_lease_count -= 1

    # ---- queries

    def __len__(self) -> int:
        return len(self._leases)

    def keys(self) -> list[int]:
        return list(self._leases)

    def __contains__(self, lease_id: int) -> bool:
        return lease_id in self._leases

    def __getitem__(self, lease_id: int) -> Lease:
        return self._leases[lease_id]

    @property
    def heap(self) -> LeaseExpiredNotifier:
        """The expiry heap, which may still have revoked leases; do not change it."""
        return self._notifier

    def lease_of(self, key: bytes) -> int:
        """Return the lease that holds `key`, 0 for none."""
        lease = self._holder_of_key.get(key)
        return 0 if lease is None else lease.id

    def lookup(self, lease_id: int) -> Lease | None:
        """Return a lease, even if it has expired; do not change it."""
        return self._leases.get(lease_id)

    def leases(self) -> list[Lease]:
        """Return all leases: by expiry on the primary, otherwise in grant order."""
        return finish(self.leases_steps())

    def leases_steps(self) -> Steps[list[Lease]]:
        """Run `leases` in steps, for the leases that exist at the first step."""
        return self._sorted_steps(attrgetter("expiry_s"))

    def _sorted_steps(self, key: Callable[[Lease], float]) -> Steps[list[Lease]]:
        sorter = Sorter(key)
        for batch in drain(list(self._leases.values())):
            sorter.add(batch)
            yield len(batch)
        return (yield from sorter.merge_steps())

    def next_ids(self, limit: int) -> list[int]:
        """Return the first ids in the expiry heap, which may include revoked leases.

        Only the primary has a heap; other members return the first leases granted.
        """
        if self._is_primary:
            return self._notifier.earliest(limit)
        return list(islice(self._leases, limit))

    def expires_in_s(self, lease_id: int) -> float | None:
        """Return the seconds until a lease expires; None if it is not in the heap."""
        time_s = self._notifier.time_of(lease_id)
        if time_s is None:
            return None
        lease = self._leases.get(lease_id)
        return (time_s if lease is None else lease.expiry_s) - self._now_s()

    def time_to_live(
        self, lease_id: int, keys: bool
    ) -> tuple[int, int, list[bytes]] | None:
        """Return the remaining and the granted TTL of a lease, or None if unknown.

        Args:
            keys: also return the attached keys, in byte order.
        Returns:
            (remaining, granted, keys): TTLs in whole seconds, rounded towards zero. The
            remaining TTL is 0 or less if the lease waits to be revoked.
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            return None
        remaining_s = lease.remaining_s(self._now_s())
        return remaining_s, lease.ttl_s, lease.sorted_keys() if keys else []

    # ---- time, on the primary

    @property
    def is_primary(self) -> bool:
        """Whether this is the primary, on which leases expire."""
        return self._is_primary

    def promote(self, extend_s: float) -> None:
        """Become primary; every lease restarts with its full TTL plus `extend_s`.

        Args:
            extend_s: one election timeout, for clients that could not renew while
                there was no leader.
        """
        finish(self.promote_steps(extend_s))

    def promote_steps(self, extend_s: float) -> Steps[None]:
        """Run `promote` in steps; apply no entries meanwhile. `demote` cancels it."""
        self.demote()
        demotions = self._demotions_total
        yield from self.stop_timers_steps()
        leases = yield from self._sorted_steps(attrgetter("full_ttl_s"))
        now_s = self._now_s()
        expiries = first_expiries(leases, now_s + extend_s)
        for lease in leases:
            if demotions != self._demotions_total:
                return
            self._is_changing_role = True
            lease.expiry_s = next(expiries)
            self._notifier.register_or_update(lease.id, lease.expiry_s)
            self._schedule_checkpoint(lease, now_s)
            yield 1
        if demotions == self._demotions_total:
            self._is_primary, self._is_changing_role = True, False

    def demote(self) -> None:
        """Stop being primary: leases no longer expire here and cannot be renewed.

        This only begins to empty the expiry heap. The caller must finish that soon, by
        running `stop_timers_steps` to completion.
        """
        self._is_primary, self._is_changing_role = False, True
        self._demotions_total += 1
        self._checkpoint_heap.clear()
        Work(self.stop_timers_steps()).step()

    def stop_timers_steps(self) -> Steps[None]:
        """Unless primary, empty the expiry heap and remove the leases' expiry times."""
        while self._notifier and not self._is_primary:
            lease = self._leases.get(self._notifier.unregister_last())
            if lease is not None:
                lease.stop()
            yield 1
        self._is_changing_role = False

    def needs_checkpoint_reset(self, lease_id: int) -> bool:
        """Return whether `checkpoint(lease_id, 0)` must be applied before `renew`.

        Without it, `renew` would grant only the TTL of the last checkpoint.
        """
        lease = self._leases.get(lease_id)
        return self._checkpoints and lease is not None and lease.remaining_ttl_s > 0

    def renew(self, lease_id: int) -> int:
        """Renew a lease for its full TTL from now on.

        Returns:
            The granted TTL in seconds.
        Raises:
            NotPrimaryError: this member is not the primary.
            LeaseNotFoundError: the lease does not exist.
            LeaseExpiredError: the lease has expired; wait until it is revoked, or until
                `demote`.
        Cost: O(log leases).
        """
        if not self._is_primary:
            raise NotPrimaryError
        lease = self._leases.get(lease_id)
        if lease is None:
            raise LeaseNotFoundError(lease_id)
        now_s = self._now_s()
        if lease.has_expired(now_s):
            raise LeaseExpiredError(lease_id)
        self._refresh(lease, now_s)
        self._renewed_total += 1
        return lease.ttl_s

    def take_expired(self, limit: int = REVOKE_RATE // 2) -> list[int]:
        """Return the leases to revoke now, earliest first; call this every 500 ms.

        A lease is returned again after each retry interval until it is revoked. This
        also drops heap elements of revoked leases when they are the earliest.

        Cost: O(log n) for each lease returned or element dropped.
        """
        return finish(self.take_expired_steps(limit))

    def take_expired_steps(self, limit: int = REVOKE_RATE // 2) -> Steps[list[int]]:
        """Run `take_expired` in steps, since it may drop many revoked leases."""
        now_s, demotions = self._now_s(), self._demotions_total
        retry_s = now_s + self._expired_retry_interval_s
        expired: list[int] = []
        while self._is_primary and len(expired) < limit:
            first = self._notifier.peek()
            if first is None:
                break
            lease_id, time_s = first
            if lease_id not in self._leases:
                self._notifier.unregister()
                yield 1
            elif time_s > now_s:
                break
            else:
                self._notifier.register_or_update(lease_id, retry_s)
                expired.append(lease_id)
        return expired if demotions == self._demotions_total else []

    def take_checkpoints(self, limit: int = CHECKPOINT_BATCH) -> list[tuple[int, int]]:
        """Return the checkpoints to propose now, as (lease id, remaining seconds).

        Call this every 500 ms, and immediately again if it returns `limit` items.

        A lease's next checkpoint is scheduled only when its previous checkpoint is
        applied. A lease that was renewed less than a second ago is skipped. As in etcd,
        a skipped lease therefore gets no more checkpoints until the next `promote`.
        """
        now_s = self._now_s()
        due: list[tuple[int, int]] = []
        heap = self._checkpoint_heap
        while self._is_primary and heap and len(due) < limit and heap[0][0] <= now_s:
            _, lease_id = heappop(heap)
            lease = self._leases.get(lease_id)
            if lease is None or lease.has_expired(now_s):
                continue
            remaining_s = ceil(lease.expiry_s - now_s)
            if remaining_s < lease.ttl_s:
                due.append((lease_id, remaining_s))
        return due

    def _refresh(self, lease: Lease, now_s: float) -> None:
        lease.refresh(now_s)
        self._notifier.register_or_update(lease.id, lease.expiry_s)

    def _schedule_checkpoint(self, lease: Lease, now_s: float) -> None:
        if self._checkpoints and lease.full_ttl_s > self._checkpoint_interval_s:
            due_s = now_s + self._checkpoint_interval_s
            heappush(self._checkpoint_heap, (due_s, lease.id))

    # ---- statistics

    @property
    def lease_count(self) -> int:
        """The number of leases."""
        return len(self._leases)

    @property
    def attached_key_bytes(self) -> int:
        """The total length of the keys that have a lease."""
        return self._attached_key_bytes

    def statistics(self) -> LeaseStatistics:
        """Return counts and totals. Cost: O(1)."""
        return LeaseStatistics(
            is_primary=self._is_primary,
            lease_count=len(self._leases),
            lease_count_max=self._lease_count_max,
            keyed_lease_count=self._keyed_lease_count,
            attached_key_count=len(self._holder_of_key),
            attached_key_count_max=self._attached_key_count_max,
            attached_key_bytes=self._attached_key_bytes,
            heap_element_count=len(self._notifier),
            checkpoint_element_count=len(self._checkpoint_heap),
            granted_total=self._granted_total,
            revoked_total=self.revoked_total,
            renewed_total=self._renewed_total,
            expired_total=self.expired_total,
        )

    def __repr__(self) -> str:
        primary = "primary " if self._is_primary else ""
        shown = []
        for lease_id in self.next_ids(3):
            left_s = self.expires_in_s(lease_id)
            when = "" if left_s is None else f" in {left_s:.0f} s"
            when = when if lease_id in self._leases else " revoked"
            shown.append(f"{lease_id:#x}{when}")
        total = max(len(self._leases), len(self._notifier))
        return (
            f"<Lessor {primary}keys={len(self._holder_of_key)}:"
            f" {listed(shown, total) or 'no leases'}>"
        )
