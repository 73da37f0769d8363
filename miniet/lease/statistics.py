"""`LeaseStatistics`: counts of a lessor."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LeaseStatistics:
    """State and totals of a `Lessor`. The totals count from the lessor's creation."""

    is_primary: bool
    """Whether this member is the primary, on which leases expire."""
    lease_count: int
    """Number of leases, including expired leases that are not yet revoked."""
    lease_count_max: int
    """Peak number of leases since startup or the last reset."""
    keyed_lease_count: int
    """Leases with at least one key attached."""
    attached_key_count: int
    """Keys attached to a lease."""
    attached_key_count_max: int
    """Peak number of attached keys since startup or the last reset. It matters because
    Go's maps stay at their peak size."""
    attached_key_bytes: int
    """Sum of the lengths of the attached keys; each key is kept once."""
    heap_element_count: int
    """Elements in the expiry heap: one per lease, plus those of revoked leases that are
    not yet removed. 0 if this member is not the primary."""
    checkpoint_element_count: int
    """Scheduled checkpoints; a lease may have several. 0 if this is not the primary."""
    granted_total: int
    """Leases granted."""
    revoked_total: int
    """Leases revoked, for any reason."""
    renewed_total: int
    """Successful renewals."""
    expired_total: int
    """Leases revoked after they expired on this member; included in `revoked_total`."""
