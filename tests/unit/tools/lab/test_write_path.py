"""The verdict of `write-path` follows its figures."""

from dataclasses import replace
from typing import Any

from miniet.memory.components import Component
from miniet.memory.traced import Traced
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import write_path
from tests.unit.tools.lab.records import capture, column, live_heap, variant


def traced(**sizes: int) -> Traced:
    """Make traced bytes by component."""
    nothing = dict.fromkeys(Component, 0)
    return Traced(
        since_s=0.0,
        frame_count=8,
        bytes_by_component=nothing | {Component(n): size for n, size in sizes.items()},
        blocks_by_component=nothing,
        other_bytes=0,
        other_blocks=0,
        peak_bytes=0,
        tracer_bytes=0,
        lines={},
    )


def path(end_entries: int = 1005, **more: Any) -> Variant:
    """Make a run of 1,001 puts."""

    def held(entries: int, keys: int, revisions: int, **fields: Any) -> Any:
        return capture(
            raft_entry_count=entries,
            raft_payload_bytes=entries * 4128,
            index_key_count=keys,
            index_revision_count=revisions,
            **{**more, **fields},
        )

    return variant(
        "one put",
        {
            "before": held(4, 0, 0, traced=traced(raft=700)),
            "put": held(5, 1, 1, backend_uncommitted_bytes=4130),
            "committed": held(5, 1, 1, put_total=1, traced=traced(raft=5000)),
            "put many": held(
                1005,
                1001,
                1001,
                put_total=1001,
                traced=traced(raft=4_305_000, mvcc=300_000),
            ),
            "deleted": held(1005, 1001, 2002),
            "compacted": held(1005, 0, 0),
            "defragmented": held(end_entries, 0, 0, backend_size_bytes=20480),
        },
    )


def verdict(found: Variant) -> str:
    return "\n".join(write_path.explain([found]).verdict)


def test_verdict_reports_the_entry_and_revision_of_one_put():
    counts = "leaves 1 entry in the raft log and 1 revision in the keyIndex"
    assert f"{counts} (measured)" in verdict(path())
    assert f"{counts} (derived)" in verdict(path(go=live_heap(4)))


def test_bytes_are_averaged_over_all_puts():
    findings = write_path.explain([path()])
    assert column(findings, "miniet, measured") == [4_300, 300, 0, 4_600]


def test_verdict_reports_the_final_backend_and_raft_log_sizes():
    assert "20.0 KiB (measured), and the raft log holds 4.0 MiB" in verdict(path())
    assert "the raft log holds 403.1 KiB" in verdict(path(end_entries=100))


def test_real_etcd_has_a_measurement_for_the_whole_heap_but_not_per_component():
    found = path(go=live_heap(4))
    stages = [
        replace(stage, capture=replace(stage.capture, go=live_heap(10)))
        if stage.name == "put many"
        else stage
        for stage in found.stages
    ]
    findings = write_path.explain([replace(found, stages=stages)])
    assert column(findings, "etcd, measured") == [*["not measured"] * 3, 6_285]
