"""The sentences on what the store holds: the backend, rising live keys and history."""

from miniet.trace.causes import NOTICED_BYTES
from miniet.trace.key_rows import largest
from miniet.trace.key_table import HISTORY, LIVE, LIVE_KEYS
from miniet.trace.marks import COMPACTION, NOSPACE
from miniet.trace.result import Result
from miniet.trace.samples import FILE
from miniet.units import counted, duration, rough_size, size

_FREE_KEYS = "To free a key, delete it or let its lease expire, and then compact."
_NAMES_MAX = 3
_RECORD_BYTES = 50
"""About what the backend needs for a revision, besides its key and value."""


def backend(result: Result) -> str:
    """Describe the file's growth, if it is noticeable."""
    rise_bytes, grown = result.rises[FILE], result.count_growth
    text = f"The backend grew by {size(rise_bytes)}."
    if result.event_count(NOSPACE):
        text = f"{text[:-1]} and raised the NOSPACE alarm."
        if rise_bytes < result.start.sizes.counts.backend_size_bytes:
            text += " Most of the file is older than the trace."
        text += " Puts fail until space is freed and the alarm is disarmed."
    elif rise_bytes < NOTICED_BYTES:
        return ""
    file_bytes = max(grown("backend_size_bytes"), 0)
    in_use_bytes = max(grown("backend_in_use_bytes"), 0)
    if 4 * (rise_bytes - file_bytes) > rise_bytes:
        text += f" Defragmentation then removed {size(rise_bytes - file_bytes)}."
    if 4 * (free_bytes := file_bytes - in_use_bytes) > rise_bytes:
        text += (
            f" At the end, {size(free_bytes)} is free pages: later writes reuse them, "
            "and defragmentation removes them."
        )
    is_large = file_bytes >= min(NOTICED_BYTES, rise_bytes) > 0
    if is_large and 2 * _live_share(result) * in_use_bytes > file_bytes:
        names = _listed(largest(_column(result, LIVE)))
        text += f" What remains of that growth is mostly live data, in {names}."
        if not result.usage.key_count.is_rising:  # that sentence has the remedy
            text += f" {_FREE_KEYS}"
    return text


def rising_keys(result: Result) -> str:
    """Name the rows whose live keys were rising; a leak and a bulk load look alike."""
    keys = result.usage.key_count
    if not keys.is_rising:
        return ""
    names = _listed([label for label, row in result.key_rows.items() if row.is_rising])
    text = f"The number of live keys was still rising late in the load, in {names}."
    idle_s = result.samples.all[-1].time_s - keys.last_write_s
    if idle_s > max(keys.writing_s, 1):
        text += f" No write followed in the last {duration(idle_s)}."
    text += f" In all, {counted(keys.final, 'new key')} remained"
    if (leased := result.count_growth("attached_key_count")) > 0:
        text += f", and {counted(leased, 'key')} gained a lease"
    return f"{text}. {_FREE_KEYS}"


def history(result: Result) -> str:
    """Describe the old revisions that remained."""
    revisions, count = _old_revisions(result), result.event_count(COMPACTION)
    sizes = _column(result, HISTORY)
    size_bytes = sum(sizes.values())
    # The tombstones that a compaction keeps at its own revision are no sign of growth.
    if not revisions or (count and not size_bytes):
        return ""
    text = f"{counted(revisions, 'old revision')} remained "
    text += f"after {counted(count, 'compaction')}" if count else "without compaction"
    if size_bytes:
        # The table lacks the deleted values of older keys, which may be the largest.
        bound = "at least" if result.start.sizes.counts.key_count else "about"
        text += f", with {bound} {rough_size(size_bytes)}"
        if size_bytes >= NOTICED_BYTES // 4 and len(sizes) > 1:
            text += f", mostly in {_listed(largest(sizes))}"
    return f"{text}. Compaction frees history; defragmentation then shrinks the file."


def _old_revisions(result: Result) -> int:
    grown = result.count_growth
    return max(grown("index_revision_count") - grown("key_count"), 0)


def _live_share(result: Result) -> float:
    """Return the share of live data in what the writes have added to the store."""
    live, history, keys = (
        sum(_column(result, column).values()) for column in (LIVE, HISTORY, LIVE_KEYS)
    )
    live += _RECORD_BYTES * keys - result.usage.stored.older_bytes
    history += _RECORD_BYTES * _old_revisions(result)
    return live / (live + history or 1)


def _column(result: Result, column: int) -> dict[str, int]:
    return {label: row.amounts[column] for label, row in result.key_rows.items()}


def _listed(labels: list[str]) -> str:
    names = ["other keys" if label == "other" else label for label in labels]
    if len(names) > _NAMES_MAX:
        names[_NAMES_MAX - 1 :] = [f"{len(names) - _NAMES_MAX + 1} more rows"]
    *others, last = names or ["various keys"]
    return f"{', '.join(others)} and {last}" if others else last
