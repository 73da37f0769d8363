"""Invariants of the lessor and its heap."""

from math import inf

from miniet.errors import InvariantError
from miniet.lease.lease import Lease
from miniet.lease.lease_queue import LeaseExpiredNotifier, LeaseQueue
from miniet.lease.lessor import Lessor
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_lease_queue(queue: LeaseQueue) -> None:
    for position, element in enumerate(queue._heap):
        if element.position != position:
            raise InvariantError(
                f"the lease heap element at position {position} records position "
                f"{element.position}"
            )
        parent = queue._heap[(position - 1) >> 1] if position else element
        if parent.time_s > element.time_s:
            raise InvariantError(
                "the lease heap is out of order: the element at position "
                f"{position} expires before its parent"
            )


@check_invariants.register
def _check_lease_expired_notifier(notifier: LeaseExpiredNotifier) -> None:
    check_invariants(notifier._queue)
    if len(notifier._elements) != len(notifier._queue):
        raise InvariantError(
            f"the lease map has {len(notifier._elements)} elements, but the expiry "
            f"heap has {len(notifier)}"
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
                "or a TTL below the minimum"
            )
        if lease._keys == set():
            raise InvariantError(
                f"{lease!r} has no keys, but its key set was not freed"
            )
        for key in lease.sorted_keys():
            if held.setdefault(key, lease) is not lease:
                raise InvariantError(f"key {key!r} is attached to two leases")
        _check_time(lessor, lease)
    if held != lessor._holder_of_key:
        raise InvariantError("the key-to-lease map does not match the leases' key sets")
    if lessor._keyed_lease_count != len({lease.id for lease in held.values()}):
        raise InvariantError(
            f"the count of leases with keys is wrong: {lessor._keyed_lease_count}"
        )
    if lessor._attached_key_bytes != sum(map(len, held)):
        raise InvariantError(
            "the total size of keys attached to leases is wrong: "
            f"{lessor._attached_key_bytes} bytes"
        )
    if lessor._lease_count_max < len(lessor._leases):
        raise InvariantError(
            f"the peak lease count {lessor._lease_count_max} is below the current count"
        )
    if lessor._attached_key_count_max < len(held):
        raise InvariantError(
            f"the peak count of leased keys, {lessor._attached_key_count_max}, is "
            "below the current count"
        )
    may_have_heaps = lessor._is_primary or lessor._is_changing_role
    if not may_have_heaps and (lessor._notifier or lessor._checkpoint_heap):
        raise InvariantError(
            "the expiry or checkpoint heap is not empty on a non-primary lessor"
        )


def _check_time(lessor, lease: Lease) -> None:
    time_s = lessor._notifier.time_of(lease.id)
    if lessor._is_primary:
        if time_s is None or time_s < lease.expiry_s or lease.expiry_s == inf:
            raise InvariantError(
                f"{lease!r} has an invalid time in the expiry heap: {time_s}"
            )
    elif lease.expiry_s != inf and time_s is None:
        raise InvariantError(f"{lease!r} has an expiry time, but no heap element")
