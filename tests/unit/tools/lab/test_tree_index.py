"""The verdict of `tree-index` follows its figures."""

from dataclasses import replace
from typing import Any

from miniet.memory.capture import Capture
from miniet.memory.go_memory import GoMemory
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import tree_index
from miniet.tools.lab.scenarios.tree_index import HISTORY, MORE, ONE_MORE, REVISIONS
from tests.unit.tools.lab.records import capture, column, live_heap, variant
from tests.unit.tools.lab.test_costs import traced

KEYS = 10_000


def index(revisions: int, *, keys: int = KEYS, **fields: Any) -> Capture:
    """Make keys of 64 B with so many revisions each."""
    return capture(
        key_count=keys,
        index_key_count=keys,
        index_key_bytes=64 * keys,
        index_generation_count=keys,
        index_revision_count=revisions * keys,
        current_revision=10,
        **fields,
    )


def deleted() -> Variant:
    loaded = index(1)
    counts = replace(
        loaded.counts,
        key_count=0,
        index_generation_count=2 * KEYS,
        index_revision_count=2 * KEYS,
    )
    stages = {
        "started": capture(),
        "loaded": loaded,
        "deleted": replace(loaded, counts=counts),
        "compacted": index(1, keys=0),
    }
    return variant("short keys", stages)


def history(*, traced_bytes: tuple[int, int] | None = None, **fields: Any) -> Variant:
    """Follow keys that are compacted, put again, and read back after a restart."""
    cut = {
        "index_cut_revision_count": (REVISIONS - 1) * KEYS,
        "index_compacted_revision_count": KEYS,
        "compact_revision": 5,
    }
    loaded, compacted = index(REVISIONS, **fields), index(1, **cut, **fields)
    started = capture(**fields)
    if traced_bytes is not None:
        started = replace(started, traced=traced(0))
        loaded = replace(loaded, traced=traced(traced_bytes[0] * KEYS))
        compacted = replace(compacted, traced=traced(traced_bytes[1] * KEYS))
    stages = {
        "started": started,
        "loaded": loaded,
        "compacted": compacted,
        MORE: index(29, **cut, **fields),
        ONE_MORE: index(30, **cut, **fields),
    }
    return variant(HISTORY, stages)


def test_deleted_keys_cost_more_than_live_keys_until_compaction():
    findings = tree_index.explain([deleted()])
    assert column(findings, "stage") == ["1 revision", "deleted", "compacted"]
    assert set(column(findings, "key length")) == {"64 B"}
    live, tombstone, compacted = column(findings, "etcd, predicted")
    assert tombstone > live > compacted == 0


def test_index_entry_shrinks_at_compaction_in_miniet_but_only_later_in_etcd():
    findings = tree_index.explain([history(traced_bytes=(1900, 340))])
    assert column(findings, "miniet, measured")[:2] == [1900, 340]
    loaded, compacted, full, reallocated = column(findings, "etcd, predicted")
    assert loaded == compacted == full > 1.5 * reallocated


def measured(loaded_mib: float, compacted_mib: float) -> Variant:
    found = history()
    heaps: dict[str, GoMemory] = {
        "started": live_heap(4),
        "loaded": live_heap(loaded_mib),
        "compacted": live_heap(compacted_mib),
    }
    stages = [
        replace(stage, capture=replace(stage.capture, go=heaps.get(stage.name)))
        for stage in found.stages
    ]
    return replace(found, stages=stages)


def test_measurement_that_contradicts_the_prediction_is_shown():
    sizes = column(tree_index.explain([measured(25, 10)]), "etcd, measured")
    assert sizes[0] - sizes[1] == 1_573  # 15 MiB over 10,000 keys


def test_small_index_is_reported_as_too_small_to_measure() -> None:
    small = measured(4.3, 4.3)
    keys = KEYS // 100
    stages = []
    for stage in small.stages:
        count = {"loaded": REVISIONS, "compacted": 1}.get(stage.name)
        if count is not None:
            found = index(count, keys=keys, go=stage.capture.go)
            stage = replace(stage, capture=found)
        stages.append((stage.name, stage.capture))
    findings = tree_index.explain([variant(HISTORY, dict(stages))])
    assert column(findings, "etcd, measured")[0] == "too small to measure"
    assert "(predicted for etcd)" in findings.verdict[0]
