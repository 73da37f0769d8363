"""The sentences on what the store holds: the backend, history and new keys."""

from collections.abc import Iterator

from miniet.memory.counts import Counts
from miniet.trace.causes import MOST_SHARE, NOTICED_BYTES
from miniet.trace.key_rows import key_rows, largest
from miniet.trace.key_table import HISTORY, LIVE, LIVE_KEYS, OTHER, labelled
from miniet.trace.marks import COMPACTION, NOSPACE
from miniet.trace.result import Result
from miniet.trace.samples import FILE
from miniet.units import KIB, counted, rough_size, size

_NAMES_MAX = 3
_RECORD_BYTES = 50
"""About what the backend needs for a revision, besides its key and value."""
_MENTIONED_SHARE = 0.25
"""The summary mentions free pages, defragmented pages and, after NOSPACE, the keys of
the history if they exceed this share of the backend's growth."""
_NAMED_HISTORY_BYTES = 512 * KIB
"""The keys of less history are not named, unless it helped to fill the quota."""


def paragraphs(result: Result) -> Iterator[tuple[int, str]]:
    """Yield each paragraph on the store, after the bytes of it that remain."""
    backend, history = _backend(result), _history(result)
    if backend and _fills_file(result, 1 - _live_share(result)):
        backend, history = f"{backend} {history}".strip(), ""
    if backend:
        yield _growth(result, "backend_size_bytes"), backend
    if history:
        yield _history_bytes(result), history
    if (count := result.kept_tombstone_count) and result.event_count(COMPACTION):
        yield _RECORD_BYTES * count, _kept_tombstones(count)


def new_keys(result: Result) -> str:
    """Give the number of new keys that remained, and the rows that have most."""
    shapes = sorted(result.key_shapes, key=lambda shape: -shape.net_count)
    if not shapes:
        return ""
    text = f"{counted(result.new_key_count, 'new key')} remained"
    if shapes[0].count == result.new_key_count:
        text += f", all in {_listed([shapes[0].label])}"
    else:
        parts = [
            f"{'~ ' * s.is_estimate}{s.count:,} in {_name(s.label)}{s.net_remark}"
            for s in shapes
        ]
        if len(parts) > _NAMES_MAX:
            rest = result.new_key_count - sum(s.count for s in shapes[:_NAMES_MAX])
            parts[_NAMES_MAX:] = [f"{rest:,} in further rows"]
        text += f", with {_joined(parts)}"
    return f"{text}. {older_keys_deleted(result)}".strip()


def older_keys_deleted(result: Result) -> str:
    """Count the older keys that are gone; new keys may only have replaced them."""
    count = result.new_key_count - result.usage.key_count.final
    if count <= 0:
        return ""
    text = f"{counted(count, 'older key was', 'older keys were')} deleted"
    # After a compaction, the table may have no row for these keys.
    rows = labelled(key_rows([result.usage.new_keys.older_deleted.amounts()]))
    counts = {label: row.amounts[0] for label, row in rows.items()}
    if sum(counts.values()) == count:  # a reset removes keys without naming them
        labels = largest(counts)
        share = "all" if len(labels) == len(rows) else "mostly"
        text += f", {share} in {_listed(labels)}"
    return f"{text}."


def _backend(result: Result) -> str:
    """Describe the file's growth, if it is noticeable."""
    rise_bytes, end = result.rises[FILE], result.end.sizes.counts
    text = f"The backend grew by {size(rise_bytes)}."
    if result.event_count(NOSPACE):
        text = f"{text[:-1]} and raised the NOSPACE alarm."
        if rise_bytes < result.start.sizes.counts.backend_size_bytes:
            text += " Most of the file is older than the trace."
        text += " Puts fail until space is freed and the alarm is disarmed."
    elif rise_bytes < NOTICED_BYTES:
        return ""
    removed_bytes = rise_bytes - result.count_growth("backend_size_bytes")
    if removed_bytes > _MENTIONED_SHARE * rise_bytes:
        text += f" Defragmentation then removed {size(removed_bytes)}."
    free_bytes = end.backend_size_bytes - end.backend_in_use_bytes
    if free_bytes > _MENTIONED_SHARE * rise_bytes > 0:
        text += (
            f" At the end, {size(free_bytes)} is free pages: later writes reuse them, "
            "and defragmentation removes them."
        )
    if _fills_file(result, _live_share(result)):
        names = _listed(largest(_column(result, LIVE)))
        text += f" What remains of that growth is mostly live data, in {names}."
        text += " Compaction does not free live data."
    return text


def _fills_file(result: Result, share: float) -> bool:
    """Return whether this share of the new data is most of a lasting growth."""
    file_bytes = _growth(result, "backend_size_bytes")
    is_large = file_bytes >= min(NOTICED_BYTES, result.rises[FILE]) > 0
    part_bytes = share * _growth(result, "backend_in_use_bytes")
    return is_large and part_bytes > MOST_SHARE * file_bytes


def _history(result: Result) -> str:
    """Describe the old revisions that remained, if the trace has added any."""
    start, end = result.start.sizes.counts, result.end.sizes.counts
    sizes, count = _column(result, HISTORY), result.event_count(COMPACTION)
    size_bytes, revisions = sum(sizes.values()), _old_revisions(end)
    has_added = size_bytes > 0 or _added_revisions(result) > 0
    if not has_added or revisions <= result.kept_tombstone_count:
        return ""
    text = f"{counted(revisions, 'old revision')} remained "
    text += f"after {counted(count, 'compaction')}" if count else "without compaction"
    has_older = _added_revisions(result) < revisions  # the table lacks their size
    if size_bytes:
        bound = "at least" if has_older else "about"
        text += f", with {bound} {rough_size(size_bytes)}"
        is_named = size_bytes >= _NAMED_HISTORY_BYTES and len(sizes) > 1
        is_large_part = size_bytes > _MENTIONED_SHARE * result.rises[FILE]
        if is_named or (is_large_part and result.event_count(NOSPACE)):
            text += f", mostly in {_listed(largest(sizes))}"
    if has_older:
        text += (
            f". The store began with {counted(_old_revisions(start), 'old revision')}"
        )
    return f"{text}. Compaction frees history; defragmentation then shrinks the file."


def _kept_tombstones(count: int) -> str:
    return (
        f"The last compaction kept {counted(count, 'tombstone')} in the keyIndex, "
        "because a watch from its revision must still see that delete. After any "
        f"write, the next compaction frees {'it' if count == 1 else 'them'}."
    )


def _old_revisions(counts: Counts) -> int:
    return counts.index_revision_count - counts.key_count


def _added_revisions(result: Result) -> int:
    """Return at least how many of the final old revisions arose during the trace."""
    start, end = result.start.sizes.counts, result.end.sizes.counts
    if end.compact_revision >= start.current_revision and result.event_count(
        COMPACTION
    ):
        return _old_revisions(end)  # the older history is gone
    return max(_old_revisions(end) - _old_revisions(start), 0)


def _history_bytes(result: Result) -> int:
    return _total(result, HISTORY) + _RECORD_BYTES * _added_revisions(result)


def _live_share(result: Result) -> float:
    """Return the share of live data in what the writes have added to the store."""
    live = _total(result, LIVE) + _RECORD_BYTES * _total(result, LIVE_KEYS)
    live = max(live - result.usage.stored.older_bytes, 0)
    return live / (live + _history_bytes(result) or 1)


def _growth(result: Result, count: str) -> int:
    return max(result.count_growth(count), 0)


def _column(result: Result, column: int) -> dict[str, int]:
    return {label: row.amounts[column] for label, row in result.key_rows.items()}


def _total(result: Result, column: int) -> int:
    return sum(_column(result, column).values())


def _name(label: str) -> str:
    return "other keys" if label == OTHER else label


def _listed(labels: list[str]) -> str:
    names = [*map(_name, labels)]
    if len(names) > _NAMES_MAX:
        names[_NAMES_MAX - 1 :] = [f"{len(names) - _NAMES_MAX + 1} more rows"]
    return _joined(names or ["various keys"])


def _joined(parts: list[str]) -> str:
    *others, last = parts
    return f"{', '.join(others)} and {last}" if others else last
