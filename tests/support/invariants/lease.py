"""Invariants of the lessor and its heap."""

from math import inf

from miniet.errors import InvariantError
from miniet.lease.lease import Lease
from miniet.lease.lease_queue import LeaseExpiredNotifier, LeaseQueue
from miniet.lease.lessor import Lessor
from tests.support.invariants.dispatch import check_invariants
from tests.support.invariants.messages import check_count, difference


@check_invariants.register
def _check_lease_queue(queue: LeaseQueue) -> None:
    for position, element in enumerate(queue._heap):
        if element.position != position:
            raise InvariantError(
                f"lease {element.lease_id:#x} is at position {position} of the heap, "
                f"but records position {element.position}"
            )
        parent = queue._heap[(position - 1) >> 1] if position else element
        if parent.time_s > element.time_s:
            raise InvariantError(
                f"the lease heap is out of order: lease {element.lease_id:#x} is due "
                f"at {element.time_s} s, before its parent {parent.lease_id:#x} at "
                f"{parent.time_s} s"
            )


@check_invariants.register
def _check_lease_expired_notifier(notifier: LeaseExpiredNotifier) -> None:
    check_invariants(notifier._queue)
    if len(notifier._elements) != len(notifier._queue):
        raise InvariantError(
            f"the lease map has {len(notifier._elements)} elements, but the expiry "
            f"heap has {len(notifier._queue)}"
        )
    for lease_id, element in notifier._elements.items():
        if element.lease_id != lease_id:
            raise InvariantError(
                f"lease {lease_id:#x} maps to the heap element of lease "
                f"{element.lease_id:#x}"
            )


@check_invariants.register
def _check_lessor(lessor: Lessor) -> None:
    """Verify all maps, heaps and counts; raise InvariantError if one is wrong."""
    check_invariants(lessor._notifier)
    held: dict[bytes, Lease] = {}
    for lease_id, lease in lessor._leases.items():
        if lease.id != lease_id or lease.ttl_s < lessor._min_ttl_s:
            raise InvariantError(
                f"{lease!r} is stored under ID {lease_id:#x}, but has another ID "
                f"or a TTL below the minimum of {lessor._min_ttl_s} s"
            )
        if lease._keys == set():
            raise InvariantError(
                f"{lease!r} has no keys, but its key set was not freed"
            )
        for key in lease.sorted_keys():
            if held.setdefault(key, lease) is not lease:
                raise InvariantError(
                    f"key {key!r} is attached to two leases: {held[key]!r} and "
                    f"{lease!r}"
                )
        _check_time(lessor, lease)
    if held != lessor._holder_of_key:
        mapped = [(key, lease.id) for key, lease in lessor._holder_of_key.items()]
        attached = [(key, lease.id) for key, lease in held.items()]
        raise InvariantError(
            "compared with the leases' key sets, the map from key to lease "
            + difference(mapped, attached)
        )
    keyed_count = len({lease.id for lease in held.values()})
    check_count("leases with keys", lessor._keyed_lease_count, keyed_count)
    check_count("bytes of leased keys", lessor._attached_key_bytes, sum(map(len, held)))
    if lessor._lease_count_max < len(lessor._leases):
        raise InvariantError(
            f"the peak lease count, {lessor._lease_count_max}, is below the current "
            f"count, {len(lessor._leases)}"
        )
    if lessor._attached_key_count_max < len(held):
        raise InvariantError(
            f"the peak count of leased keys, {lessor._attached_key_count_max}, is "
            f"below the current count, {len(held)}"
        )
    may_have_heaps = lessor._is_primary or lessor._is_changing_role
    if not may_have_heaps and (lessor._notifier or lessor._checkpoint_heap):
        raise InvariantError(
            "a non-primary lessor must have no timers, but has "
            f"{len(lessor._notifier)} for expiry and "
            f"{len(lessor._checkpoint_heap)} for checkpoints"
        )


def _check_time(lessor, lease: Lease) -> None:
    time_s = lessor._notifier.time_of(lease.id)
    if lessor._is_primary:
        if time_s is None or time_s < lease.expiry_s or lease.expiry_s == inf:
            raise InvariantError(
                f"{lease!r} expires at {lease.expiry_s} s, and its timer is at "
                f"{time_s}; a primary needs a finite expiry, and a timer not before it"
            )
    elif lease.expiry_s != inf and time_s is None:
        raise InvariantError(f"{lease!r} has an expiry time, but no heap element")
