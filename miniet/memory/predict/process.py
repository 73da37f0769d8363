"""Estimate allocations between two moments, and a process's memory outside the heap.

churn      all bytes allocated, which decide whether garbage collections have run
dropped    memory that was live during the load and is now free
burst      memory that was live only briefly: range responses while they are built,
           large transactions, a defragmentation
"""

from dataclasses import replace

from miniet.memory.counts import Counts
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.live_heap import around, is_catching_up
from miniet.memory.predict.prediction import NOTHING, Band
from miniet.memory.predict.profiles import Profile
from miniet.releases import BATCH_OPERATIONS, WAL_SEGMENT_BYTES, LogPosition, Truncation


def churn(counts: Counts, before: Counts, *, is_restarted: bool) -> Band:
    """Estimate how many bytes were allocated between two moments.

    Args:
        is_restarted: whether the process restarted in between and replayed its WAL.
    """
    put_bytes = max(0, counts.put_bytes_total - before.put_bytes_total)
    read_bytes = max(0, counts.backend_read_bytes - before.backend_read_bytes)
    operations = max(
        counts.put_total - before.put_total,
        counts.raft_last_index - before.raft_last_index,
        counts.index_revision_count - before.index_revision_count,
        0,
    )
    watchers = abs(counts.watcher_count - before.watcher_count)
    connections = abs(counts.connection_count - before.connection_count)
    likely = (
        fitted.PUT_COPIES * put_bytes
        + fitted.READ_COPIES * read_bytes
        + fitted.CALL_BYTES * operations
        + fitted.WATCH_CALL_BYTES * watchers
        + fitted.CONNECT_BYTES * connections
        + fitted.CALL_BYTES * abs(counts.stream_count - before.stream_count)
        + fitted.READ_COPIES * counts.raft_payload_bytes * is_restarted
    )
    return Band(round(likely / 2), round(likely), round(2 * likely))


def dropped(counts: Counts, before: Counts, rule: Truncation) -> Band:
    """Estimate the memory that was live during the load and is now free.

    This is the memory of entries that were truncated from the raft log, and temporary
    memory for creating watchers.
    """
    watchers = max(0, counts.watcher_count - before.watcher_count)
    total = watchers * fitted.NEW_WATCHER_BYTES
    count = counts.raft_entry_count
    if before.raft_first_index < counts.raft_first_index and count:
        mean = counts.raft_payload_bytes / count
        # Derive from the counts how many catch-up entries the last truncation kept.
        kept = max(0, count - _since_truncation(counts, rule))
        longest = replace(rule, catchup_entries=kept).longest
        new = counts.raft_last_index - before.raft_last_index
        added = min(new, max(0, longest - before.raft_entry_count))
        most = max(
            before.raft_payload_bytes + added * mean,
            min(before.raft_entry_count + new, longest) * mean,
        )
        total += max(0, round(most) - counts.raft_payload_bytes)
    return Band(0, total, round(1.2 * total))


def settled_bytes(counts: Counts, before: Counts, rule: Truncation, work: Band) -> int:
    """Estimate the bytes allocated after the old raft log entries were truncated.

    The old entries are those that the log held at `before`. Most releases drop them all
    together, at a snapshot. A release with in-memory snapshots truncates often and
    drops them gradually. There, they count as truncated once the last of them is gone.

    Args:
        work: all bytes allocated between `before` and `counts` (see `churn`).
    """
    new = counts.raft_last_index - before.raft_last_index
    if new <= 0 or counts.raft_first_index <= before.raft_first_index:
        return work.likely
    if rule.memory_snapshot_count:
        after = counts.raft_first_index - before.raft_last_index
    else:
        after = _since_truncation(counts, rule)
    return round(work.likely * min(1.0, max(0, after) / new))


def burst(
    counts: Counts, before: Counts, profile: Profile, *, is_restarted: bool
) -> Band:
    """Estimate the memory that was live only briefly between `before` and `counts`."""
    return (
        _ranges(counts, before, profile)
        + _catch_up(counts, before)
        + _transaction(counts, before, profile)
        + (_replay(counts) if is_restarted else _defragmentation(counts, before))
    )


def defragmentation_copies(counts: Counts) -> Band:
    """Estimate the heap used by the defragmentation that wrote the current file.

    Defragmentation copies 10,000 key-value pairs per batch. The pages of a batch stay
    in memory until the batch is committed.
    """
    share = min(1.0, BATCH_OPERATIONS / max(1, counts.index_revision_count))
    batch = round(counts.backend_opened_bytes * share)
    return Band(batch, 2 * batch, 3 * batch)


def stacks(counts: Counts, profile: Profile) -> Band:
    """Predict the stacks of all goroutines."""
    is_new = profile.release.returns_write_buffers
    total = (
        fitted.STACK_BYTES
        + counts.connection_count * fitted.CONNECTION_STACK_BYTES[is_new]
        + counts.stream_count * fitted.STREAM_STACK_BYTES[is_new]
    )
    return Band(round(0.8 * total), total, round(1.3 * total))


def outside_heap(
    counts: Counts, heap: Band, profile: Profile, *, peer_count: int
) -> Band:
    """Predict the resident memory outside the heap: Go's runtime and the executable.

    Buffers that were never written to count as heap but are not resident, so they are
    subtracted here.
    """
    release = profile.release
    low, likely, high = fitted.RUNTIME_BYTES
    untouched = fitted.UNTOUCHED_BYTES + peer_count * fitted.PEER_BYTES
    untouched += (
        counts.connection_count
        * fitted.UNTOUCHED_CONNECTION_BYTES[release.returns_write_buffers]
    )
    share, program = fitted.RUNTIME_SHARE, release.program_bytes
    return Band(
        round(share * heap.low + low + program - untouched),
        round(share * heap.likely + likely + program - untouched / 2),
        round(share * heap.high + high + program),
    )


def heap_in_use(live: Band, heap: Band) -> Band:
    """Predict the size of the spans in use, which hold live objects and garbage."""
    low, likely, high = fitted.SPAN_SHARE
    quiet = round(likely * live.likely + fitted.SPAN_BYTES)
    return Band(
        round(low * live.low),
        max(quiet, round((quiet + heap.likely) / 2)),
        max(round(high * live.high) + fitted.SPAN_BYTES, heap.high),
    )


def _since_truncation(counts: Counts, rule: Truncation) -> int:
    """Return the number of entries since the last snapshot, on disk or in memory.

    The counts show only snapshots on disk, so the last in-memory snapshot is derived
    from `rule`.
    """
    on_disk, last = counts.raft_snapshot_index, counts.raft_last_index
    if not rule.memory_snapshot_count:
        return last - on_disk
    now = rule.advance(LogPosition(on_disk, on_disk, on_disk), last)
    return last - now.snapshot_index


def _ranges(counts: Counts, before: Counts, profile: Profile) -> Band:
    """Estimate the memory of range responses that were built and sent.

    A response takes twice its size, for the decoded values and their encoding. The
    estimate starts from the peak size of concurrent responses. Two things widen it:

    - If that peak has not risen since `before`, the newer reads may have used anything
      from zero up to the peak.
    - A keys-only request can load values without sending them. The high estimate
      assumes that all values read were in memory at the same time.
    """
    most = counts.response_in_flight_bytes_max
    gone = max(0, 2 * most - counts.response_in_flight_bytes)
    read = max(0, counts.backend_read_bytes - before.backend_read_bytes)
    unseen = read if profile.release.reads_values_for_keys else 0
    if most > before.response_in_flight_bytes_max:
        return Band(gone, gone, max(gone, unseen))
    return Band(0, min(gone, read), max(unseen, min(gone, 2 * read)))


def _catch_up(counts: Counts, before: Counts) -> Band:
    """Estimate the memory of history that was decoded for slow watchers.

    To send a slow watcher its next 1,000 events, etcd decodes all the history that the
    watcher has not received.
    """
    if not (is_catching_up(counts) or is_catching_up(before)):
        return NOTHING
    return around(1.2 * counts.backend_in_use_bytes, 0.5)


def _transaction(counts: Counts, before: Counts, profile: Profile) -> Band:
    """Estimate the memory of the changes that a large transaction accumulates.

    A large transaction is detected by its backend commit: a commit with more operations
    than the batch limit must have been a single transaction.
    """
    count = counts.backend_last_commit_count
    if count <= BATCH_OPERATIONS or count == before.backend_last_commit_count:
        return NOTHING
    release = profile.release
    change = 2 * release.key_value_bytes + release.event_bytes
    return around(count * change, 0.5)


def _defragmentation(counts: Counts, before: Counts) -> Band:
    """Estimate the memory of a defragmentation, if the counts show a new file."""
    if before.backend_opened_bytes in (0, counts.backend_opened_bytes):
        return NOTHING
    return defragmentation_copies(counts)


def _replay(counts: Counts) -> Band:
    """Estimate the memory of WAL entries that startup reads and then discards.

    These entries precede the last snapshot, but are in the same WAL segment.
    """
    if not counts.raft_snapshot_index:
        return NOTHING
    return Band(0, WAL_SEGMENT_BYTES // 2, WAL_SEGMENT_BYTES)
