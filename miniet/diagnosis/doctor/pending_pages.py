"""Pages that were freed, but that bbolt cannot reuse while a backup reads them.

A backup is one read transaction. Until it ends, etcd reports such pages as in use, so
they look like live data, and every write makes the file grow.
"""

from miniet.diagnosis.doctor.facts import Facts
from miniet.memory.predict.planned_member import pair_bytes

_FREE_SHARE_MAX = 0.02
"""If more than this share of the database is free pages, assume that no backup is
blocking page reuse. While a backup does, writes soon use up all free pages."""


def pending_bytes(facts: Facts) -> int:
    """Estimate the bytes in use that no revision needs; 0 without an open backup."""
    counts, keys = facts.counts, facts.evidence.keys
    in_use, revisions = counts.backend_in_use_bytes, counts.index_revision_count
    if not facts.open_backup_count or not revisions:
        return 0
    if in_use < (1 - _FREE_SHARE_MAX) * counts.backend_size_bytes:
        return 0
    if keys and keys.is_complete:
        mean = (keys.live_bytes + (keys.history_bytes or 0)) // revisions
    elif counts.put_total >= revisions:
        mean = facts.mean_put_bytes
    else:
        return 0  # some revisions predate startup, so no metric shows their size
    return max(0, round(in_use - revisions * pair_bytes(mean)))
