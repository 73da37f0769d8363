"""The summary of a trace: what frees its memory, and how much etcd would grow.

A component's growth is attributed to a cause only if that cause accounts for at least
half of it. The component that grew most gets a sentence even without such a cause.
"""

from collections.abc import Iterator

from miniet.common.units import KIB, MIB, counted, rough_size, size
from miniet.memory.components import Component
from miniet.memory.etcd_sizes import RECORD_BYTES
from miniet.trace.data.etcd_growth import OPEN_STREAMS, Burst, buffer_bytes, peak_growth
from miniet.trace.data.key_table import NEW_KEYS, KeyRow
from miniet.trace.data.marks import COMPACTION, DEFRAGMENTATION, NOSPACE, TRUNCATION
from miniet.trace.data.result import Result
from miniet.trace.data.samples import FILE, IN_USE, MAPPED
from miniet.trace.keys.key_rows import KEYS_MIN, NOTICED_BYTES
from miniet.trace.output.causes import Causes, main_writers, mostly_from, with_and

_SMALL_BYTES = 10 * MIB
_STORE_SHARE, _STORE_BYTES_MIN = 0.25, 64 * KIB
"""The summary mentions a part of the backend if it has at least this fraction of the
backend's growth, and at least this size."""
_TOMBSTONES_MIN = 100
_MANY_KEYS = 1000
"""This many new keys get a sentence, even if they are small and share no prefix."""
_LEADS = {
    "ranges": Causes.ranges,
    "watch events": Causes.events,
    "old events": Causes.history,
    OPEN_STREAMS: Causes.open_calls,
}
_FREED_WHEN = {
    Component.MVCC: "keys are deleted or overwritten, and then compacted",
    Component.WATCH: "clients read their events and cancel watchers, or disconnect",
    Component.ENGINE: "requests end and auth tokens expire; cached permissions stay "
    "until a user or role changes",
    Component.SERVER: "requests end, and clients read their responses and watch "
    "events, or disconnect",
}
_DELETED_KEY_BYTES, _WAITER_BYTES = KIB, 64 * KIB
"""etcd's rough memory per deleted key (`_DELETED_KEY_BYTES`), and per waiting lock or
election call (`_WAITER_BYTES`), in releases 3.4 to 3.7. The estimate of etcd's growth
omits both costs. These sizes only decide whether the summary warns about the omission.
"""


def summarize(result: Result) -> list[str]:
    """Return the summary's paragraphs, largest cause first.

    After a NOSPACE alarm, the paragraphs on the store come first.
    """
    estimate, costliest = _estimate(result)
    heap, store = [*_heap(result, costliest)], _ranked_store(result)
    if result.event_count(NOSPACE):
        return [_nospace(result), *_by_size(store), *_by_size(heap), estimate]
    return [*_by_size(heap + store), estimate]


def _by_size(paragraphs: list[tuple[int, str]]) -> list[str]:
    # Remove duplicates. One cause can explain the growth of two components, because
    # events move from a watcher to its connection.
    return [*dict.fromkeys(text for _, text in sorted(paragraphs, reverse=True))]


def _heap(result: Result, costliest: str) -> Iterator[tuple[int, str]]:
    """Yield (bytes, text) for the causes of large growth, and other notable causes."""
    causes, rises = Causes(result), result.rises
    found = causes.all()
    largest = max(Component, key=lambda component: rises[component.label])
    remaining_bytes = result.by_component.get(Component.MVCC, 0)
    for component in Component:
        row = component.label
        if rises[row] < NOTICED_BYTES:
            continue
        cause = max(found, key=lambda cause: cause.rows.get(row, 0))
        if 2 * cause.rows.get(row, 0) >= rises[row]:
            yield rises[row], cause.text
        elif component is Component.RAFT:
            yield rises[row], causes.raft_log()
        elif component is Component.MVCC and 2 * remaining_bytes >= rises[row]:
            continue  # `_store` reports the keys and revisions that remained
        elif component is largest:
            grown = f'The row "{row}" grew by up to {causes.amount(row)}.'
            when = _FREED_WHEN.get(component, "requests end")
            yield rises[row], f"{grown} Such memory is freed when {when}."
    lead = _LEADS[costliest](causes) if costliest in _LEADS else None
    for cause in found:
        if cause.is_notable or cause == lead:
            yield max(cause.rows.values()), cause.text


def _ranked_store(result: Result) -> list[tuple[int, str]]:
    """Return (bytes for ranking, text) for each paragraph about the store.

    The summary sorts all its paragraphs by size. The sizes from `_store` count only
    payload, while the sizes of heap components include overhead. To make them
    comparable, scale up the store's sizes by one factor, which brings the largest
    toward the backend's growth.
    """
    parts, growth = [*_store(result)], result.backend_growth()
    grown_bytes = max(growth[FILE] or 0, growth[IN_USE] or 0, 1)
    main_bytes = max([_STORE_SHARE * grown_bytes, *(n for n, _ in parts)])
    factor = max(grown_bytes / main_bytes, 1)
    return [(round(factor * n), text) for n, text in parts]


def _store(result: Result) -> Iterator[tuple[int, str]]:
    """Yield (bytes, text) for each large part of the store."""
    stored, end = result.usage.stored, result.end.sizes.counts
    share_bytes = _STORE_SHARE * result.rises[FILE]
    least_bytes = min(max(share_bytes, _STORE_BYTES_MIN), NOTICED_BYTES)

    rows = [row for row in result.key_rows if row.new_count]
    live_bytes = sum(n for _, n in stored.live) - stored.older_bytes
    new_bytes = min(live_bytes, sum(row.new_bytes for row in rows))
    key_growth = result.usage.key_count.final
    if rows and (new_bytes >= least_bytes or key_growth >= KEYS_MIN):
        size_bytes = new_bytes + RECORD_BYTES * max(key_growth, 0)
        # If the new keys are small in total and have stopped increasing, rank their
        # paragraph last, so that it does not open the summary.
        is_notable = size_bytes >= _STORE_BYTES_MIN or any(r.late_count for r in rows)
        fills_quota = result.event_count(NOSPACE) and new_bytes >= least_bytes
        is_large = new_bytes >= NOTICED_BYTES or key_growth >= _MANY_KEYS or fills_quota
        if text := _new_keys(rows, new_bytes if is_large else 0):
            yield size_bytes if is_notable else 0, text

    (before, revisions), kept = result.old_revisions(), result.kept_tombstone_count
    history_bytes = sum(n for _, n in stored.history)
    history_bytes += RECORD_BYTES * max(revisions - before - kept, 0)
    compactions = result.event_count(COMPACTION)
    # After a NOSPACE alarm, mention the history even if the trace added little. Old
    # revisions from before the trace have an unknown size, and may be what fills the
    # quota.
    is_suspect = result.event_count(NOSPACE) and before and revisions
    if history_bytes >= least_bytes or is_suspect:
        yield history_bytes, _history(result)

    freed_key_count = result.highest["keys"] - end.index_key_count
    if compactions and kept >= max(freed_key_count, _TOMBSTONES_MIN):
        yield RECORD_BYTES * kept, _kept_tombstones(kept)

    free_bytes = end.backend_size_bytes - end.backend_in_use_bytes
    has_grown = result.rises[FILE] >= NOTICED_BYTES or result.event_count(NOSPACE)
    if has_grown and free_bytes >= max(share_bytes, _STORE_BYTES_MIN):
        remedy = "later writes reuse them, and defragmentation removes them"
        yield free_bytes, f"The backend has {size(free_bytes)} of free pages: {remedy}."


def _notable(rows: list[KeyRow]) -> list[KeyRow]:
    """Return the keys and prefixes that the sentence on new keys should name.

    Only rows that are large or still growing qualify. Up to three are chosen: the two
    that grew most in the second half of their lifetime, and the largest one.
    """

    def size_of(row: KeyRow, count: int) -> float:
        return count * (row.new_bytes / row.new_count + RECORD_BYTES)

    def net_bytes(row: KeyRow) -> float:
        return size_of(row, row.new_count - row.deleted_count)

    rows = [row for row in rows if row.is_named and row.new_count >= KEYS_MIN]
    rows = [row for row in rows if row.late_count or row.new_bytes >= _STORE_BYTES_MIN]
    rows.sort(key=lambda r: (size_of(r, r.late_count), net_bytes(r)), reverse=True)
    largest = max(rows, key=net_bytes, default=None)
    return [row for place, row in enumerate(rows) if place < 2 or row is largest]


def _new_keys(rows: list[KeyRow], large_bytes: int) -> str:
    """Return the sentence on how many new keys remained, and under which prefixes.

    Args:
        large_bytes: the size of the new keys, or 0 if it is too small to matter. If no
            prefix stands out, the sentence gives this size, or is empty without one.
    """
    text = f"{counted(sum(row.new_count for row in rows), 'new key')} remained"
    parts = [f"{row.figures[NEW_KEYS]} in {row.label}" for row in _notable(rows)]
    if not parts:
        return f"{text}, with about {rough_size(large_bytes)}." if large_bytes else ""
    if len(rows) == 1 and not rows[0].deleted_count:
        return f"{text}, all in {rows[0].label}."
    return f"{text}, including {with_and([p.replace('+', '', 1) for p in parts])}."


def _history(result: Result) -> str:
    """Return the paragraph on the old revisions: their size, keys and number."""
    stored, (before, revisions) = result.usage.stored, result.old_revisions()
    compactions = result.event_count(COMPACTION)
    after = f"after {counted(compactions, 'compaction')}"
    text = (
        f"{counted(revisions, 'old revision')} remained "
        f"{after if compactions else 'without compaction'}. "
        "Compact, then defragment."
    )
    if not (size_bytes := sum(n for _, n in stored.history)):
        return text
    # The size is known only for the values that were replaced during the trace.
    subject = "New history" if before else "History"
    amount = size(size_bytes)
    if stored.is_history_estimate:
        amount = f"about {rough_size(size_bytes)}"
    writers = main_writers(stored.history, size_bytes)
    return f"{subject} takes {amount}{mostly_from(writers)}. {text}"


def _kept_tombstones(count: int) -> str:
    return (
        f"The last compaction kept {count:,} tombstones, which a watch from its "
        "revision must still see. After any write, the next compaction frees them."
    )


def _nospace(result: Result) -> str:
    text = "After NOSPACE, puts fail until space is freed and the alarm is disarmed."
    start, end = result.start.sizes.counts, result.end.sizes.counts
    if result.rises[FILE] < start.backend_size_bytes:
        text += " Most of the backend is older than the trace."
    stored = result.usage.stored
    live_bytes = start.backend_in_use_bytes + sum(n for _, n in stored.live)
    free_bytes = end.backend_size_bytes - end.backend_in_use_bytes
    # Mention deleting keys only if live data is a large part. Otherwise, compaction and
    # defragmentation free enough space.
    if 2 * live_bytes >= free_bytes + sum(n for _, n in stored.history):
        text += " A key takes space until it is deleted and compacted."
    return text


def _estimate(result: Result) -> tuple[str, str]:
    """Return the sentence on etcd's estimated growth, and that growth's main cause."""
    if not (result.had_clients or result.count_growth("raft_last_index")):
        return "No client connected, so there is no load to estimate for etcd.", ""
    usage, release = result.usage, result.end.sizes.profile
    grown_bytes, kind = peak_growth(
        release,
        result.start.sizes.counts,
        {*usage.records.values()},
        {
            "ranges": usage.reads,
            "watch events": usage.events,
            "old events": usage.replay,
            DEFRAGMENTATION: usage.defragmentation or Burst(),
        },
        result.rises.get(MAPPED, 0),
        result.level_rise("LeaseKeepAlive") + result.level_rise("Health.Watch"),
    )
    grown_bytes += buffer_bytes(usage.put_bytes, usage.put_squares)
    subject = f"etcd {release} would grow by"
    if result.log_bytes_max and result.event_count(TRUNCATION):
        subject = f"With a raft log as short as this one, {subject}"
    if omitted := " and ".join(_left_out(result, max(grown_bytes // 2, _SMALL_BYTES))):
        text = f"{subject} at least {rough_size(grown_bytes)}."
        return f"{text} This estimate leaves out {omitted}.", kind
    if grown_bytes < _SMALL_BYTES:
        return f"{subject} about {rough_size(_SMALL_BYTES)} or less (estimate).", ""
    reason = f", mostly for {kind}" if kind else ""
    return f"{subject} about {rough_size(grown_bytes)}{reason} (estimated peak).", kind


def _left_out(result: Result, least_bytes: int) -> Iterator[str]:
    """Yield work that the estimate omits, if it may cost etcd `least_bytes` or more."""
    deleted_count = result.usage.deleted_count_max
    if deleted_count * _DELETED_KEY_BYTES >= least_bytes:
        yield f"the deletion of {deleted_count:,} keys by one request or lease"
    if result.usage.unread_history_bytes_max >= least_bytes:
        yield "the old events that a watcher stopped reading"
    waiter_count = result.level_rise("Lock") + result.level_rise("Campaign")
    if waiter_count * _WAITER_BYTES >= least_bytes:
        yield f"{waiter_count:,} calls that waited for a lock or an election"
