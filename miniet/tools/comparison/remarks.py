"""The remarks that end the result: what a run could not measure, and why."""

from collections.abc import Iterator, Sequence

from miniet.common.units import MIB
from miniet.memory.structures import ON_HEAP
from miniet.tools.comparison.result import MAPPED, OTHER, Stage


def heap_remarks(
    stages: Sequence[Stage], failure: str, *, has_collected_first: bool
) -> Iterator[str]:
    """Yield a sentence on why the heap's rows are unknown, or have affected the RSS.

    The heap is normally measured on a second etcd, which mirrors the experiment's.

    Args:
        failure: why the second etcd no longer matches the first.
        has_collected_first: whether the heap was measured on the first instead.
    """
    last = next((stage.etcd for stage in reversed(stages) if stage.etcd), None)
    if last is None:
        return
    if last.heap_bytes is None:
        yield (
            "The rows with ? are unknown: they are measured on a second etcd, "
            f"which {failure}."
        )
    elif has_collected_first:
        yield (
            f"The second etcd {failure}, so the heap was measured on the first; that "
            "forces garbage collections, which can lower the RSS of later stages."
        )
    if last.heap_bytes is not None and OTHER not in last.sizes:
        yield "etcd's heap profile is off, so the rows with ? are unknown."


def excess_remarks(stages: Sequence[Stage]) -> Iterator[str]:
    """Yield a remark on the stage whose rows exceed its RSS by most, if any does."""
    excess_bytes, name = 0, ""
    for stage in stages:
        if stage.etcd and "RSS" in (sizes := stage.etcd.sizes):
            rows = sum(sizes.get(each, 0) for each in (*ON_HEAP, OTHER, MAPPED))
            excess_bytes, name = max(
                (excess_bytes, name), (rows - sizes["RSS"], stage.name)
            )
    if excess_bytes >= MIB / 20:  # less would print as 0.0
        yield (
            f'After "{name:.30}", the rows exceed the RSS by {excess_bytes / MIB:.1f} '
            "MiB, so the garbage is unknown and shown as 0: the heap is measured "
            "separately, and some of its pages may not be resident."
        )


def unmeasured_remarks(stages: Sequence[Stage]) -> Iterator[str]:
    """Yield a remark on unknown counts of revisions, and one on the platform."""
    if on_etcd := [stage.etcd for stage in stages if stage.etcd]:
        if any(each.revision_count is None for each in on_etcd):
            yield (
                "The revisions with ? are unknown: they are counted in the backend's "
                "file, and etcd was still compacting or had uncommitted writes."
            )
        values = {
            "etcd's RSS": on_etcd[-1].start_rss_bytes,
            "etcd's peak RSS": on_etcd[-1].peak_rss_bytes,
            "the mapped backend": on_etcd[-1].resident_bytes,
        }
    else:
        assert stages[-1].node
        values = {"the mapped backend": stages[-1].node.resident_bytes}
    if missing := [name for name, value in values.items() if value is None]:
        yield f"This platform cannot measure {' or '.join(missing)}."
