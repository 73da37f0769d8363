"""Invariants of a user's merged permissions."""

from itertools import pairwise

from miniet.auth.permissions import KeyRanges
from miniet.errors import InvariantError
from tests.support.invariants.dispatch import check_invariants


@check_invariants.register
def _check_key_ranges(ranges: KeyRanges) -> None:
    """Verify that the ranges are sorted and neither overlap nor touch."""
    for end, begin in zip(ranges._ends, ranges._begins[1:], strict=False):
        if end is None or end >= begin:
            raise InvariantError(
                f"{ranges!r}: the key ranges overlap: end {end!r} is not before "
                f"start {begin!r}"
            )
    for before, after in pairwise(ranges._begins):
        if before >= after:
            raise InvariantError(
                f"{ranges!r}: the key ranges are unsorted: {before!r} is not before "
                f"{after!r}"
            )
