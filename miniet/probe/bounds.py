"""Bounds on the counts of a real etcd that cannot be read from outside its process.

Each bound holds for any load that is consistent with the metrics. The result is a
`Capture.bounds`; a size of at least 1 keeps the model from treating it as unknown.
"""

from miniet.memory.etcd_sizes import GENERATION_BYTES, RECORD_BYTES, REVISION_BYTES
from miniet.memory.go_sizes import GROWTH_MAX, ROUNDING_MAX
from miniet.probe.traffic import DELETE_TOTAL, Traffic

type Bounds = dict[str, tuple[int, int]]

COMPACTED_TOTAL = "etcd_debugging_mvcc_db_compaction_keys_total"
_UNBOUNDED = 1 << 50


def index_bounds(traffic: Traffic) -> Bounds:
    """Bound the keyIndex: at least its size after a restart, at most all it has held.

    A compaction does not free the arrays of a key that stays in the index. So they can
    have room for each revision in the backend, and each one compacted since startup.
    """
    counts = traffic.counts
    keys, compacted = counts.key_count, traffic.total(COMPACTED_TOTAL)
    stored_bytes = counts.backend_in_use_bytes or counts.backend_size_bytes
    kept_min = max(keys, counts.current_revision - max(counts.compact_revision, 1))
    keys_max = stored_bytes // RECORD_BYTES  # with the deleted keys
    changes, key_bytes = keys_max + compacted, stored_bytes - keys * RECORD_BYTES
    deletes = changes // 2
    # After a restart, the puts since startup do not cover the keys that it loaded.
    if traffic.has_all_history and not traffic.total(*DELETE_TOTAL):
        keys_max, changes, deletes = keys, counts.put_total, 0
        key_bytes = min(key_bytes, counts.put_bytes_total or key_bytes)
    least = REVISION_BYTES * kept_min + GENERATION_BYTES * keys
    grown = REVISION_BYTES * changes + GENERATION_BYTES * deletes
    most = round(GROWTH_MAX * grown) + GENERATION_BYTES * keys_max
    return {
        "index_key_count": (keys, max(keys, keys_max)),
        "index_key_bytes": (keys, max(keys, round(ROUNDING_MAX * key_bytes))),
        "index_array_bytes": (max(least, 1), max(least, most, 1)),
    }


def unread_log_bounds(traffic: Traffic, is_whole: bool) -> Bounds:
    """Bound a raft log whose WAL cannot be read.

    Args:
        is_whole: whether the log is known to hold every entry since startup.
    """
    counts = traffic.counts
    # No metric has the size of the entries that startup read from the WAL.
    most = _UNBOUNDED
    if traffic.has_all_history and traffic.written_bytes:
        most = round(ROUNDING_MAX * traffic.written_bytes)
    least = counts.put_bytes_total if is_whole and traffic.has_all_history else 0
    return {
        "raft_entry_count": (0, counts.raft_last_index),
        "raft_data_bytes": (max(least, 1), most),
    }
