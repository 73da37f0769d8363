"""Notes that only a trace's HTML page has: further counts, and the methods used."""

from collections.abc import Iterator

from miniet.common.units import counted, signed_size, size
from miniet.trace.data.result import Result
from miniet.trace.data.samples import HEAP, HEAP_ROWS
from miniet.trace.output.table import is_near_zero


def count_notes(result: Result) -> Iterator[str]:
    """Yield sentences with the counts that no table shows."""
    most = dict(result.highest)
    # The gauge of requests omits reads whose responses are waiting to be sent, so also
    # consider the peak number of concurrent reads.
    most["requests"] = max(most["requests"], result.usage.reads.reads.total())
    nouns = "connection", "watcher", "lease", "request", "key", "revision"
    yield f"At most: {', '.join(counted(most[f'{n}s'], n) for n in nouns)} at once."
    start, end = result.start.sizes.counts, result.end.sizes.counts
    before, after = result.old_revisions()
    if start.index_key_count:
        yield (
            f"The store began with {counted(start.key_count, 'key')} and "
            f"{counted(before, 'old revision')}. `Live` and `Live keys` count only "
            "keys that were put during the trace, and `History` only values that were "
            "replaced or deleted in it."
        )
    if end.index_key_count:
        yield (
            f"The store ended with {counted(after, 'old revision')}. Its keys had a "
            f"mean length of {size(end.index_key_bytes / end.index_key_count)}."
        )
    if kept := result.kept_tombstone_count:
        yield f"The last compaction kept {counted(kept, 'tombstone')} at its revision."


def method_notes(result: Result, *, is_from_python: bool) -> Iterator[str]:
    """Yield notes on how the sizes were measured, and why some are estimates."""
    points = result.samples.all
    yield "`backend` counts Python objects; `backend size` is the file."
    if (count := sum(point.is_walked for point in points)) < len(points):
        yield (
            f"tracemalloc measured {count} of {len(points)} points; the server's "
            "counts fill in the rest."
        )
    if any(map(result.peak.is_estimate, (*HEAP_ROWS, HEAP))):
        yield (
            "~ Maximum: an estimate, because it fell between measurements. Up to "
            f"{size(result.peak.unattributed_bytes)} of the process was not attributed."
        )
    for each in result.growth.components:
        if each.is_estimated:
            yield (
                f"~ {each.component.label}: measured "
                f"{signed_size(each.after_bytes - each.before_bytes)}, less about "
                f"{size(each.untraced_freed_bytes)} of older memory that it freed."
            )
    if is_near_zero(result):
        total = signed_size(sum(result.by_component.values()))
        yield f"~ The rows' sum, {total}, is too small to estimate."
    if result.estimated:
        yield (
            "tracemalloc cannot see frees of memory that is older than the tracing."
            + " To measure them, call set_tracing(True) before writing."
            * is_from_python
        )
